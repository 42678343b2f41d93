package replica_test

import (
	"context"
	"maps"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/replica"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
)

// A missing partition, a failed write and a node that stops each make the node not ready, and the answer names the reason. The node stays
// alive.
func TestNotReady(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	p := Connect(t, n)
	st := p.StreamOf("orders")
	key := replica.Key{Stream: st.ID, Number: 0}
	was := n.Replicas.Partitions.All()
	unlock, err := n.Replicas.Partitions.Lock(t.Context(), st.ID) // otherwise the keeper would start it again
	if err != nil {
		t.Fatal(err)
	}
	n.Replicas.Partitions.Change(func(next map[replica.Key]*replica.Partition) { clear(next) })
	n.Requests.Go(n.Replicas.StartMissing)
	Eventually(t, "the keeper tries to start the partition", func() bool {
		return n.Replicas.Partitions.LockUsers(st.ID) > 1
	})
	AwaitHTTP(t, n, "/readyz", 503, "[-] partitions: 1 of 1 take no publishes: orders/0")
	Expect(t, n, Figures{"tidewire_partitions_not_serving": 1, "tidewire_ready": 0})
	n.Replicas.Partitions.Change(func(next map[replica.Key]*replica.Partition) { maps.Copy(next, was) })
	unlock()
	if was[key] == nil {
		t.Fatal("the partition was not there")
	}
	AwaitHTTP(t, n, "/readyz", 200, "ok")

	n.Draining.Store(true)
	AwaitHTTP(t, n, "/readyz", 503, "[-] not-draining: the node is stopping")
	AwaitHTTP(t, n, "/livez", 200, "ok")
	n.Draining.Store(false)

	n.Fail(context.DeadlineExceeded)
	AwaitHTTP(t, n, "/readyz", 503, "[-] writes: a write failed")
	Expect(t, n, Figures{"tidewire_write_failed": 1})
}
