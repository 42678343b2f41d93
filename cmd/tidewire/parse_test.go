//go:build !race

package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"reflect"
	"strings"
	"testing"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/prose"
	"github.com/tidewire/tidewire/internal/recordjson"
)

func TestParseFrom(t *testing.T) {
	zone := time.FixedZone("", 2*3600)
	now := time.Date(2026, 11, 22, 12, 0, 0, 0, zone)
	for _, x := range []struct {
		s    string
		want client.Start
	}{
		{"first", client.FromFirst()},
		{"last", client.FromLast()},
		{"next", client.FromNext()},
		{"0", client.FromOffset(0)},
		{"4711", client.FromOffset(4711)},
		{"18446744073709551615", client.FromOffset(1<<64 - 1)},
		{"10m", client.FromTime(now.Add(-10 * time.Minute))},
		{"1h30m", client.FromTime(now.Add(-90 * time.Minute))},
		{"7d", client.FromTime(now.Add(-7 * 24 * time.Hour))},
		{"-1h", client.FromTime(now.Add(-time.Hour))},
		{"1h ago", client.FromTime(now.Add(-time.Hour))},
		{"2 days ago", client.FromTime(now.Add(-48 * time.Hour))},
		{"@1795336245", client.FromTime(time.Unix(1795336245, 0))},
		{"today", client.FromTime(time.Date(2026, 11, 22, 0, 0, 0, 0, zone))},
		{"Yesterday 18:30", client.FromTime(time.Date(2026, 11, 21, 18, 30, 0, 0, zone))},
		{"FIRST", client.FromFirst()},
		{"offset:20261122", client.FromOffset(20261122)},
		{"20261322", client.FromOffset(20261322)}, // no date
		{"2026", client.FromOffset(2026)},
		{"2w", client.FromTime(now.Add(-14 * 24 * time.Hour))},
		{"2026-11-22T08:00:00Z", client.FromTime(time.Date(2026, 11, 22, 8, 0, 0, 0, time.UTC))},
		{"2026-11-22T08:00:00.25+01:00", client.FromTime(time.Date(2026, 11, 22, 7, 0, 0, 250e6, time.UTC))},
		{"2026-11-22T08:00:00", client.FromTime(time.Date(2026, 11, 22, 8, 0, 0, 0, zone))},
		{"2026-11-22 08:00:00", client.FromTime(time.Date(2026, 11, 22, 8, 0, 0, 0, zone))},
		{"2026-11-22 08:00", client.FromTime(time.Date(2026, 11, 22, 8, 0, 0, 0, zone))},
		{"2026-11-22T08:00Z", client.FromTime(time.Date(2026, 11, 22, 8, 0, 0, 0, time.UTC))},
		{"2026-11-22 08:00 UTC", client.FromTime(time.Date(2026, 11, 22, 8, 0, 0, 0, time.UTC))},
		{"2026-11-22 08:00:00 +0100", client.FromTime(time.Date(2026, 11, 22, 7, 0, 0, 0, time.UTC))},
		{"2026-11-22 08:00:00.5+01", client.FromTime(time.Date(2026, 11, 22, 7, 0, 0, 500e6, time.UTC))},  // PostgreSQL
		{"2026-11-22 08:00:00 +0100 CET", client.FromTime(time.Date(2026, 11, 22, 7, 0, 0, 0, time.UTC))}, // Go
		{"2026-11-22 08:00:00 +0000 UTC", client.FromTime(time.Date(2026, 11, 22, 8, 0, 0, 0, time.UTC))},
		{"1_000", client.FromOffset(1000)},
		{"offset:1,234,567", client.FromOffset(1234567)},
		{"2026-11-22Z", client.FromTime(time.Date(2026, 11, 22, 0, 0, 0, 0, time.UTC))},
		{"2026-11-22", client.FromTime(time.Date(2026, 11, 22, 0, 0, 0, 0, zone))},
	} {
		got, err := parseFrom(x.s, now)
		if err != nil || got.Start != x.want {
			t.Errorf("%q: %v, %v; want %v", x.s, got, err, x.want)
		}
	}
	for _, s := range []string{"", "-1", "--10m", "tomorrow", "20261122", "202611220800", "@", "1,5", "1.000", "2026-11-22 08:00:00 +0100 PM", "18446744073709551616", "2026-13-01", "d", "NaNd", "1e300d"} {
		if got, err := parseFrom(s, now); err == nil {
			t.Errorf("%q is taken for %v", s, got)
		}
	}
	for s, advice := range map[string]string{"@1795336245120": "write @1795336245.120", "2026-11-22 08:00 CET": "write it as an offset",
		"2,026": "write it without the comma"} {
		if _, err := parseFrom(s, now); err == nil || !strings.Contains(err.Error(), advice) {
			t.Errorf("%q: %v; want %q", s, err, advice)
		}
	}
}

func TestQuoted(t *testing.T) {
	for _, x := range []struct{ got, want string }{
		{quoted([]byte("a\n\xff"), false), `"a\n\xff"`}, {quoted(bytes.Repeat([]byte("x"), 81), false), `"` + strings.Repeat("x", 80) + `"… 81 bytes`},
	} {
		if x.got != x.want {
			t.Errorf("got %q, want %q", x.got, x.want)
		}
	}
}

