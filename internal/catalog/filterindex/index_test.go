package filterindex

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/proto/wire"
)

func randomFilters(r *rand.Rand) (filters []string) {
	for range r.IntN(3) {
		var tokens []string
		for range 1 + r.IntN(3) {
			tokens = append(tokens, []string{"a", "b", "c", "ab", "*"}[r.IntN(5)])
		}
		if r.IntN(5) == 0 {
			tokens[len(tokens)-1] = ">"
		}
		filters = append(filters, strings.Join(tokens, "."))
	}
	return filters
}

// Each version must keep its answers while later ones are made from it.
func TestAgreesWithOverlap(t *testing.T) {
	type version struct {
		index   Index
		filters map[string][]string
	}
	r := rand.New(rand.NewPCG(1, 2))
	now := version{filters: make(map[string][]string)}
	var versions []version
	for range 1000 {
		name := fmt.Sprint(r.IntN(40))
		after := randomFilters(r)
		now = version{index: now.index.Replace(name, now.filters[name], after), filters: maps.Clone(now.filters)}
		now.filters[name] = after
		versions = append(versions, now)
	}
	for _, v := range versions {
		asked := randomFilters(r)
		var want []string
		for _, name := range slices.Sorted(maps.Keys(v.filters)) {
			overlaps := func(f string) bool {
				return slices.ContainsFunc(asked, func(g string) bool { return wire.Overlap(f, g) })
			}
			if slices.ContainsFunc(v.filters[name], overlaps) {
				want = append(want, name)
			}
		}
		if got := v.index.Overlapping(asked); !slices.Equal(got, want) {
			t.Fatalf("%q overlap %q, want %q, in %q", asked, got, want, v.filters)
		}
	}
	for name, filters := range now.filters {
		now.index = now.index.Replace(name, filters, nil)
	}
	if now.index != (Index{}) {
		t.Error("an index without names keeps nodes")
	}
}

func depth[V any](t *tree[V]) int {
	if t == nil {
		return 0
	}
	return 1 + max(depth(t.left), depth(t.right))
}

func TestSearchSkipsTheOthers(t *testing.T) {
	var x Index
	for i := range 10_000 {
		name := fmt.Sprintf("%05d", i)
		x = x.Replace(name, nil, []string{"tenant." + name + ".>"})
	}
	var s search
	s.below(x.root, "tenant.00042.orders.*")
	if !slices.Equal(s.names, []string{"00042"}) || s.visited != 3 {
		t.Errorf("found %q in %d nodes", s.names, s.visited)
	}
	tenants, _ := x.root.next.get("tenant")
	if d := depth(tenants.next); d > 100 {
		t.Errorf("sorted names give a tree of depth %d", d)
	}
}
