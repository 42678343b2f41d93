package prose

import (
	"fmt"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// PrintableLines returns text with escapes for everything that could command a terminal or reorder what it shows:
// control characters except newline and tab (\r, \x1b, \u009b), bidirectional controls (\u202e), and bytes that are not
// UTF-8 (\xff). If there is nothing to escape, it returns text itself.
//
// JSON stays valid and keeps its values: each of these characters that a JSON string may contain gets an escape of JSON.
func PrintableLines(text []byte) []byte {
	var out []byte
	done := 0 // bytes of text that out stands for
	for i := 0; i < len(text); {
		c := text[i]
		if ' ' <= c && c <= '~' || c == '\n' || c == '\t' {
			i++
			continue
		}
		r, size := utf8.DecodeRune(text[i:])
		switch {
		case c < ' ' || r == utf8.RuneError && size == 1:
			out = append(out, text[done:i]...)
			out = append(out, strings.Trim(strconv.Quote(string(text[i:i+1])), `"`)...)
			done = i + size
		case unicode.IsControl(r) || unicode.Is(unicode.Bidi_Control, r):
			out = append(out, text[done:i]...)
			out = fmt.Appendf(out, `\u%04x`, r)
			done = i + size
		}
		i += size
	}
	if out == nil {
		return text
	}
	return append(out, text[done:]...)
}

var oneLine = strings.NewReplacer("\n", `\n`, "\t", `\t`)

// Printable is PrintableLines for text that must stay within a line: it also escapes newline and tab.
func Printable(s string) string { return oneLine.Replace(string(PrintableLines([]byte(s)))) }
