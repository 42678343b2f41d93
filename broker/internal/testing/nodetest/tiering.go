package nodetest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/replica"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
)

// Tiers gives nodes an object store, and makes them check often for records to move there.
func Tiers(store string) func(*env.Config) {
	return func(c *env.Config) {
		c.TieringStore = store
		c.KeepInterval = 10 * time.Millisecond
		c.SegmentBytes = 64 << 10
	}
}

// TieredStream creates a stream whose sealed segments move.
func TieredStream(t *testing.T, n *node.Node) *catalog.Stream {
	t.Helper()
	return CreateOn(t, n, catalog.StreamSpec{Name: "orders", Tiering: &catalog.Tiering{Bytes: 1}})
}

// PublishMany publishes count records, numbered from first. It returns the number after the last.
func PublishMany(t *testing.T, leader *node.Node, first, count int) int {
	t.Helper()
	c, err := client.Connect(t.Context(), leader.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	for i := range count {
		m := client.Message{Subject: "orders.new", Value: []byte(TieredValue(first + i))}
		if err := c.PublishAsync(t.Context(), m, nil); err != nil {
			t.Fatal(err)
		}
		if i%100 == 0 { // in many entries, so that there are many segments
			if err := c.Flush(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
	}
	if err := c.Flush(t.Context()); err != nil {
		t.Fatal(err)
	}
	return first + count
}

// TieredValue returns the value that PublishMany gives record i.
func TieredValue(i int) string { return fmt.Sprintf("%d %s", i, strings.Repeat("x", 200)) }

// TierOf returns a node's replica of a stream's first partition.
func TierOf(t *testing.T, n *node.Node, st *catalog.Stream) *replica.Partition {
	t.Helper()
	return ReplicaOn(t, n, st)
}

// AwaitMoved waits until the old records of a stream are only in the store.
func AwaitMoved(t *testing.T, nodes []*node.Node, st *catalog.Stream) {
	t.Helper()
	for _, n := range nodes {
		p := TierOf(t, n, st)
		Eventually(t, "the sealed segments are in the store, and the node has given them up", func() bool {
			start := p.Raft.Log().Bounds().Start // the files go when a snapshot covers them
			return len(p.Tier.State().Chunks) > 0 && start == p.Tier.State().End &&
				(!p.Raft.IsLeader() || p.Raft.Log().RetentionPoint(1, 0, 0) <= start)
		})
	}
}

// CheckAll reads a partition by offset and by subscription, and compares all records.
func CheckAll(t *testing.T, n *node.Node, st *catalog.Stream, count int) {
	t.Helper()
	got := FetchAll(t, n, st)
	for i := range count {
		if i >= len(got) || got[i] != TieredValue(i) {
			t.Fatalf("record %d of %d is wrong or missing", i, len(got))
		}
	}
	if len(got) != count {
		t.Fatalf("%d records, want %d", len(got), count)
	}
	c, err := client.Connect(t.Context(), n.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	sub, err := c.Subscribe(t.Context(), "orders.>", client.FromFirst())
	if err != nil {
		t.Fatal(err)
	}
	next := 0
	for rec, err := range sub.All(t.Context()) {
		if err != nil || rec.Offset != uint64(next) || string(rec.Value) != TieredValue(next) {
			t.Fatalf("record %d: %v, offset %d", next, err, rec.Offset)
		}
		next++
		if next == count {
			break
		}
	}
}
