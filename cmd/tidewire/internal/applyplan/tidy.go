package applyplan

import (
	"regexp"
	"strings"

	"github.com/tidewire/tidewire/internal/text/yamlfile"
)

// tidy prepares a file for the YAML parser. It rewrites what people type and YAML refuses or misreads: it replaces
// tabs with spaces, and quotes each value that is > or begins with the wildcard *. Line numbers do not change.
func tidy(b []byte) ([]byte, *yamlfile.Mistake) {
	lines := strings.Split(strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(string(b)), "\n")
	var firstTabLine, firstSpaceLine int // the number of the first line that is indented this way, or 0
	var depth int                        // open brackets
	for i, line := range lines {
		text := strings.TrimLeft(line, " \t")
		if text == "" || text[0] == '#' {
			lines[i] = ""
			continue
		}
		indent := line[:len(line)-len(text)]
		if firstTabLine == 0 && strings.Contains(indent, "\t") {
			firstTabLine = i + 1
		}
		if firstSpaceLine == 0 && strings.Contains(indent, " ") {
			firstSpaceLine = i + 1
		}
		if firstTabLine > 0 && firstSpaceLine > 0 {
			return nil, &yamlfile.Mistake{
				Line: firstTabLine,
				What: "a tab indents this line, and spaces indent too, so its depth is not clear: use only spaces",
			}
		}
		indent = strings.ReplaceAll(indent, "\t", "  ")
		text = strings.ReplaceAll(text, "\t", " ")
		lines[i] = indent + quoteWildcards(text, &depth)
	}
	return []byte(strings.Join(lines, "\n")), nil
}

var (
	anchor = regexp.MustCompile(`^&[^ ,\[\]{}]*`)
	// alias matches a YAML alias such as *name. No valid filter matches, because a wildcard is an entire token.
	alias = regexp.MustCompile(`^\*[^.*, ][^ ]*$`)
	// quotedValue matches a value in quotes.
	quotedValue = regexp.MustCompile(`^(?:"(?:[^"\\]|\\.)*"|'(?:[^']|'')*')`)
	// blockValue and flowValue match a plain value and what ends it, outside and inside of brackets.
	blockValue = regexp.MustCompile(`^(.*?) *(?::(?: |$)| #|$)`)
	flowValue  = regexp.MustCompile(`^(.*?) *(?::(?: |$)| #|[,\[\]{}]|$)`)
)

// quoteWildcards puts quotes around each value of a line that is > or begins with the wildcard *. depth counts the
// open brackets, across lines.
func quoteWildcards(line string, depth *int) string {
	var out strings.Builder
	for line != "" {
		n := 1 // how many bytes to copy unchanged
		switch c := line[0]; {
		case c == '#':
			n = len(line)
		case c == '[' || c == '{':
			*depth++
		case (c == ']' || c == '}') && *depth > 0:
			*depth--
		case c == ' ' || c == ',' || c == ':' || strings.HasPrefix(line, "- "):
			// A separator or a list marker is copied as it is.
		case c == '&':
			n = len(anchor.FindString(line))
		case c == '"' || c == '\'':
			n = len(quotedValue.FindString(line))
			if n == 0 {
				// The quote does not close on this line, so leave the rest to the YAML parser.
				n = len(line)
			}
		default:
			value := blockValue
			if *depth > 0 {
				value = flowValue
			}
			n = max(1, value.FindStringSubmatchIndex(line)[3]) // the end of the first group
			beginsWithWildcard := c == '*' && !alias.MatchString(line[:n])
			if beginsWithWildcard || line[:n] == ">" {
				out.WriteString("'" + strings.ReplaceAll(line[:n], "'", "''") + "'")
				line = line[n:]
				n = 0
			}
		}
		out.WriteString(line[:n])
		line = line[n:]
	}
	return strings.TrimRight(out.String(), " ")
}
