//go:build !race

package layout

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"
)

// retiredWords maps a term of docs/concepts.md, or a usual word, to the words that users should not see in its place.
// Words with a second meaning, or in released names, cannot be listed: store, rule, right, position, damaged.
var retiredWords = map[string]string{
	"again":          `anew`,
	"continue":       `go(es)? on`,
	"fix":            `mend(s|ed)?`,
	"KV bucket":      `key-value stores?`,
	"now":            `at present`,
	"object storage": `the object store`,
	"partitioned":    `cut off`,
	"prefetched":     `fetched ahead`,
	"protocol":       `(a|the|this|each) door|doors`,
	"redelivered":    `comes? again`,
}

// Other tests keep these generated files equal to the help, the explain texts and the console's sources.
func TestNoRetiredWords(t *testing.T) {
	for _, file := range []string{"docs/reference/cli.md", "docs/reference/output.md", "docs/reference/errors.md",
		"docs/reference/configuration.md", "docs/reference/metrics.md", "broker/internal/frontend/console/dist/console.js"} {
		text, err := os.ReadFile(filepath.Join("..", "..", file))
		if err != nil {
			t.Fatal(err)
		}
		text = regexp.MustCompile(`\s+`).ReplaceAll(text, []byte(" "))
		for term, retired := range retiredWords {
			for _, at := range regexp.MustCompile(`(?i)\b(`+retired+`)\b`).FindAllIndex(text, -1) {
				t.Errorf("%s: say %q at the end of %q", file, term, text[max(at[0]-60, 0):at[1]])
			}
		}
	}
}
