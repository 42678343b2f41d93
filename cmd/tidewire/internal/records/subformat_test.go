//go:build !race

package records

import (
	"bytes"
	"strings"
	"testing"

	client "github.com/tidewire/tidewire/client/go"
)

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

func TestParseFormatRefuses(t *testing.T) {
	for _, s := range []string{"%", `\`, "%q", `\x`, "%v%"} {
		if _, err := parseFormat(s); err == nil || !strings.Contains(err.Error(), "%v value") {
			t.Errorf("%q: %v", s, err)
		}
	}
}
