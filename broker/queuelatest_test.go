package broker

import (
	"fmt"
	"slices"
	"testing"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/wire"
)

// The stream of a queue keeps only the newest record of each key. It removes records that workers have, that wait for an earlier record of their key,
// and that have failed. Then the leader changes. The queue still delivers the newest record of each key, and finishes with everything.
func TestQueueOfNewestRecords(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 3, func(c *Config) { c.SegmentBytes = 64 << 10 })
	st := createOn(t, nodes[0], cluster.StreamSpec{Name: "users", KeepLatest: 1})
	createOn(t, nodes[0], cluster.StreamSpec{Name: "dead"})
	first := leaderOf(t, nodes, st)
	const keys = 40
	info := wire.StreamInfo{ID: st.ID, MapVersion: st.MapVersion}
	connectLatest(t, first).put(info, 0, 1000, keys)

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
	connectLatest(t, first).put(info, 1000, 2000, keys)
	at := func(n *Node) *partition { return n.partitions.all()[partKey{st.ID, 0}] }
	for _, n := range nodes {
		eventually(t, "old records go", func() bool {
			n.passOver(at(n))
			return at(n).raft.HighWatermark() == 2000 && at(n).raft.Log().Bounds().Bytes < 300<<10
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
	left := slices.DeleteFunc(slices.Clone(nodes), func(n *Node) bool { return n == first })
	stopNode(t, first)
	next := leaderOf(t, left, st)
	work(func() bool {
		a := consumersOf(at(next))
		a.mu.Lock()
		defer a.mu.Unlock()
		return a.state.Consumer("workers").Floor < 2000
	})
	for i := range keys {
		if got, want := newest[fmt.Sprintf("key-%d", i)], 1960+i; got != want {
			t.Errorf("key-%d: the queue ended with %d, want %d", i, got, want)
		}
	}
}
