package prose

import (
	"fmt"
	"strings"
)

// mostNames is how many names a sentence lists.
const mostNames = 5

// SomeNames lists the first names, and counts the others.
func SomeNames(all []string) string {
	names := strings.Join(all[:min(len(all), mostNames)], ", ")
	if more := len(all) - mostNames; more > 0 {
		names += fmt.Sprintf(" and %s more", Count(more))
	}
	return names
}

// OrDash returns s, or a dash if s is empty.
func OrDash(s string) string {
	if s == "" {
		return "-"
	}
	return s
}

// QuoteArg is s as a shell takes it.
func QuoteArg(s string) string {
	if strings.ContainsAny(s, "*> '\"$`\\&;|<()") {
		return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
	}
	return s
}
