//go:build sim

package nats_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/replica"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
)

func perSubject(count int) string {
	return fmt.Sprintf(`{"name":"s","subjects":["s.>"],"max_msgs_per_subject":%d}`, count)
}

// fill publishes the numbers of [from, to).
func (h holder) fill(subject string, from, to int) {
	for i := from; i < to; i++ {
		h.do(subject, fmt.Sprint(i))
	}
}

// allRead waits until native clients get "b" and the numbers of [from, to) from each node.
func allRead(t *testing.T, nodes []*node.Node, st *catalog.Stream, from, to int) {
	t.Helper()
	want := []string{"b"}
	for i := from; i < to; i++ {
		want = append(want, fmt.Sprint(i))
	}
	for _, n := range nodes {
		Eventually(t, fmt.Sprint("node ", n.Identity.Node, " has ", want), func() bool { return slices.Equal(FetchAll(t, n, st), want) })
	}
}

func TestNATSLimitForEachSubjectChanges(t *testing.T) {
	nodes := StartCluster(t, 3, ServeNATS)
	h := holderAt(t, nodes[0])
	st := h.create(nodes[0], `"max_msgs_per_subject":100`)
	h.do("s.b", "b")
	h.fill("s.a", 0, 110)
	allRead(t, nodes, st, 10, 110) // no NATS client has asked
	h.holds(101)

	end := 110
	for _, step := range []struct{ limit, publishes, oldest int }{{70, 0, 40}, {3, 2, 109}, {200, 5, 109}, {-1, 210, 109}, {2, 0, 325}, {2, 1, 326}} {
		h.has(h.request("$JS.API.STREAM.UPDATE.s", perSubject(step.limit)), fmt.Sprintf(`"max_msgs_per_subject":%d,`, step.limit))
		h.fill("s.a", end, end+step.publishes)
		end += step.publishes
		h.holds(uint64(1 + end - step.oldest))
		allRead(t, nodes, st, step.oldest, end)
	}

	leader := slices.IndexFunc(nodes, func(n *node.Node) bool { return ReplicaOn(t, n, st).Leads() })
	StopNode(t, nodes[leader])
	nodes = slices.Delete(nodes, leader, leader+1)
	h = holderAt(t, nodes[0])
	h.do("s.a", fmt.Sprint(end))
	allRead(t, nodes, st, end-1, end+1)
	h.holds(3)
}

func TestNATSLimitForEachSubjectRefusals(t *testing.T) {
	n := StartNode(t, t.TempDir(), ServeNATS)
	h := holderAt(t, n)
	h.create(n, `"max_msgs_per_subject":65,"discard":"new","discard_new_per_subject":true`)
	h.fill("s.a", 0, 65)
	h.has(h.try("s.a", ""), "maximum messages per subject exceeded")
	err := n.Jobs.BeforeUpdate(t.Context(), n.Catalog.State().Stream("s"), &catalog.StreamUpdate{Tiering: &catalog.Tiering{After: time.Hour.Milliseconds()}}, true)
	h.has(fmt.Sprint(err), "cannot have tiered storage")

	const sealed = `{"name":"s","subjects":["s.>"],"sealed":true,"max_msgs_per_subject":%d}`
	h.do("$JS.API.STREAM.UPDATE.s", fmt.Sprintf(sealed, 65))
	h.has(h.try("$JS.API.STREAM.UPDATE.s", fmt.Sprintf(sealed, 1)), "sealed stream")
	h.holds(65)
}

// Only the leader has compacted its log. The others must not bring back what it lacks, and none may compact afterwards.
func TestNATSCompactionEnds(t *testing.T) {
	for _, c := range []struct{ nodes, limit, oldest int }{{3, 80, 220}, {3, -1, 198}, {1, -1, 198}} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			nodes := StartCluster(t, c.nodes, ServeNATS, func(c *env.Config) { c.SegmentBytes = 4 << 10 })
			h := holderAt(t, nodes[0])
			st := h.create(nodes[0], `"max_msgs_per_subject":2`)
			h.do("s.b", "b")
			h.fill("s.a", 0, 200)
			leader := nodes[slices.IndexFunc(nodes, func(n *node.Node) bool { return ReplicaOn(t, n, st).Leads() })]
			compact(t, leader, st)
			if got := len(FetchAll(t, leader, st)); got > 100 {
				t.Fatalf("the leader still has %d records", got)
			}

			h.has(h.request("$JS.API.STREAM.UPDATE.s", perSubject(c.limit)), fmt.Sprintf(`"max_msgs_per_subject":%d,`, c.limit), `"messages":3,`)
			for _, n := range nodes {
				if ReplicaOn(t, n, st).Latest() != nil {
					t.Errorf("node %d still compacts", n.Identity.Node)
				}
			}
			h.fill("s.a", 200, 300)
			h.holds(uint64(301 - c.oldest))
			allRead(t, nodes, st, c.oldest, 300)
		})
	}
}

func compact(t *testing.T, n *node.Node, st *catalog.Stream) {
	t.Helper()
	p := ReplicaOn(t, n, st)
	if _, err := p.Raft.SettleBelow(p.Raft.HighWatermark(), true); err != nil {
		t.Fatal(err)
	}
	n.Jobs.CompactOnce(p)
}

func TestNATSCompactionEndsOnANodeThatWasDown(t *testing.T) {
	nodes := StartCluster(t, 3, ServeNATS)
	h := holderAt(t, nodes[0])
	st := h.create(nodes[0], `"max_msgs_per_subject":2`)
	h.do("s.b", "b")
	h.fill("s.a", 0, 5)
	StopNode(t, nodes[2])
	h = holderAt(t, nodes[0])
	h.do("$JS.API.STREAM.UPDATE.s", perSubject(-1))
	h.fill("s.a", 5, 10)
	nodes[2] = StartNode(t, nodes[2].Disk.Data.Dir, ServeNATS, InCluster(nodes[0]))
	Eventually(t, "the node does not compact", func() bool {
		p := nodes[2].Replicas.Partitions.All()[replica.Key{Stream: st.ID}]
		return p != nil && p.Latest() == nil && p.High() == 11
	})
	allRead(t, nodes, st, 3, 10)
}

// Compaction by keys leaves no trace from which all replicas could tell the replaced records.
func TestNATSLeavesKeysCompacted(t *testing.T) {
	n := StartNode(t, t.TempDir(), ServeNATS)
	h := holderAt(t, n)
	CreateOn(t, n, catalog.StreamSpec{Name: "s", Subjects: []string{"s.>"}, KeepLatest: 1})
	h.has(h.try("$JS.API.STREAM.UPDATE.s", perSubject(-1)), "stays between 1 and 64")
	h.do("$JS.API.STREAM.UPDATE.s", perSubject(2))
	c, err := client.Connect(t.Context(), n.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := c.Publish(t.Context(), client.Message{Subject: "s.a", Key: []byte("k")}); err != nil {
		t.Fatal(err)
	}
	h.has(h.try("$JS.API.STREAM.UPDATE.s", perSubject(100)), "stays between 1 and 64")
}
