package applyplan

import (
	"slices"
	"testing"

	"github.com/tidewire/tidewire/proto/wire"
)

// The test tries all filters of up to four tokens. Each is also the name of its stream.
func TestTreeAgreesWithOverlap(t *testing.T) {
	var filters []string
	tree := new(subjectTree)
	for prefixes := []string{""}; len(prefixes[0]) < len("a.a.a.a."); prefixes = prefixes[1:] {
		for _, token := range []string{"a", "b", "*", ">"} {
			f := prefixes[0] + token
			filters = append(filters, f)
			if tree.add(f, f); token != ">" {
				prefixes = append(prefixes, f+".")
			}
		}
	}
	slices.Sort(filters)
	for _, f := range filters {
		want := slices.DeleteFunc(slices.Clone(filters), func(g string) bool { return !wire.Overlap(f, g) })
		if got := tree.streams(f); !slices.Equal(got, want) {
			t.Errorf("%s overlaps %q, want %q", f, got, want)
		}
	}
}
