package broker

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/admin"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/wire"
)

// harm flips a bit of a record in the files of a node's replica.
func harm(t *testing.T, n *Node, p *partition, value string) {
	t.Helper()
	names, err := filepath.Glob(filepath.Join(n.data.dir, partitionDir(p.group), "*.seg"))
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range names {
		b, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		if at := bytes.Index(b, []byte(value)); at >= 0 {
			f, err := os.OpenFile(name, os.O_WRONLY, 0)
			if err != nil {
				t.Fatal(err)
			}
			defer f.Close()
			if _, err := f.WriteAt([]byte{b[at] ^ 1}, int64(at)); err != nil {
				t.Fatal(err)
			}
			return
		}
	}
	t.Fatalf("%q is not on the disk of node %d", value, n.identity.Node)
}

// problems returns what `cluster status` says about damage.
func problems(t *testing.T, n *Node) string {
	t.Helper()
	info, err := (&clusterView{n}).Cluster(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return strings.Join(slices.DeleteFunc(info.Problems, func(p string) bool { return !strings.Contains(p, "damaged") }), "\n")
}

// Each node finds the damage of its disk by itself, and fetches the records again. What is damaged everywhere is reported by its offsets.
func TestClusterRepairsDamage(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 3, func(c *Config) { c.HotMemory = 1 })
	st := createOn(t, nodes[0], cluster.StreamSpec{Name: "orders"})
	leader := leaderOf(t, nodes, st)
	value := func(i int) string { return fmt.Sprintf("record %d %s", i, strings.Repeat("x", 1000)) }
	var messages []message
	for i := range 20 {
		messages = append(messages, message{subject: "orders", value: value(i)})
	}
	publish(t, leader, st, messages...)
	parts := make([]*partition, len(nodes))
	for i, n := range nodes {
		parts[i] = replicaOn(t, n, st)
		eventually(t, "the replica has all records", func() bool { return parts[i].raft.HighWatermark() == 20 })
		if err := parts[i].raft.Log().Roll(); err != nil {
			t.Fatal(err)
		}
	}
	week := func() {
		for _, n := range nodes {
			n.scrubFrom(time.Now(), scrubPeriod)
		}
	}
	harm(t, nodes[0], parts[0], value(3))
	harm(t, nodes[1], parts[1], value(3))
	harm(t, nodes[1], parts[1], value(12))
	for i, n := range nodes {
		harm(t, n, parts[i], value(7))
	}
	week()
	for i, n := range nodes {
		eventually(t, "the node repairs what it can", func() bool {
			damage, err := parts[i].raft.Log().Verify()
			return err == nil && len(damage) == 1 && damage[0].Start == 7 && damage[0].End == 8
		})
		eventually(t, "the health check says what is lost", func() bool {
			return n.noteDamage() == "damaged on disk and not served, the rest is: orders/0: offsets 7 to 7"
		})
	}
	const lost = "Offsets 7 to 7 of stream orders, partition 0, are damaged on the disk of nodes 1, 2 and 3. No node has a good copy, so these records are lost. Check the disk."
	eventually(t, "the status says what is lost", func() bool { return problems(t, nodes[2]) == lost })
	if got := expect(t, nodes[1], figures{"tidewire_repaired_ranges_total": 2}); got["tidewire_damaged_ranges_total{by=check}"] < 3 {
		t.Errorf("%v ranges were found", got["tidewire_damaged_ranges_total{by=check}"])
	}

	// A reader finds damage too. It gets the records from another node, and soon from this one.
	harm(t, nodes[2], parts[2], value(15))
	readable := func() bool {
		ok, _ := nodes[2].answerReadable(t.Context(), readableRequest{parts[2].group, 15})
		return ok
	}
	if readable() {
		t.Fatal("the record is not damaged")
	}
	eventually(t, "the record is good again", readable)
}

