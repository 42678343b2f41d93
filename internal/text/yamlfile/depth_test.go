//go:build !race

package yamlfile

import (
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"
)

var nesting = []string{"[", " [ #]\n", " {a: #}\n", ` ["]",` + "\n", " [']',\n", "- ", "? ", " [!t ", " [&a "}

// seeming has texts that look like a level, but are flat or invalid if repeated.
var seeming = []string{"!t ", "&a\n", "a: &a\n", "a: &a ", "- #\na:\n"}

func TestNestingLimit(t *testing.T) {
	for _, level := range nesting {
		for _, first := range []string{"a:\n", "a: # ]}\r"} {
			if _, bad := Parse([]byte(first + strings.Repeat(level, 200))); bad == nil || !strings.Contains(bad.What, "nests deeper") {
				t.Errorf("%q and %q: %v", first, level, bad)
			}
		}
	}
	indented := ""
	for depth := range 200 {
		indented += strings.Repeat(" ", depth) + "a:\n"
	}
	if _, bad := Parse([]byte(indented)); bad == nil || !strings.Contains(bad.What, "nests deeper") {
		t.Errorf("indents: %v", bad)
	}
	for _, flat := range []string{"a: 1 # [{\n", "a: '[{'\n", "a: |\n  [{\n", "- {a: [1, 2], b: 3}\n", "a:\n  b:\n  - c\n", "a:\n- b\n"} {
		if _, bad := Parse([]byte(strings.Repeat(flat, 200))); bad != nil {
			t.Errorf("%q: %v", flat, bad)
		}
	}
}

func depthOf(n *yaml.Node) int {
	below := 0
	for _, child := range n.Content {
		below = max(below, depthOf(child))
	}
	return 1 + below
}

// FuzzNesting repeats a text. The depth of an accepted file must not grow with the repetitions.
func FuzzNesting(f *testing.F) {
	for _, level := range slices.Concat(nesting, seeming) {
		f.Add(level, "")
		f.Add(level, "]")
	}
	f.Fuzz(func(t *testing.T, opens, closes string) {
		const times = 5 * maxDepth // a level has several nodes
		documents, _ := Parse([]byte(strings.Repeat(opens, times) + "x" + strings.Repeat(closes, times)))
		deepest := 0
		for _, d := range documents {
			deepest = max(deepest, depthOf(d))
		}
		if deepest >= times {
			t.Errorf("the tree has %d levels", deepest)
		}
	})
}
