package prose

import (
	"encoding/json"
	"strings"
	"testing"
	"time"
	"unicode"
	"unicode/utf8"
)

func TestText(t *testing.T) {
	for _, x := range []struct{ got, want string }{
		{Count(0), "0"}, {Count(999), "999"}, {Count(1000), "1,000"}, {Count(uint64(1<<64 - 1)), "18,446,744,073,709,551,615"},
		{Size(0), "0 B"}, {Size(1023), "1023 B"}, {Size(1024), "1.00 KiB"}, {Size(150 << 10), "150 KiB"}, {Size(uint64(1<<64 - 1)), "16.0 EiB"},
		{ExactSize(0), "0 B"}, {ExactSize(16 << 20), "16.0 MiB"}, {ExactSize(1536), "1.50 KiB"}, {ExactSize(201 << 19), "102,912 KiB"},
		{ExactSize(500e6), "500 MB"}, {ExactSize(1025 << 20), "1,025 MiB"}, {ExactSize(1<<64 - 1), "18,446,744,073,709,551,615 B"},
		{Rate(3.14159), "3.14/s"}, {Rate(999), "999/s"}, {Rate(9999), "9999/s"}, {Rate(12345), "12.3 k/s"}, {Rate(1.5e6), "1.50 M/s"},
		{Span(0), "0.0 µs"}, {Span(1500), "1.5 µs"}, {Span(412 * time.Microsecond), "412 µs"}, {Span(1250 * time.Microsecond), "1.25 ms"},
		{Span(12 * time.Second), "12.0 s"}, {Span(90 * time.Second), "1m30s"},
		{Plural(1, "record"), "1 record"}, {Plural(0, "record"), "0 records"}, {Numbered(2, "batch", "batches"), "2 batches"},
	} {
		if x.got != x.want {
			t.Errorf("got %q, want %q", x.got, x.want)
		}
	}
}

func TestDuration(t *testing.T) {
	for d, want := range map[time.Duration]string{48 * time.Hour: "2d", 36 * time.Hour: "36h", 90 * time.Minute: "90m", 90 * time.Second: "1m30s"} {
		if got := Duration(d); got != want {
			t.Errorf("%v: %q, want %q", d, got, want)
		}
	}
}

func TestPrintable(t *testing.T) {
	for text, want := range map[string]string{
		"":                               "",
		`grün 日本 "a\b"`:                  `grün 日本 "a\b"`,
		"👩\u200d🔧 \u00a0\ufffd":          "👩\u200d🔧 \u00a0\ufffd",
		"\x00\a\b\r\x1b[2J":              `\x00\a\b\r\x1b[2J`,
		"a\x7fb\u0080\u009b\u009fc":      `a\u007fb\u0080\u009b\u009fc`,
		"\u202a\u202e\u2066\u2069\u200f": `\u202a\u202e\u2066\u2069\u200f`,
		"\x9b2J\xff\xe6\x97":             `\x9b2J\xff\xe6\x97`,
	} {
		if got := string(PrintableLines([]byte(text + "\t\n"))); got != want+"\t\n" {
			t.Errorf("PrintableLines(%q) = %q, want %q", text, got, want)
		}
		if got := Printable("\n" + text + "\t"); got != `\n`+want+`\t` {
			t.Errorf("Printable(%q) = %q, want %q", text, got, want)
		}
	}
}

// No text keeps a control character, and JSON keeps its value.
func FuzzPrintable(f *testing.F) {
	f.Add("a\\\x7f\x1b\u009b\u202e\"\n")
	f.Add("\xc2\xc2\x9b")
	f.Fuzz(func(t *testing.T, text string) {
		if got := Printable(text); !utf8.ValidString(got) || strings.ContainsFunc(got, func(r rune) bool { return unicode.In(r, unicode.Cc, unicode.Bidi_Control) }) {
			t.Errorf("%q gives %q", text, got)
		}
		var back string
		encoded, _ := json.Marshal(text)
		if err := json.Unmarshal(PrintableLines(encoded), &back); err != nil || utf8.ValidString(text) && back != text {
			t.Errorf("%q comes back from JSON as %q, %v", text, back, err)
		}
	})
}
