//go:build !race

package yamlfile

import (
	"strings"
	"testing"

	"github.com/goccy/go-yaml/ast"
)

var nesting = []string{"[", " [ #]\n", " {a: #}\n", ` ["]",` + "\n", " [']',\n", "- ", "? ", "!t ", "&a\n", "a: &a\n", "a: &a ", "- #\na:\n"}

func TestNestingLimit(t *testing.T) {
	for _, level := range nesting {
		for _, first := range []string{"a:\n", "a: # ]}\r"} {
			if _, bad := Parse([]byte(first + strings.Repeat(level, 200))); bad == nil || !strings.Contains(bad.What, "nests deeper") {
				t.Errorf("%q and %q: %v", first, level, bad)
			}
		}
	}
	for _, flat := range []string{"a: 1 # [{\n", "a: '[{'\n", "a: |\n  [{\n", "- {a: [1, 2], b: 3}\n", "a:\n  b:\n  - c\n", "a:\n- b\n"} {
		if _, bad := Parse([]byte(strings.Repeat(flat, 200))); bad != nil {
			t.Errorf("%q: %v", flat, bad)
		}
	}
}

func TestKeyLimit(t *testing.T) {
	for _, form := range []string{"KK: [1]", "K:\n  K: [1]", "{K: {'K': 1}}", "? KK #\n: [1]", "K:\n- K: 1"} {
		_, bad := Parse([]byte(strings.ReplaceAll(form, "K", strings.Repeat("k", 600))))
		if bad == nil || !strings.Contains(bad.What, "longer than 1024 bytes") {
			t.Errorf("%q: %v", form, bad)
		}
	}
	if _, bad := Parse([]byte(strings.ReplaceAll("K:\n- KK\n- a: KK\nK: KK\n", "K", strings.Repeat("k", 600)))); bad != nil {
		t.Error(bad)
	}
}

// depthMeter finds the depth of a syntax tree.
type depthMeter struct {
	depth   int
	deepest *int
}

func (m depthMeter) Visit(ast.Node) ast.Visitor {
	*m.deepest = max(*m.deepest, m.depth)
	return depthMeter{m.depth + 1, m.deepest}
}

// FuzzNesting repeats a text. The depth of an accepted file must not grow with the repetitions.
func FuzzNesting(f *testing.F) {
	for _, level := range nesting {
		f.Add(level, "")
		f.Add(level, "]")
	}
	f.Fuzz(func(t *testing.T, opens, closes string) {
		const times = 5 * maxDepth // a level has several nodes
		documents, _ := Parse([]byte(strings.Repeat(opens, times) + "x" + strings.Repeat(closes, times)))
		deepest := 0
		for _, d := range documents {
			ast.Walk(depthMeter{deepest: &deepest}, d)
		}
		if deepest >= times {
			t.Errorf("the tree has %d levels", deepest)
		}
	})
}
