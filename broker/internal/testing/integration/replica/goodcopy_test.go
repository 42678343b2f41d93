//go:build sim || faults

package replica_test

import (
	"testing"

	"github.com/tidewire/tidewire/broker/internal/replica"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// Of a damaged range, only the records that no replica can read are lost.
func TestPartOfDamageIsLost(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3, readsDisk)
	st, leader := sealed(t, nodes, catalog.StreamSpec{Name: "orders"}, Values("orders", 6, "order %d")...)
	p := ReplicaOn(t, leader, st)
	for _, n := range nodes {
		FillDisk(t, n) // so it cannot repair
		for _, value := range []string{"order 1", "order 2", "order 4"} {
			Harm(t, n, ReplicaOn(t, n, st), value)
		}
	}
	Harm(t, leader, p, "order 3")
	for _, want := range []replica.ReadError{{Why: replica.Lost, Start: 1, End: 3}, {Why: replica.Damaged, Start: 3, End: 5}, {Why: replica.Lost, Start: 4, End: 5}} {
		r := p.Reader(want.Start)
		_, err := r.Next(p.High(), 1)
		r.Close()
		if got := replica.AsReadError(err); got.Why != want.Why || got.Start != want.Start || got.End != want.End {
			t.Errorf("at offset %d: %v", want.Start, err)
		}
	}
}

// A replica has a good copy also while it does not know that the records are committed, as after a start.
func TestGoodCopyAboveHighWatermark(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "s", Replicas: 3})
	leader := LeaderOf(t, nodes, st)
	p := ReplicaOn(t, leader, st)
	c := Connect(t, leader)
	corr, _ := c.Open(leader.Replicas.Describe(st, nil), wire.Open{})
	for _, n := range nodes {
		if n != leader {
			FillDisk(t, n) // it answers heartbeats, and takes no records
		}
	}
	c.Send(wire.AppendPublish(nil, corr, Batch(t, 0, Message{Subject: "s", Value: "on one disk"})))
	Eventually(t, "the record is on the disk", func() bool { return p.Raft.Log().Bounds().End == 1 })
	if p.High() != 0 || p.ReadableFrom(0, 1) != 0 {
		t.Errorf("with the high watermark %d, the replica can read from offset %d on", p.High(), p.ReadableFrom(0, 1))
	}
}
