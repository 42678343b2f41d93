package nodetest

import (
	"testing"

	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/internal/auth"
)

// Greeted returns a client of the role that has completed the handshake. It fails the test if the node refuses.
func (m *Matrix) Greeted(r Role) *WireClient {
	m.T.Helper()
	p, code := m.Greet(r)
	if code != 0 {
		m.T.Fatal(r, code)
	}
	return p
}

// RemoveRules removes access rules from the catalog, by their IDs.
func RemoveRules(t testing.TB, n *node.Node, rules []auth.Rule) {
	t.Helper()
	for _, r := range rules {
		if _, err := n.Catalog.RemoveRules(t.Context(), []uint64{r.ID}); err != nil {
			t.Fatal(err)
		}
	}
}
