package yamlfile

import (
	"errors"
	"fmt"
	"regexp"
	"strings"

	"go.yaml.in/yaml/v4"
)

var (
	// bracketed matches a value like [::1]:7420.
	bracketed = regexp.MustCompile(`:\s+(\[[^\]]*\]:\S+)`)
	// secretKey matches the keys of settings that are never shown, also if they are misspelt a little.
	secretKey = regexp.MustCompile(`(?i)secret|token`)
	// unknownAnchor matches the parser's message for an alias without an anchor.
	unknownAnchor = regexp.MustCompile(`^unknown anchor '(.*)' referenced$`)
)

const noBreakSpace = "there is a no-break space, perhaps copied from a web page: use a plain space"

// explain turns an error of the parser into a Mistake.
func explain(b []byte, err error) *Mistake {
	e, ok := errors.AsType[*yaml.LoadError](err)
	if !ok {
		return &Mistake{What: err.Error()}
	}
	if e.Message == errTooDeep.Error() {
		return &Mistake{What: e.Message}
	}
	text := strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(string(b))
	lines := strings.Split(strings.TrimSuffix(text, "\n"), "\n")
	at := e.Mark
	// The parser notices only later that a key lacks its colon, or a quote or a bracket its end.
	unfinished := at.Line > len(lines) || e.Message == "could not find expected ':'" ||
		e.Message == "found unexpected end of stream"
	if unfinished && e.ContextMark.Line > 0 {
		at = e.ContextMark
	}
	m := &Mistake{Line: at.Line, Column: at.Column, What: fmt.Sprintf("%.200s", e.Message)} // the message may quote the line
	if m.Line < 1 || m.Line > len(lines) {
		return m
	}
	line := lines[m.Line-1]
	previous := ""
	if m.Line > 1 {
		previous = lines[m.Line-2]
	}
	// The line has a key of its own, but the parser is still in a value of an earlier line.
	continues := strings.HasPrefix(e.Message, "mapping values are not allowed") && strings.Index(line, ":") == m.Column-1
	address := bracketed.FindStringSubmatch(line)
	alias := unknownAnchor.FindStringSubmatch(e.Message)
	switch {
	case strings.HasPrefix(strings.TrimLeft(line, " "), "\t"):
		m.What = "a tab indents the line: use spaces"
	case strings.Contains(line, "\u00a0"):
		m.What = noBreakSpace
	case continues && strings.Contains(previous, "\u00a0"):
		return &Mistake{Line: m.Line - 1, Column: 1, What: noBreakSpace}
	case continues:
		m.What = "YAML reads this line as part of the value before it: check its indent, " +
			"that a space follows the colon of the key before it, and that each [ and { before it is closed"
	case secretKey.MatchString(previous + line): // the value may be on the line after its key
		m.What = `YAML cannot read this: write name: "value" on one line (the line is not shown, because it may hold a secret)`
	case address != nil:
		m.What = fmt.Sprintf("YAML reads a value that begins with [ as a list: write the address in quotes, as %.80q",
			address[1])
	case alias != nil:
		m.What = noAnchor(alias[1])
	default:
		m.What += fmt.Sprintf(": %.80q", strings.TrimSpace(line))
	}
	return m
}
