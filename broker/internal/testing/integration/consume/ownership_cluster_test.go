//go:build sim || faults

package consume_test

import (
	"slices"
	"testing"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// The leader changes while a program works on a record. Commit stores the position, and no record comes twice.
func TestCommitAfterNewLeader(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "orders"})
	Publish(t, LeaderOf(t, nodes, st), st, Values("orders", 3, "%d")...)
	ctx, c := goClient(t, nodes...)
	orders, err := c.Consumer(ctx, "billing", "orders", client.ManualCommit())
	if err != nil {
		t.Fatal(err)
	}
	next := uint64(0)
	for rec, err := range orders.All(ctx) {
		if err != nil || rec.Offset != next {
			t.Fatalf("offset %d, %v; want %d", rec.Offset, err, next)
		}
		old := LeaderOf(t, nodes, st)
		other := nodes[(slices.Index(nodes, old)+1)%3]
		if err := old.Placer.TransferGroup(ctx, old.Replicas.Group(st.Partitions[0].Group), other.Self); err != nil {
			t.Fatal(err)
		}
		if err := orders.CommitRecords(ctx, []client.Record{rec}); err != nil {
			t.Fatal(err)
		}
		next++
		Eventually(t, "the position is stored", func() bool { return stateOf(other, st.ID, "billing").Floor == next })
		if next == 3 {
			break
		}
	}
}

// A member that joins again learns whether another one has had the partition meanwhile, also after a restart of the node.
func TestMemberLearnsOfOtherHolder(t *testing.T) {
	dir := t.TempDir()
	n := StartNode(t, dir)
	st := Connect(t, n).StreamOf("prices")
	Connect(t, n).Fill(st, 0, Values("prices", 5, "%d"))
	for i, step := range []struct {
		member string
		lost   bool
	}{{"a", true}, {"a", false}, {"b", true}, {"a", true}, {"a", false}} {
		p := &ConsumerPeer{WireClient: Dial(t, n)}
		h := Hello()
		h.Features = wire.FeatureConsumers | wire.FeatureNotices
		p.Send(h.AppendTo([]byte(wire.Magic), 0))
		p.Recv(wire.OpWelcome)
		corr := p.Consume(st, 0, "copy", step.member, Positions("prices"))
		if t.Logf("step %d", i); step.lost {
			p.Owns(corr, wire.OwnershipLost, 0)
		}
		p.Owns(corr, wire.OwnershipGranted, 0)
		p.Send(wire.AppendEmpty(nil, wire.OpUnsub, corr))
		p.Want(wire.OpOK)
		p.Conn.Close()
		if i >= 2 {
			StopNode(t, n)
			n = StartNode(t, dir)
		}
	}
}
