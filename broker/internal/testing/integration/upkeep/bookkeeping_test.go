//go:build sim

package upkeep_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/consume"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/proto/wire"
)

// brisk gives a node small segments, and has it look often for something to delete.
func brisk(c *env.Config) { c.SegmentBytes, c.KeepInterval = 64<<10, 20*time.Millisecond }

// A consumer group commits 1.2 MB while few records arrive, and one node is down. All records stay, and the logs shrink.
func TestBookkeepingIsBoundedAndDeletesNoRecord(t *testing.T) {
	t.Parallel()
	for _, spec := range []catalog.StreamSpec{
		{Name: "limited", Retention: wire.Retention{MaxBytes: 64 << 10}},
		{Name: "unlimited"},
		{Name: "compacted", KeepLatest: 8},
	} {
		t.Run(spec.Name, func(t *testing.T) {
			t.Parallel()
			nodes := StartCluster(t, 3, brisk)
			st := CreateOn(t, nodes[0], spec)
			away := (slices.Index(nodes, LeaderOf(t, nodes, st)) + 1) % 3
			StopNode(t, nodes[away])
			leader := LeaderOf(t, nodes, st)
			PutConsumer(t, leader, st.ID, "billing", Positions(st.Name))
			want := []string{"a", "b", "c"}
			for offset, value := range want {
				Publish(t, leader, st, Message{Subject: st.Name, Value: value})
				for range 20 {
					err := consume.Of(ReplicaOn(t, leader, st)).Command(func(c *consumers.Commands) {
						for range 20 {
							c.Commit("billing", uint64(offset), strings.Repeat("m", 1000))
						}
					})
					if err != nil {
						t.Fatal(err)
					}
				}
			}
			nodes[away] = StartNode(t, nodes[away].Disk.Data.Dir, brisk, InCluster(leader))
			for _, n := range nodes {
				p := ReplicaOn(t, n, st)
				Eventually(t, "the log shrinks", func() bool {
					if p.Latest() != nil {
						n.Jobs.CompactOnce(p)
					}
					b := p.Raft.Log().Bounds()
					return p.Confirm(t.Context()) == nil && b.End == 3 && b.Bytes < 200<<10 && b.Segments <= 10
				})
				n.Jobs.Retain(time.Time{}, false)
				if got := FetchAll(t, n, st); !slices.Equal(got, want) {
					t.Errorf("node %d has %q", n.Identity.Node, got)
				}
				if got := consume.Of(p).States("billing"); len(got) != 1 || got[0].Floor != 2 {
					t.Errorf("node %d has the consumer groups %+v", n.Identity.Node, got)
				}
			}
		})
	}
}
