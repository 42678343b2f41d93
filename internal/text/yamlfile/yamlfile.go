// Package yamlfile parses YAML files that people write, and says in plain words why it cannot parse one. It does no I/O.
package yamlfile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"regexp"
	"unicode/utf8"

	"go.yaml.in/yaml/v4"
	"go.yaml.in/yaml/v4/plugin/loaderlimits"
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
		if invisible(r) {
			// The parser refuses most of these without a line, and takes the others for line ends.
			return nil, &Mistake{Line: line, What: fmt.Sprintf("there is the invisible character %U: remove it", r)}
		}
		if r == '\n' {
			line++
		}
		rest = rest[n:]
	}
	return b, nil
}

// invisible reports whether r is a control character other than a tab or a line end, or a separator of lines or paragraphs.
func invisible(r rune) bool {
	if r == '\t' || r == '\r' || r == '\n' {
		return false
	}
	return r < ' ' || 0x7F <= r && r <= 0x9F || r == '\u2028' || r == '\u2029'
}

// maxDepth limits the nesting by indentation, and that by brackets, because the parser is recursive.
const maxDepth = 64

var errTooDeep = fmt.Errorf("it nests deeper than %d levels: is it the right file?", maxDepth)

func checkDepth(depth int, _ *yaml.DepthContext) error {
	if depth > maxDepth {
		return errTooDeep
	}
	return nil
}

// version12 matches the directive of YAML 1.2, which the parser refuses. The callers read each value as text, so the
// version makes no difference to them.
var version12 = regexp.MustCompile(`(?m)^(%YAML +1\.)2`)

// Parse returns the documents that are not empty. b is a result of Text. A mapping may have a key twice, so that the
// caller can name both places.
func Parse(b []byte) ([]*yaml.Node, *Mistake) {
	b = version12.ReplaceAll(b, []byte("${1}1"))
	limits := loaderlimits.New(loaderlimits.DepthFunc(checkDepth))
	loader, err := yaml.NewLoader(bytes.NewReader(b), yaml.WithPlugin(limits))
	if err != nil {
		return nil, explain(b, err)
	}
	var documents []*yaml.Node
	for {
		var document yaml.Node
		err := loader.Load(&document)
		if errors.Is(err, io.EOF) {
			return documents, nil
		}
		if err != nil {
			return nil, explain(b, err)
		}
		if body := document.Content[0]; !IsNull(body) || body.Value != "" {
			documents = append(documents, body)
		}
	}
}
