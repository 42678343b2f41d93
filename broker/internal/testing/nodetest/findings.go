package nodetest

import (
	"testing"

	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/internal/diagnose"
)

// Examined returns the state of the cluster, as a node sees it now.
func Examined(t testing.TB, n *node.Node) *diagnose.Snapshot {
	t.Helper()
	return n.Manager.Admin.Snapshot(t.Context(), n.Consumers.Routine)
}

// Problems returns the texts of what keeps the cluster from being settled, as a node sees it now.
func Problems(t testing.TB, n *node.Node) []string {
	t.Helper()
	texts, _ := Examined(t, n).Why(diagnose.Target{}).Findings.Problems()
	return texts
}