func TestParseFormat(t *testing.T) {
	r := &client.Record{Stream: "S", Subject: "s.t", Partition: 3, Offset: 4711, Key: []byte("k\xff"), Value: []byte("v\n%v")}
	for f, want := range map[string]string{
		"":                 "",
		"plain":            "plain",
		defaultFormat:      "v\n%v\n",
		"%v%v":             "v\n%vv\n%v",
		"%S/%p:%o %s":      "S/3:4711 s.t",
		"%k|%h|":           "k\xff||",
		`%%v \\ \n\t\r\0.`: "%v \\ \n\t\r\x00.",
		"%t":               "1970-01-01T00:00:00.000Z",
		"grün %o €":        "grün 4711 €",
	} {
		p, err := parseFormat(f)
		if err != nil {
			t.Errorf("%q: %v", f, err)
		} else if got := string(p.append(nil, r)); got != want {
			t.Errorf("%q gives %q, want %q", f, got, want)
		}
	}
}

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
		`{"subject":"s","value":7}`:                            "its value has type number",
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

func BenchmarkFormat(b *testing.B) {
	f, err := parseFormat(defaultFormat)
	if err != nil {
		b.Fatal(err)
	}
	r := &client.Record{Value: bytes.Repeat([]byte("x"), 128)}
	var dst []byte
	b.ReportAllocs()
	for b.Loop() {
		dst = f.append(dst[:0], r)
	}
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

func TestParseFormatRefuses(t *testing.T) {
	for _, s := range []string{"%", `\`, "%q", `\x`, "%v%"} {
		if _, err := parseFormat(s); err == nil || !strings.Contains(err.Error(), "%v value") {
			t.Errorf("%q: %v", s, err)
		}
	}
}

func TestLineReader(t *testing.T) {
	long := strings.Repeat("x", 300<<10)
	for _, x := range []struct {
		in   string
		want []string
	}{
		{"", nil},
		{"a", []string{"a"}},
		{"a\n", []string{"a"}},
		{"\n\na\r\n", []string{"", "", "a\r"}},
		{"a\n\x00\xff\nb", []string{"a", "\x00\xff", "b"}},
		{long + "\nb\n" + long, []string{long, "b", long}},
	} {
		l := newLineReader(strings.NewReader(x.in), 400<<10)
		var got []string
		for {
			b, err := l.next()
			if errors.Is(err, io.EOF) {
				break
			}
			if err != nil {
				t.Fatal(err)
			}
			got = append(got, string(b))
		}
		if !reflect.DeepEqual(got, x.want) {
			t.Errorf("%.20q: %d lines, want %d", x.in, len(got), len(x.want))
		}
	}
}

func TestLineReaderLimit(t *testing.T) {
	for _, limit := range []int{10, 1000, 256 << 10, 300 << 10, 1 << 20} {
		exact, over := strings.Repeat("x", limit), strings.Repeat("x", limit+1)
		l := newLineReader(strings.NewReader(exact+"\n"+over+"\n"), limit)
		if b, err := l.next(); err != nil || len(b) != limit {
			t.Errorf("limit %d: %d bytes, %v", limit, len(b), err)
		}
		if _, err := l.next(); err == nil || !strings.Contains(err.Error(), prose.Count(limit)) || l.line != 2 {
			t.Errorf("limit %d, line %d: %v", limit, l.line, err)
		}
	}
	// An endless line is given up after the limit, not read into memory.
	if _, err := newLineReader(endless{}, 1<<20).next(); err == nil {
		t.Error("an endless line is a line")
	}
}

type endless struct{}

func (endless) Read(b []byte) (int, error) {
	for i := range b {
		b[i] = 'x'
	}
	return len(b), nil
}

func TestAppendString(t *testing.T) {
	for _, s := range []string{"", "plain", `a"b\c`, "tab\tnew\nret\r", "\x00\x1f\x7f", "grün €😀", "<&>"} {
		var back string
		if err := json.Unmarshal(recordjson.AppendString(nil, s), &back); err != nil || back != s {
			t.Errorf("%q: %s, %v", s, recordjson.AppendString(nil, s), err)
		}
	}
}

// Output keeps order, writes everything and reports a failed write.
func TestOutput(t *testing.T) {
	var b bytes.Buffer
	o := newOutput(&b)
	want := ""
	for i := range 1000 {
		line := strings.Repeat("x", i) + "\n"
		want += line
		if err := o.append(func(dst []byte) []byte { return append(dst, line...) }); err != nil {
			t.Fatal(err)
		}
	}
	if err := o.close(); err != nil || b.String() != want {
		t.Errorf("%d bytes, %v; want %d", b.Len(), err, len(want))
	}

	o = newOutput(broken{})
	big := make([]byte, outputBytes)
	var err error
	for range 10 { // it must neither block nor go on for ever
		if err = o.append(func(dst []byte) []byte { return append(dst, big...) }); err != nil {
			break
		}
	}
	if err == nil {
		err = o.close()
	} else if closeErr := o.close(); closeErr == nil {
		t.Error("close forgets the error")
	}
	if !errors.Is(err, io.ErrClosedPipe) {
		t.Errorf("error is %v", err)
	}
}

type broken struct{}

func (broken) Write([]byte) (int, error) { return 0, io.ErrClosedPipe }
