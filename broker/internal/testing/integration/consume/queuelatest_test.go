//go:build sim || faults

package consume_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/replica"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// The stream of a queue keeps only the newest record of each key. It removes records that workers have, that wait for an earlier record of their key,
// and that have failed. Then the leader changes. The queue still delivers the newest record of each key, and finishes with everything.
func TestQueueOfNewestRecords(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3, func(c *env.Config) { c.SegmentBytes = 64 << 10 })
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "users", KeepLatest: 1})
	CreateOn(t, nodes[0], catalog.StreamSpec{Name: "dead"})
	first := LeaderOf(t, nodes, st)
	const keys = 40
	info := wire.StreamInfo{ID: st.ID, MapVersion: st.MapVersion}
	ConnectLatest(t, first).Put(info, 0, 1000, keys)

	ctx := t.Context()
	c, err := client.Connect(ctx, nodes[0].Addr().String()+","+nodes[1].Addr().String()+","+nodes[2].Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	q, err := c.Queue(ctx, "workers", "users", client.OnDemand(), client.MaxDeliveries(3), client.Backoff(time.Millisecond), client.DeadLetter("dead.users"))
	if err != nil {
		t.Fatal(err)
	}
	defer q.Close()
	held, err := q.Fetch(ctx, 30, 20*time.Second)
	if err != nil || len(held) != 30 {
		t.Fatalf("%d records, %v", len(held), err)
	}
	for i, d := range held[:10] {
		if i%5 == 0 {
			d.Reject("bad")
		} else {
			d.Nak(time.Millisecond)
		}
	}
	if err := q.Flush(ctx); err != nil {
		t.Fatal(err)
	}
	ConnectLatest(t, first).Put(info, 1000, 2000, keys)
	at := func(n *node.Node) *replica.Partition {
		return n.Replicas.Partitions.All()[replica.Key{Stream: st.ID, Number: 0}]
	}
	for _, n := range nodes {
		Eventually(t, "old records go", func() bool {
			n.Jobs.CompactOnce(at(n))
			return at(n).Raft.HighWatermark() == 2000 && at(n).Raft.Log().Bounds().Bytes < 300<<10
		})
	}
	for i, d := range held[10:] {
		switch i % 3 {
		case 0:
			d.Ack()
		case 1:
			d.Nak(0)
		}
	}
	newest := map[string]int{}
	work := func(more func() bool) {
		t.Helper()
		for more() {
			got, err := q.Fetch(ctx, 25, 50*time.Millisecond)
			if err != nil {
				t.Fatal(err)
			}
			for _, d := range got {
				number := 0
				if _, err := fmt.Sscan(string(d.Value), &number); err != nil {
					t.Fatal(err)
				}
				newest[string(d.Key)] = max(newest[string(d.Key)], number)
				d.Ack()
			}
		}
	}
	work(func() bool { return len(newest) < keys/4 })
	left := slices.DeleteFunc(slices.Clone(nodes), func(n *node.Node) bool { return n == first })
	StopNode(t, first)
	next := LeaderOf(t, left, st)
	work(func() bool { return consume.Of(at(next)).States("workers")[0].Floor < 2000 })
	for i := range keys {
		if got, want := newest[fmt.Sprintf("key-%d", i)], 1960+i; got != want {
			t.Errorf("key-%d: the queue ended with %d, want %d", i, got, want)
		}
	}
}
