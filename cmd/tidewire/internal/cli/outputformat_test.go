package cli

import (
	"strings"
	"testing"
)

// Text stays text, for readers of YAML 1.1 and 1.2, and a long line stays whole.
func TestYAMLKeepsText(t *testing.T) {
	long := strings.Repeat("word ", 40) + "end"
	for text, want := range map[string]string{
		"yes": `"yes"`, "Off": `"Off"`, "1:30": `"1:30"`, "=": `"="`, "1e3": `"1e3"`, "a\uffffb": `"a\uFFFFb"`,
		"2027-01-08T10:00:00": `"2027-01-08T10:00:00"`, "2027-13-45": `"2027-13-45"`, "0x_": `"0x_"`, "1.0e+999": `"1.0e+999"`,
		"a\u2028b": `"a\Lb"`, "a\nb\u2029": `"a\nb\P"`, "e\n ": `"e\n "`, "0o7777777777777777777777777777": `"0o7777777777777777777777777777"`,
		"two\nlines": "|-\n  two\n  lines", "note": "note", "127.0.0.1:4222": "127.0.0.1:4222", long: long,
	} {
		var got strings.Builder
		if err := writeYAML(&got, map[string]string{"value": text}); err != nil || got.String() != "value: "+want+"\n" {
			t.Errorf("%q gives %q, %v; want %s", text, got.String(), err, want)
		}
	}
}
