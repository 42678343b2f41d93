package filters

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/proto/wire"
)

// The tree must find the same subscriptions as a comparison with each filter.
func TestMatch(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	subject := func(tokens string) string {
		parts := make([]string, 1+random.IntN(4))
		for i := range parts {
			parts[i] = string(tokens[random.IntN(len(tokens))])
		}
		return strings.Join(parts, ".")
	}
	type subscription struct{ filter string }
	var r Tree[*subscription]
	var subs []*subscription
	for range 300 {
		filter := subject("abc*")
		if random.IntN(3) == 0 {
			filter += ".>"
		}
		s := &subscription{filter: filter}
		subs = append(subs, s)
		r.Add(filter, s)
	}
	for round := range 600 {
		to := subject("abcd")
		got := r.Match([]byte(to), nil)
		for _, s := range subs {
			if found := slices.Contains(got, s); found != wire.Match(s.filter, to) {
				t.Fatalf("filter %q and subject %q: the tree says %v", s.filter, to, found)
			}
		}
		if round%2 == 0 {
			i := random.IntN(len(subs))
			r.Remove(subs[i].filter, subs[i])
			subs = slices.Delete(subs, i, i+1)
		}
	}
	if !r.root.empty() {
		t.Error("subscriptions are left in the tree")
	}
}
