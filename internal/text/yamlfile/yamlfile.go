// Package yamlfile parses YAML files that people write, and says in plain words why it cannot parse one. It does no I/O.
package yamlfile

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"

	"github.com/goccy/go-yaml"
	"github.com/goccy/go-yaml/ast"
	"github.com/goccy/go-yaml/lexer"
	"github.com/goccy/go-yaml/parser"
	"github.com/goccy/go-yaml/token"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// Mistake says why a file is not YAML.
type Mistake struct {
	Line, Column int // from 1; 0: not known
	What         string
}

// Where returns the place of the mistake in the file called name, as name:line:column.
func (m *Mistake) Where(name string) string {
	for _, n := range []int{m.Line, m.Column} {
		if n > 0 {
			name += fmt.Sprint(":", n)
		}
	}
	return name
}

// Text converts a file with a byte-order mark to UTF-8 without one, and checks that the result is UTF-8.
func Text(b []byte) ([]byte, *Mistake) {
	b, _, err := transform.Bytes(unicode.BOMOverride(transform.Nop), b)
	if err != nil {
		return nil, &Mistake{What: err.Error() + ": save it in UTF-8"}
	}
	line := 1
	for rest := b; len(rest) > 0; {
		r, n := utf8.DecodeRune(rest)
		if r == 0 || r == utf8.RuneError && n == 1 {
			return nil, &Mistake{Line: line, What: "it is not text in UTF-8: save the file in UTF-8"}
		}
		if r == '\n' {
			line++
		}
		rest = rest[n:]
	}
	return b, nil
}

// Parse returns the documents that are not empty. b is a result of Text. A mapping may have a key twice, so that the caller can name
// both places.
func Parse(b []byte) (documents []ast.Node, bad *Mistake) {
	defer func() {
		if p := recover(); p != nil { // a bug in the parser must not crash the program
			documents = nil
			bad = &Mistake{What: fmt.Sprintf("the YAML parser failed: %v", p)}
		}
	}()
	tokens := lexer.Tokenize(string(b))
	bad = checkDepth(tokens)
	if bad != nil {
		return nil, bad
	}
	for _, part := range split(tokens) {
		file, err := parser.Parse(part, 0, parser.AllowDuplicateMapKey())
		if err != nil {
			bad = explain(b, err)
			bad.What = strings.ReplaceAll(bad.What, "\n", " ")
			return nil, bad
		}
		for _, doc := range file.Docs {
			switch doc.Body.(type) {
			case nil, *ast.CommentGroupNode, *ast.DirectiveNode:
			default:
				documents = append(documents, doc.Body)
			}
		}
	}
	return documents, nil
}

// split cuts tokens after each ---, because the parser silently drops all that follows an empty document.
func split(tokens token.Tokens) (parts []token.Tokens) {
	start := 0
	for i, t := range tokens {
		if t.Type == token.DocumentHeaderType || i == len(tokens)-1 {
			parts = append(parts, tokens[start:i+1:i+1])
			start = i + 1
		}
	}
	return parts
}

// bracketed matches a value like [::1]:7420.
var bracketed = regexp.MustCompile(`:\s+(\[[^\]]*\]:\S+)`)

// secretKey matches the keys of settings that are never shown, also if they are misspelt a little.
var secretKey = regexp.MustCompile(`(?i)secret|token`)

// explain turns an error of the parser into a Mistake.
func explain(b []byte, err error) *Mistake {
	e, ok := errors.AsType[yaml.Error](err)
	if !ok {
		return &Mistake{What: err.Error()}
	}
	m := &Mistake{What: fmt.Sprintf("%.200s", e.GetMessage())} // cut, because the message may contain the whole line
	if t := e.GetToken(); t != nil && t.Position != nil {
		m.Line, m.Column = t.Position.Line, t.Position.Column
	}
	lines := bytes.Split(b, []byte("\n"))
	if m.Line < 1 || m.Line > len(lines) {
		return m
	}
	line := lines[m.Line-1]
	switch address := bracketed.FindSubmatch(line); {
	case bytes.HasPrefix(bytes.TrimLeft(line, " "), []byte("\t")):
		m.What = "a tab indents the line: use spaces"
	case bytes.Contains(line, []byte("\u00a0")):
		m.What = "there is a no-break space, perhaps copied from a web page: use a plain space"
	case secretKey.Match(bytes.Join(lines[max(0, m.Line-2):m.Line], nil)): // the value may be on the line after its key
		m.What = `YAML cannot read this: write name: "value" on one line (the line is not shown, because it may hold a secret)`
	case address != nil:
		m.What = fmt.Sprintf("YAML reads a value that begins with [ as a list: write the address in quotes, as %.80q", address[1])
	default:
		m.What += fmt.Sprintf(": %.80q", bytes.TrimSpace(line))
	}
	return m
}

// Scalar returns the text of a plain value. It refuses tags, and anchors and aliases that Resolve has not replaced.
func Scalar(n ast.Node) (string, bool) {
	switch n := n.(type) {
	case *ast.StringNode:
		return n.Value, true
	case *ast.LiteralNode:
		return strings.TrimSpace(n.Value.Value), true
	case *ast.IntegerNode, *ast.FloatNode, *ast.BoolNode, *ast.InfinityNode, *ast.NanNode:
		return n.GetToken().Value, true
	}
	return "", false
}

// Describe names the kind of a node for a message.
func Describe(n ast.Node) string {
	switch n.(type) {
	case nil, *ast.NullNode:
		return "empty"
	case *ast.MappingNode, *ast.MappingValueNode:
		return "a mapping"
	case *ast.SequenceNode:
		return "a list"
	case *ast.AnchorNode, *ast.AliasNode, *ast.MergeKeyNode:
		return "an anchor or alias (not supported)"
	case *ast.TagNode:
		return "a tag (not supported)"
	}
	return "a single value"
}
