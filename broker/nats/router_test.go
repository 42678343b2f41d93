package nats

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/proto/wire"
)

// The tree must find the same subscriptions as a comparison with each filter.
func TestRouterMatch(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	subject := func(tokens string) string {
		parts := make([]string, 1+random.IntN(4))
		for i := range parts {
			parts[i] = string(tokens[random.IntN(len(tokens))])
		}
		return strings.Join(parts, ".")
	}
	var r router
	var subs []*subscription
	for range 300 {
		filter := subject("abc*")
		if random.IntN(3) == 0 {
			filter += ".>"
		}
		s := &subscription{filter: filter}
		subs = append(subs, s)
		r.add(s)
	}
	for round := range 600 {
		to := subject("abcd")
		got := r.root.match([]byte(to), nil)
		for _, s := range subs {
			if found := slices.Contains(got, s); found != wire.Match(s.filter, to) {
				t.Fatalf("filter %q and subject %q: the router says %v", s.filter, to, found)
			}
		}
		if round%2 == 0 {
			i := random.IntN(len(subs))
			r.remove(subs[i])
			subs = slices.Delete(subs, i, i+1)
		}
	}
	if !r.root.empty() {
		t.Error("subscriptions are left in the tree")
	}
}

func TestSubjects(t *testing.T) {
	for subject, want := range map[string]bool{"a": true, "a.b": true, "a*.b>": true, "": false, "a.": false, ".a": false, "a..b": false, "*": false, "a.*": false, "a.>": false} {
		if literal(subject) != want {
			t.Errorf("literal(%q) is not %v", subject, want)
		}
	}
	for filter, want := range map[string]bool{"a": true, ">": true, "*.>": true, "a.>.b": false, "": false, "a..b": false, "a.": false} {
		if validFilter(filter) != want {
			t.Errorf("validFilter(%q) is not %v", filter, want)
		}
	}
	for filter, want := range map[string]bool{
		"_INBOX.abcdefghijklmnopqrstuv": true, "_INBOX.abcdefghijklmnopqrstuv.*": true, "_INBOX.>": false, "_INBOX.*.abcdefghijklmnopqrstuv": false,
		"_INBOX.a.abcdefghijklmnopqrstuv": false, "orders.abcdefghijklmnopqrstuv": false, "_INBOX.": false,
	} {
		if private(filter) != want {
			t.Errorf("private(%q) is not %v", filter, want)
		}
	}
}
