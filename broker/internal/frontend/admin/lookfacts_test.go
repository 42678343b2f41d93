package admin

import (
	"testing"

	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/internal/diagnose"
)

func TestOnlyOperatorsSeeClients(t *testing.T) {
	for clients, want := range map[bool]int{false: 0, true: 1} {
		n := &diagnose.Node{NodeFacts: diagnose.NodeFacts{Publishers: []diagnose.Publisher{{Stream: "orders"}},
			Failures: []diagnose.Failure{{Cause: diagnose.Cause{Kind: diagnose.ClientLost}}}}}
		l := look{Snapshot: &diagnose.Snapshot{Nodes: []*diagnose.Node{n}}}
		if l.hideFacts(viewer{clients: clients, user: "shop"}, new(cluster.State), nil); len(n.Publishers) != want || len(n.Failures) != want {
			t.Errorf("may see clients: %t; gets %+v and %+v", clients, n.Publishers, n.Failures)
		}
	}
}