// Old records of a stream that keeps only the newest ones of each key differ between the replicas. Damage goes there too.
func TestClusterRepairsLatest(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 3, func(c *Config) { c.SegmentBytes, c.HotMemory = 64<<10, 1 })
	client := connectLatest(t, nodes[0])
	st := client.create(wire.CreateStream{Name: "users", Replicas: 3, KeepLatest: 1})
	leader := leaderOf(t, nodes, &cluster.Stream{ID: st.ID})
	writer := connectLatest(t, leader)
	writer.put(st, 0, 300, 300)
	writer.put(st, 300, 1500, 5)
	n := nodes[1]
	p := n.partitions.all()[partKey{st.ID, 0}]
	eventually(t, "all records are here", func() bool { return p.raft.HighWatermark() == 1500 })
	eventually(t, "old records go", func() bool { // until nothing is left to do: a pass in the background could replace the harmed file
		done, err := p.latest.Pass()
		all := p.raft.Log().Settled()
		return err == nil && done.Segments == 0 && len(all) > 0 && all[0].Compacted && all[0].End > 200
	})
	harm(t, n, p, "key-123")
	n.scrubFrom(time.Now(), scrubPeriod)
	eventually(t, "the segment is good again", func() bool {
		damage, err := p.raft.Log().Verify()
		return err == nil && len(damage) == 0 && n.noteDamage() == ""
	})
	runs, err := p.latest.Get([]byte("key-123"), "", 1)
	if err != nil || len(runs) != 1 || runs[0].Base != 123 {
		t.Errorf("%v, %v", runs, err)
	}
	expect(t, n, figures{"tidewire_repaired_ranges_total": 1})
}

// After an erasure, no replica has the entries any more. The records are repaired all the same, and the erased ones do not come back.
func TestClusterRepairsErased(t *testing.T) {
	t.Parallel()
	for _, keep := range []uint32{0, 64} {
		t.Run(fmt.Sprintf("keep=%d", keep), func(t *testing.T) {
			nodes := startCluster(t, 3, func(c *Config) { c.SegmentBytes, c.HotMemory = 64<<10, 1 })
			st := connectLatest(t, nodes[0]).create(wire.CreateStream{Name: "users", Subjects: []string{"users.>"}, Replicas: 3, KeepLatest: keep})
			leader := leaderOf(t, nodes, &cluster.Stream{ID: st.ID})
			var d diary
			d.publish(connect(t, leader), st, 25)
			if _, err := (&adminErasures{leader}).Erase(t.Context(), admin.Erase{ID: "e", Stream: st.ID, Subject: "users.alice"}); err != nil {
				t.Fatal(err)
			}
			erased(t, st.ID, nodes...)
			n := nodes[2]
			p := n.partitions.all()[partKey{st.ID, 0}]
			harm(t, n, p, "14 diary")
			n.scrubFrom(time.Now(), scrubPeriod)
			eventually(t, "the segment is good again", func() bool {
				damage, err := p.raft.Log().Verify()
				return err == nil && len(damage) == 0 && n.noteDamage() == ""
			})
			if got := fetchAll(t, n, n.catalog.State().Streams[st.ID]); !slices.Equal(got, d.stays) {
				t.Errorf("the node has %d records, want %d", len(got), len(d.stays))
			}
		})
	}
}

// Each segment is checked once in a period, whenever the node runs.
func TestScrubTurns(t *testing.T) {
	t.Parallel()
	n := startNode(t, t.TempDir())
	p := connect(t, n)
	p.fill(p.streamOf("orders"), 0, values("orders", 3, "%d"))
	var part *partition
	for _, part = range n.partitions.all() {
	}
	if err := part.raft.Log().Roll(); err != nil {
		t.Fatal(err)
	}
	harm(t, n, part, "orders")
	from := time.Now()
	for range 14 {
		n.scrubFrom(from, scrubPeriod/14)
		from = from.Add(scrubPeriod / 14)
	}
	expect(t, n, figures{"tidewire_damaged_ranges_total{by=check}": 1})
}
