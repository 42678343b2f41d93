//go:build !race

package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"reflect"
	"strings"
	"testing"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/record/recordjson"
)

func TestRecordJSON(t *testing.T) {
	r := &client.Record{Stream: "S", Subject: "s.t", Partition: 3, Offset: 4711, Epoch: 2, Key: []byte("k\xff"), Value: []byte("a\"b")}
	want := `{"stream":"S","subject":"s.t","partition":3,"offset":4711,"epoch":2,"time":"1970-01-01T00:00:00.000Z","key_base64":"a/8=","value":"a\"b","encoding":"utf8"}` + "\n"
	if got := string(recordjson.Append(nil, r)); got != want {
		t.Errorf("got  %swant %s", got, want)
	}
	var m map[string]any
	if err := json.Unmarshal(recordjson.Append(nil, &client.Record{}), &m); err != nil || m["value"] != "" {
		t.Errorf("%v, %v", m, err)
	}
}

// What recordjson.Append writes is read back; what is like it and would lose something is refused.
func TestParseRecordJSON(t *testing.T) {
	for _, r := range []client.Record{
		{Stream: "S", Subject: "s.t", Partition: 3, Offset: 4711, Epoch: 2, Key: []byte("k\xff"), Value: []byte("a\"b\n")},
		{Subject: "s", Key: []byte("grün"), Value: []byte("\xff\xfe\x00")},
		{Subject: "s"},
	} {
		var m client.Message
		if err := recordjson.Parse(recordjson.Append(nil, &r), &client.Message{}, &m); err != nil || m.Subject != r.Subject || !bytes.Equal(m.Key, r.Key) ||
			!bytes.Equal(m.Value, r.Value) || !m.Time.Equal(r.Time()) {
			t.Errorf("%+v is read as %+v, %v", r, m, err)
		}
	}
	m := client.Message{Headers: []client.Header{{Name: "of the last line"}}}
	given := client.Message{Subject: "b", Key: []byte("K"), TTL: time.Second, Headers: []client.Header{{Name: "more", Value: []byte("2")}}}
	if err := recordjson.Parse([]byte(` {"value":"v","headers":[{"name":"n","value_base64":"/w=="}],"key":"k"} `+"\r"), &given, &m); err != nil ||
		!reflect.DeepEqual(m, client.Message{Subject: "b", Key: []byte("K"), Value: []byte("v"), TTL: time.Second, Headers: []client.Header{{Name: "n", Value: []byte("\xff")}, {Name: "more", Value: []byte("2")}}}) {
		t.Errorf("%+v, %v", m, err)
	}
	for line, want := range map[string]string{
		`hello`:                                                "invalid character 'h'",
		`{"subject":"s","value":"v"`:                           "does not end on this line",
		`{"subject":"s","value":"v"}{}`:                        `after the object comes "{}"`,
		`{"subject":"s","value":"v","kye":"k"}`:                `unknown field "kye"`,
		`{"subject":"s","value":7,"key":[]}`:                   "its key is an array",
		`{"subject":"s","value":"","headers":[{"value":"v"}]}`: "the name of a header has 0 bytes",
		`["s"]`:                        "it is JSON of type array, not an object",
		`{"subject":"s"}`:              "it has no value",
		`{"subject":"s.*","value":""}`: "wildcard",
		`{"value":""}`:                 "is empty",
		`{"subject":"s","value":"?","encoding":"base64"}`: "its value is not base64",
		`{"subject":"s","value":"","encoding":"utf16"}`:   `its encoding is "utf16"`,
		`{"subject":"s","value":"","time":"yesterday"}`:   "its time \"yesterday\" is not like 2026-",
		"{\"subject\":\"s\",\"value\":\"caf\xe9\"}":       "it is not UTF-8",
	} {
		if err := recordjson.Parse([]byte(line), &client.Message{}, &m); !errors.Is(err, recordjson.ErrNoRecord) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", line, err)
		}
	}
}

func FuzzParseRecordJSON(f *testing.F) {
	f.Add(recordjson.Append(nil, &client.Record{Subject: "s", Key: []byte("k\xff"), Value: []byte("\xff")}))
	f.Add([]byte(`{"subject":"s","value":"v","headers":[{"name":"n","value":"v"}],"time":"2026-01-02T15:04:05Z"}`))
	f.Fuzz(func(t *testing.T, line []byte) {
		var m, again client.Message
		if recordjson.Parse(line, &client.Message{}, &m) != nil {
			return
		}
		written := recordjson.Append(nil, &client.Record{Subject: m.Subject, Key: m.Key, Value: m.Value})
		if err := recordjson.Parse(written, &client.Message{}, &again); err != nil || again.Subject != m.Subject || !bytes.Equal(again.Key, m.Key) || !bytes.Equal(again.Value, m.Value) {
			t.Fatalf("%q becomes %q, which becomes %+v, %v", line, written, again, err)
		}
	})
}

func BenchmarkRecordJSON(b *testing.B) {
	r := &client.Record{Stream: "S", Subject: "s.t", Value: bytes.Repeat([]byte("x"), 128)}
	var dst []byte
	b.ReportAllocs()
	for b.Loop() {
		dst = recordjson.Append(dst[:0], r)
	}
}

func BenchmarkParseRecordJSON(b *testing.B) {
	line := recordjson.Append(nil, &client.Record{Stream: "S", Subject: "s.t", Value: bytes.Repeat([]byte("x"), 128)})
	var m client.Message
	b.ReportAllocs()
	for b.Loop() {
		if err := recordjson.Parse(line, &client.Message{}, &m); err != nil {
			b.Fatal(err)
		}
	}
}

func TestAppendString(t *testing.T) {
	for _, s := range []string{"", "plain", `a"b\c`, "tab\tnew\nret\r", "\x00\x1f\x7f", "grün €😀", "<&>"} {
		var back string
		if err := json.Unmarshal(recordjson.AppendString(nil, s), &back); err != nil || back != s {
			t.Errorf("%q: %s, %v", s, recordjson.AppendString(nil, s), err)
		}
	}
}
