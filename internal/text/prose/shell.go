package prose

import (
	"fmt"
	"strings"
)

// bare lists the characters that a printed command shows without quotes.
const bare = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_@%+=:,./-"

// QuoteArg returns s as one word of a command that a user may paste into a POSIX shell. Every printed command passes its
// names, subjects and paths through it.
//
// The result is one line that Printable leaves as it is: a word with control characters or bytes that are not UTF-8 gets
// the form $'…' of POSIX.1-2024, with octal escapes.
func QuoteArg(s string) string {
	switch {
	case s != "" && strings.Trim(s, bare) == "":
		return s
	case Printable(s) == s:
		return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
	}
	word := []byte("$'")
	for _, c := range []byte(s) {
		if strings.IndexByte(bare, c) >= 0 {
			word = append(word, c)
		} else {
			word = fmt.Appendf(word, `\%03o`, c)
		}
	}
	return string(word) + "'"
}
