package applyplan

import (
	"regexp"
	"strings"

	"github.com/tidewire/tidewire/internal/text/yamlfile"
)

// tidy rewrites what people type and YAML refuses or misreads: tabs, and a value that is > or begins with *. Each line keeps its number.
func tidy(b []byte) ([]byte, *yamlfile.Mistake) {
	lines := strings.Split(strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(string(b)), "\n")
	var tabs, spaces, depth int // tabs and spaces are the first lines with such an indent
	for i, line := range lines {
		text := strings.TrimLeft(line, " \t")
		if text == "" || text[0] == '#' {
			lines[i] = ""
			continue
		}
		indent := line[:len(line)-len(text)]
		if tabs == 0 && strings.Contains(indent, "\t") {
			tabs = i + 1
		}
		if spaces == 0 && strings.Contains(indent, " ") {
			spaces = i + 1
		}
		if tabs > 0 && spaces > 0 {
			return nil, &yamlfile.Mistake{Line: tabs, What: "a tab indents this line, and spaces indent too, so its depth is not clear: use only spaces"}
		}
		lines[i] = strings.ReplaceAll(indent, "\t", "  ") + quoteWildcards(strings.ReplaceAll(text, "\t", " "), &depth)
	}
	return []byte(strings.Join(lines, "\n")), nil
}

var (
	anchor = regexp.MustCompile(`^&[^ ,\[\]{}]*`)
	// alias matches no valid filter, because a wildcard is a whole token.
	alias = regexp.MustCompile(`^\*[^.*, ][^ ]*$`)
	// quotedValue matches a value in quotes.
	quotedValue = regexp.MustCompile(`^(?:"(?:[^"\\]|\\.)*"|'(?:[^']|'')*')`)
	// blockValue and flowValue match a plain value and what ends it, outside and inside of brackets.
	blockValue = regexp.MustCompile(`^(.*?) *(?::(?: |$)| #|$)`)
	flowValue  = regexp.MustCompile(`^(.*?) *(?::(?: |$)| #|[,\[\]{}]|$)`)
)

// quoteWildcards puts quotes around each value of a line that is > or begins with the wildcard *. depth counts the open brackets.
func quoteWildcards(line string, depth *int) string {
	var out strings.Builder
	for line != "" {
		n := 1
		switch c := line[0]; {
		case c == '#':
			n = len(line)
		case c == '[' || c == '{':
			*depth++
		case (c == ']' || c == '}') && *depth > 0:
			*depth--
		case c == ' ' || c == ',' || c == ':' || strings.HasPrefix(line, "- "):
		case c == '&':
			n = len(anchor.FindString(line))
		case c == '"' || c == '\'':
			n = len(quotedValue.FindString(line))
			if n == 0 {
				n = len(line)
			}
		default:
			value := blockValue
			if *depth > 0 {
				value = flowValue
			}
			n = max(1, value.FindStringSubmatchIndex(line)[3])
			if c == '*' && !alias.MatchString(line[:n]) || line[:n] == ">" {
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
