//go:build sim || faults

package upkeep_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/disk"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/replica"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// One replica is down when an erasure begins, and the leader stops directly afterwards. In the end, no disk has a byte of the erased records,
// and all others are there.
func TestErasure(t *testing.T) {
	t.Parallel()
	for _, keep := range []uint32{0, 64} {
		t.Run(fmt.Sprintf("keep=%d", keep), func(t *testing.T) {
			small := func(c *env.Config) { c.SegmentBytes = 64 << 10 }
			nodes := StartCluster(t, 3, small)
			st := ConnectLatest(t, nodes[0]).Create(wire.CreateStream{Name: "users", Subjects: []string{"users.>"}, Replicas: 3, KeepLatest: keep})
			leads := func(n *node.Node) bool {
				p := n.Replicas.Partitions.All()[replica.Key{Stream: st.ID, Number: 0}]
				return p != nil && p.Raft.IsLeader()
			}
			leader := func() (found int) {
				t.Helper()
				Eventually(t, "a leader", func() bool { found = slices.IndexFunc(nodes, leads); return found >= 0 })
				return found
			}
			var d Diary
			at := leader()
			d.Publish(Connect(t, nodes[at]), st, 25)
			away := (at + 1) % 3
			StopNode(t, nodes[away])
			d.Publish(Connect(t, nodes[at]), st, 25)
			begun, why := (nodes[at].Jobs).Erase(t.Context(), api.Erase{ID: "e", Stream: st.ID, Subject: "users.alice"})
			if len(begun) != 1 || begun[0].Below != 500 { // why says that a node is down
				t.Fatalf("%+v, %v", begun, why)
			}
			StopNode(t, nodes[at])
			other := nodes[3-at-away]
			for _, i := range []int{away, at} {
				nodes[i] = StartNode(t, nodes[i].Disk.Data.Dir, small, InCluster(other))
			}
			c, err := client.Connect(t.Context(), other.Addr().String()) // the leader may still change
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			if _, err := c.Publish(t.Context(), client.Message{Subject: "users.alice", Value: []byte("later")}); err != nil {
				t.Fatal(err)
			}
			d.Stays = append(d.Stays, "later") // it came after the erasure
			Erased(t, st.ID, nodes...)
			for _, n := range nodes {
				got := FetchAll(t, n, n.Catalog.State().Streams[st.ID])
				slices.Sort(got)
				slices.Sort(d.Stays)
				if !slices.Equal(got, d.Stays) {
					t.Errorf("node %d has %d records, want %d", n.Identity.Node, len(got), len(d.Stays))
				}
				if found := filesWith(t, n.Disk.Data.Dir, Secret); len(found) > 0 {
					t.Errorf("node %d still has erased records in %v", n.Identity.Node, found)
				}
			}
		})
	}
}

// A refusal is the same at each node, whichever leads the partition.
func TestRefusedErasureAnywhere(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	st := Connect(t, nodes[0]).Create(wire.CreateStream{Name: "users", Replicas: 3})
	beyond := wire.Start{From: wire.FromOffset, Value: 999}
	for _, n := range nodes {
		Eventually(t, "the refusal", func() bool { // there may be no leader yet
			_, err := (n.Jobs).Erase(t.Context(), api.Erase{ID: "e", Stream: st.ID, Before: &beyond})
			return errors.Is(err, &wire.Error{Code: wire.CodeOffsetRange})
		})
	}
}

// A replica has moved away from a node that is down. That node still has the records, so the erasure is not done before it is back.
func TestErasureWaitsForReplicaThatLeaves(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 4)
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "users", Replicas: 3})
	Publish(t, LeaderOf(t, nodes, st), st, Message{Subject: "users", Key: "alice", Value: Secret}, Message{Subject: "users", Key: "bob", Value: "stays"})
	var away *node.Node
	var target []uint64
	for _, n := range slices.Backward(nodes) {
		if away == nil && n.Replicas.Holds(&st.Partitions[0]) && n != LeaderOf(t, nodes, st) {
			away = n
		} else {
			target = append(target, n.Identity.Node)
		}
	}
	Eventually(t, "the node has the record", func() bool { return len(filesWith(t, away.Disk.Data.Dir, Secret)) > 0 })
	StopNode(t, away)
	others := slices.DeleteFunc(slices.Clone(nodes), func(n *node.Node) bool { return n == away })
	Move(t, others[0], st, target...)
	slices.Sort(target)
	AwaitPlace(t, others, st, target...)

	erasures := others[0].Jobs
	Eventually(t, "the erasure begins", func() bool {
		begun, _ := erasures.Erase(t.Context(), api.Erase{ID: "e", Stream: st.ID, Key: []byte("alice")})
		return len(begun) == 1
	})
	Eventually(t, "the erasure waits only for the node that is down", func() bool {
		left, unknown := erasures.Erasures(t.Context(), st)
		if len(left)+len(unknown) == 0 {
			t.Fatal("the erasure is done, and a node still has the records")
		}
		return len(left) == 1 && slices.Equal(left[0].Replicas, []api.ErasingReplica{{Node: away.Identity.Node}})
	})
	back := StartNode(t, away.Disk.Data.Dir, InCluster(others[0]))
	Erased(t, st.ID, append(others, back)...)
	if found := filesWith(t, back.Disk.Data.Dir, Secret); len(found) > 0 {
		t.Errorf("the erasure is done, and the records are in %v", found)
	}
}

// Another stream has begun a segment in a recycled file with the records, and is deleted. The erasure reaches that file too, and the stream can
// still be undeleted.
func TestErasureReachesDeletedStreams(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := StartNode(t, dir)
	users := CreateOn(t, n, catalog.StreamSpec{Name: "users"})
	Publish(t, n, users, Message{Subject: "users", Key: "alice", Value: strings.Repeat("x", 200_000) + Secret})
	part := ReplicaOn(t, n, users)
	if err := part.Raft.DeleteBelow(1); err != nil {
		t.Fatal(err)
	}
	Eventually(t, "retention recycles the file", func() bool { return len(filesWith(t, n.Disk.Data.Path("pool"), Secret)) > 0 })
	other := CreateOn(t, n, catalog.StreamSpec{Name: "other"})
	Publish(t, n, other, Message{Subject: "other", Key: "", Value: "stays"})
	Administer(t, n).Delete("other")
	StopNode(t, n)
	if len(filesWith(t, n.Disk.Data.Path(disk.PartitionDir(other.Partitions[0].Group)), Secret)) == 0 {
		t.Fatal("the other stream has not got the recycled file")
	}

	n = StartNode(t, dir)
	if begun, err := (n.Jobs).Erase(t.Context(), api.Erase{ID: "e", Stream: users.ID, Key: []byte("alice")}); len(begun) != 1 {
		t.Fatal(err)
	}
	Erased(t, users.ID, n)
	if found := filesWith(t, dir, Secret); len(found) > 0 {
		t.Errorf("the erasure is done, and the record is in %v", found)
	}
	if _, err := Operator(n).UndeleteStream(t.Context(), other.ID, false); err != nil {
		t.Fatal(err)
	}
	if got := FetchAll(t, n, other); !slices.Equal(got, []string{"stays"}) {
		t.Errorf("the other stream has %q", got)
	}
}
