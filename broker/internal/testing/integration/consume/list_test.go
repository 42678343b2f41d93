package consume_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
)

// A new stream is in the catalog before its partitions have leaders.
func TestListWhileStreamsAreCreatedAndDeleted(t *testing.T) {
	n := nodetest.StartNode(t, t.TempDir())
	orders := nodetest.CreateOn(t, n, catalog.StreamSpec{Name: "orders"})
	nodetest.PutConsumer(t, n, orders.ID, "billing", nodetest.Positions("orders"))
	nodetest.Eventually(t, "no list times out", func() bool { return !listDuringChanges(t, n) })
}

// listDuringChanges lists the one consumer of n in a loop, while it creates, grows and deletes streams. It reports
// whether a list timed out, which is right on an overloaded machine.
func listDuringChanges(t *testing.T, n *node.Node) bool {
	api, timedOut := nodetest.Administer(t, n), false
	var lister sync.WaitGroup
	defer lister.Wait()
	changing, done := context.WithCancel(t.Context())
	defer done()
	lister.Go(func() {
		for changing.Err() == nil && !t.Failed() {
			began := time.Now()
			found, silent := n.Consumers.Consumers(t.Context(), "")
			if time.Since(began) >= peer.StatusTime {
				timedOut = true
			} else if len(found) != 1 || len(silent) > 0 {
				t.Errorf("%d consumers and %d silent partitions, want 1 and 0", len(found), len(silent))
			}
		}
	})
	for range 5 {
		st := nodetest.CreateOn(t, n, catalog.StreamSpec{Name: fmt.Sprint("new", len(n.Catalog.State().Streams)), Partitions: 2})
		nodetest.Grow(t, n, st.Name, 4)
		api.Delete(st.Name)
	}
	done()
	lister.Wait()
	return timedOut
}
