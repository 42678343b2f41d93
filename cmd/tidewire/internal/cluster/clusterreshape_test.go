package cluster

import (
	"strings"
	"testing"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/moves"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// Each command says what is true of the node, and advises nothing that would do harm.
func TestReshapeText(t *testing.T) {
	now := &adminv1.Cluster{Nodes: []*adminv1.Member{{Id: 1}, {Id: 2, Removing: true}, {Id: 5}}}
	for _, x := range []struct{ got, words, not string }{
		{drainedText(now, 1, nil), "you can stop it", "nobody"},
		{drainedText(now, 1, []string{"a", "b"}), "nobody can use these streams: a, b", "you can stop it"},
		{drainedText(now, 2, nil), "do not stop it before it has left", "undrain"},
		{removalOf(1, 5).plan(now, &moves.WorkJSON{Replicas: 5}), "If node 5 already has a replica", "other nodes"},
		{removalOf(1, 0).plan(now, &moves.WorkJSON{Replicas: 5}), "to other nodes", "already has"},
		{keptText(now, 1), "nothing to cancel", "stays"},
		{keptText(now, 2), "node 2 stays", "nothing to cancel"},
	} {
		if !strings.Contains(x.got, x.words) || strings.Contains(x.got, x.not) {
			t.Errorf("%q should have %q, and not %q", x.got, x.words, x.not)
		}
	}
}

func TestRemoveAsks(t *testing.T) {
	for _, x := range []struct {
		leaving, nodes int
		words          string
		harmless       bool
	}{
		{0, 4, "Remove node 1", true},
		{0, 3, "needs both", false},
		{1, 4, "needs both", false},
		{0, 2, "the only copy", false},
	} {
		now := &adminv1.Cluster{}
		for i := range x.nodes {
			now.Nodes = append(now.Nodes, &adminv1.Member{Id: uint64(i + 1), Removing: i > 0 && i <= x.leaving})
		}
		if got, harmless := removalOf(1, 0).question(now); harmless != x.harmless || !strings.Contains(got, x.words) {
			t.Errorf("%+v: %q, harmless %t", x, got, harmless)
		}
	}
}

func TestUnequalShares(t *testing.T) {
	up := func(leads uint32) *adminv1.Member { return &adminv1.Member{Reachable: true, Leads: leads} }
	for want, nodes := range map[string][]*adminv1.Member{
		"": {up(4), up(3), {Drained: true}, {Reachable: true, Removing: true}},
		"node 4 does not answer, so it gets no replicas and leads nothing": {up(8), up(8), {Id: 4}},
		"the nodes lead between 55 and 79 partitions":                      {up(79), up(55), up(66)},
	} {
		if got := unequalShares(&adminv1.Cluster{Nodes: nodes}); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
