package nodetest

import (
	"testing"

	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/engine"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/storage"
)

// ReplicaOn returns a node's replica of a stream's first partition, when the replica knows a leader.
func ReplicaOn(t *testing.T, n *node.Node, st *catalog.Stream) (p *replica.Partition) {
	t.Helper()
	Eventually(t, "the replica knows its leader", func() bool {
		p = n.Replicas.Partitions.All()[replica.Key{Stream: st.ID, Number: 0}]
		return p != nil && p.Raft.Group().Leader() != ""
	})
	return p
}

// LeaderOf returns the node that leads a stream's first partition.
func LeaderOf(t *testing.T, nodes []*node.Node, st *catalog.Stream) (leader *node.Node) {
	t.Helper()
	Eventually(t, "one node leads", func() bool {
		for _, n := range nodes {
			if p := n.Replicas.Partitions.All()[replica.Key{Stream: st.ID, Number: 0}]; p != nil && p.Raft.IsLeader() {
				leader = n
			}
		}
		return leader != nil
	})
	return leader
}

// CreateOn creates a stream through a node, or fails the test.
func CreateOn(t *testing.T, n *node.Node, spec catalog.StreamSpec) (st *catalog.Stream) {
	t.Helper()
	changeCatalog(t, func() (err error) {
		const validateOnly = false
		st, err = Operator(n).CreateStream(t.Context(), spec, validateOnly)
		return err
	})
	return st
}

// Publish publishes records at the leader, each in a batch of its own.
func Publish(t *testing.T, leader *node.Node, st *catalog.Stream, messages ...Message) {
	t.Helper()
	p := Connect(t, leader)
	corr := p.Next()
	p.Send((&wire.Open{Stream: st.ID, MapVersion: st.MapVersion}).AppendTo(nil, corr))
	p.Recv(wire.OpOpened)
	for i, m := range messages {
		p.Send(wire.AppendPublish(nil, corr, Batch(t, uint64(i), m)))
		p.Recv(wire.OpAck)
	}
}

// DeleteBelow does what retention does in partition 0 of a stream.
func DeleteBelow(t *testing.T, n *node.Node, stream, offset uint64) {
	t.Helper()
	p := n.Replicas.Partitions.All()[replica.Key{Stream: stream, Number: 0}]
	consume.Of(p).CountLost(p.Raft.LocalStart(), storage.Offset(offset))
	if err := p.Raft.DeleteBelow(storage.Offset(offset)); err != nil {
		t.Fatal(err)
	}
}

// Grow gives a stream more partitions.
func Grow(t *testing.T, n *node.Node, name string, partitions uint32) {
	t.Helper()
	const validateOnly = false
	update := catalog.StreamUpdate{Partitions: &partitions}
	if _, err := Operator(n).UpdateStream(t.Context(), name, update, validateOnly); err != nil {
		t.Fatal(err)
	}
}

// Operator returns the engine of a node, acting as the client "admin". The rules of a new cluster let it do everything.
func Operator(n *node.Node) *engine.Caller {
	return n.Engine.As(auth.Identity{Name: "admin", Method: "certificate"}).Unaudited()
}
