package recordjson

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	client "github.com/tidewire/tidewire/client/go"
)

func parse(line string) (m client.Message, err error) {
	err = Parse([]byte(line), &client.Message{Subject: "s"}, &m)
	return m, err
}

// forms maps a line to its id, key, headers and value.
var forms = map[string]string{
	`{"id":9007199254740993,"key":12345678901234567890.10,"value":1e3}`: `9007199254740993|12345678901234567890.10|[]|1e3`,
	`{"value":{"b": 1.0,"a":"<\u00e9"}}`:                                `||[]|{"b": 1.0,"a":"<\u00e9"}`,
	`{"headers":{"z":"\u00e9","a":2,"z":true},"value":[]}`:              `||[{z é} {a 2} {z true}]|[]`,
	`{"id":null,"key":null,"headers":null,"time":null,"value":""}`:      `||[]|`,
	"\ufeff{\"value\":false}\r":                                         `||[]|false`,
}

func TestForms(t *testing.T) {
	for line, want := range forms {
		m, err := parse(line)
		if got := fmt.Sprintf("%s|%s|%s|%s", m.ID, m.Key, m.Headers, m.Value); err != nil || got != want {
			t.Errorf("%s: got %s, %v", line, got, err)
		}
	}
	for _, text := range []string{" 15:04:05.5Z", "t15:04:05,5z", "T20:34:05.5+0530", " 10:04:05.500-05", " 16:04:05.5 +0100 CET", " 15:04:05.5 UTC"} {
		if m, err := parse(`{"value":1,"time":"2026-01-02` + text + `"}`); err != nil || !m.Time.Equal(time.Date(2026, 1, 2, 15, 4, 5, 5e8, time.UTC)) {
			t.Errorf("%s: got %v, %v", text, m.Time, err)
		}
	}
}

func TestRefusals(t *testing.T) {
	for line, want := range map[string]string{
		`[{"value":1}]`:                            "each element on a line",
		`{"value":null}`:                           "no value",
		`{"value":1,"id":{}}`:                      "its id is an object",
		`{"value":1234,"encoding":"base64"}`:       "its value is a number",
		`{"value":1,"time":"2026-01-02 15:04:05"}`: "no time zone",
		`{"value":1,"time":1767366245}`:            "is not like",
		`{"value":1,"headers":[{"key":"a"}]}`:      `unknown field "key"`,
		"{\"value\":1}\r{\"value\":2}":             "only LF ends a line",
		`{"value":1,"headers":[{"name":1}]}`:       "its name has type number",
		`{"value":1,"headers":[1]}`:                "its element has type number",
		"{\x00":                                    "UTF-16",
	} {
		if _, err := parse(line); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", line, err, want)
		}
	}
}

// FuzzEvent: an event is stored as it was written, and every record is also a valid event.
func FuzzEvent(f *testing.F) {
	for line := range forms {
		f.Add([]byte(line))
	}
	f.Fuzz(func(t *testing.T, line []byte) {
		var m client.Message
		_, noRecord := parse(string(line))
		err := ParseEvent(line, &client.Message{}, &m)
		if err != nil && noRecord == nil || err == nil && !(json.Valid(m.Value) && bytes.Contains(line, m.Value)) {
			t.Errorf("%q becomes %q, %v", line, m.Value, err)
		}
	})
}
