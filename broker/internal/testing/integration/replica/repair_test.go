//go:build sim || faults

package replica_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/replica"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/broker/internal/upkeep"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// problems returns what `cluster status` says about damage.
func problems(t *testing.T, n *node.Node) string {
	t.Helper()
	return strings.Join(slices.DeleteFunc(Problems(t, n), func(p string) bool { return !strings.Contains(p, "corrupt") }), "\n")
}

// Each node finds the damage of its disk by itself, and fetches the records again. What is damaged everywhere is reported by its offsets.
func TestClusterRepairsDamage(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3, func(c *env.Config) { c.HotMemory = 1 })
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "orders"})
	leader := LeaderOf(t, nodes, st)
	value := func(i int) string { return fmt.Sprintf("record %d %s", i, strings.Repeat("x", 1000)) }
	var messages []Message
	for i := range 20 {
		messages = append(messages, Message{Subject: "orders", Value: value(i)})
	}
	Publish(t, leader, st, messages...)
	parts := make([]*replica.Partition, len(nodes))
	for i, n := range nodes {
		parts[i] = ReplicaOn(t, n, st)
		Eventually(t, "the replica has all records", func() bool { return parts[i].Raft.HighWatermark() == 20 })
		if err := parts[i].Raft.Log().Roll(); err != nil {
			t.Fatal(err)
		}
	}
	week := func() {
		for _, n := range nodes {
			n.Jobs.ScrubFrom(time.Now(), upkeep.ScrubPeriod)
		}
	}
	Harm(t, nodes[0], parts[0], value(3))
	Harm(t, nodes[1], parts[1], value(3))
	Harm(t, nodes[1], parts[1], value(12))
	for i, n := range nodes {
		Harm(t, n, parts[i], value(7))
	}
	week()
	for i, n := range nodes {
		Eventually(t, "the node repairs what it can", func() bool {
			damage, err := parts[i].Raft.Log().Verify()
			return err == nil && len(damage) == 1 && damage[0].Start == 7 && damage[0].End == 8
		})
		Eventually(t, "the health check says what is lost", func() bool {
			return n.Manager.NoteDamage() == "corrupt on disk and not served, though all other records are: orders/0: offsets 7 to 7"
		})
	}
	const lost = "Offsets 7 to 7 of stream orders, partition 0, are corrupt on the disk of nodes 1, 2 and 3. No node has a good copy, so these records are lost. " +
		"A backup may have the records. When the applications have dealt with the loss: `tidewire partition dismiss orders 0`. Check the disk."
	Eventually(t, "the status says what is lost", func() bool { return problems(t, nodes[2]) == lost })
	if got := Expect(t, nodes[1], Figures{"tidewire_repaired_ranges_total": 2}); got["tidewire_damaged_ranges_total{by=check}"] < 3 {
		t.Errorf("%v ranges were found", got["tidewire_damaged_ranges_total{by=check}"])
	}

	// A reader finds damage too. It gets the records from another node, and soon from this one.
	Harm(t, nodes[2], parts[2], value(15))
	readable := func() bool { return parts[2].ReadableFrom(15, 16) == 15 }
	if readable() {
		t.Fatal("the record is not damaged")
	}
	Eventually(t, "the record is good again", readable)
}

// Old records of a stream that keeps only the newest ones of each key differ between the replicas. Damage goes there too.
func TestClusterRepairsLatest(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3, func(c *env.Config) { c.SegmentBytes, c.HotMemory = 64<<10, 1 })
	client := ConnectLatest(t, nodes[0])
	st := client.Create(wire.CreateStream{Name: "users", Replicas: 3, KeepLatest: 1})
	leader := LeaderOf(t, nodes, &catalog.Stream{ID: st.ID})
	writer := ConnectLatest(t, leader)
	writer.Put(st, 0, 300, 300)
	writer.Put(st, 300, 1500, 5)
	n := nodes[1]
	p := n.Replicas.Partitions.All()[replica.Key{Stream: st.ID, Number: 0}]
	Eventually(t, "all records are here", func() bool { return p.Raft.HighWatermark() == 1500 })
	Eventually(t, "old records go", func() bool { // until nothing is left to do: a pass in the background could replace the harmed file
		done, err := p.Latest().Pass()
		all := p.Raft.Log().Settled()
		return err == nil && done.Segments == 0 && len(all) > 0 && all[0].Compacted && all[0].End > 200
	})
	Harm(t, n, p, "key-123")
	n.Jobs.ScrubFrom(time.Now(), upkeep.ScrubPeriod)
	Eventually(t, "the segment is good again", func() bool {
		damage, err := p.Raft.Log().Verify()
		return err == nil && len(damage) == 0 && n.Manager.NoteDamage() == ""
	})
	runs, err := p.Latest().Get([]byte("key-123"), "", 1)
	if err != nil || len(runs) != 1 || runs[0].Base != 123 {
		t.Errorf("%v, %v", runs, err)
	}
	Expect(t, n, Figures{"tidewire_repaired_ranges_total": 1})
}

// After an erasure, no replica has the entries any more. The records are repaired all the same, and the erased ones do not come back.
func TestClusterRepairsErased(t *testing.T) {
	t.Parallel()
	for _, keep := range []uint32{0, 64} {
		t.Run(fmt.Sprintf("keep=%d", keep), func(t *testing.T) {
			nodes := StartCluster(t, 3, func(c *env.Config) { c.SegmentBytes, c.HotMemory = 64<<10, 1 })
			st := ConnectLatest(t, nodes[0]).Create(wire.CreateStream{Name: "users", Subjects: []string{"users.>"}, Replicas: 3, KeepLatest: keep})
			leader := LeaderOf(t, nodes, &catalog.Stream{ID: st.ID})
			var d Diary
			d.Publish(Connect(t, leader), st, 25)
			if _, err := (leader.Jobs).Erase(t.Context(), api.Erase{ID: "e", Stream: st.ID, Subject: "users.alice"}); err != nil {
				t.Fatal(err)
			}
			Erased(t, st.ID, nodes...)
			n := nodes[2]
			p := n.Replicas.Partitions.All()[replica.Key{Stream: st.ID, Number: 0}]
			Harm(t, n, p, "14 diary")
			n.Jobs.ScrubFrom(time.Now(), upkeep.ScrubPeriod)
			Eventually(t, "the segment is good again", func() bool {
				damage, err := p.Raft.Log().Verify()
				return err == nil && len(damage) == 0 && n.Manager.NoteDamage() == ""
			})
			if got := FetchAll(t, n, n.Catalog.State().Streams[st.ID]); !slices.Equal(got, d.Stays) {
				t.Errorf("the node has %d records, want %d", len(got), len(d.Stays))
			}
		})
	}
}

// Each segment is checked once in a period, whenever the node runs.
func TestScrubTurns(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	p := Connect(t, n)
	p.Fill(p.StreamOf("orders"), 0, Values("orders", 3, "%d"))
	var part *replica.Partition
	for _, part = range n.Replicas.Partitions.All() {
	}
	if err := part.Raft.Log().Roll(); err != nil {
		t.Fatal(err)
	}
	Harm(t, n, part, "orders")
	from := time.Now()
	for range 14 {
		n.Jobs.ScrubFrom(from, upkeep.ScrubPeriod/14)
		from = from.Add(upkeep.ScrubPeriod / 14)
	}
	Expect(t, n, Figures{"tidewire_damaged_ranges_total{by=check}": 1})
}
