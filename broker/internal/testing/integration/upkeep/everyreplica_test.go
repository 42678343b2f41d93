//go:build sim

package upkeep_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// diaryCluster is three nodes that all have 500 records of the stream users.
type diaryCluster struct {
	Diary
	t         *testing.T
	st        *catalog.Stream
	leader    *node.Node
	followers []*node.Node
}

func startDiaryCluster(t *testing.T) *diaryCluster {
	nodes := StartCluster(t, 3, brisk)
	c := &diaryCluster{t: t, st: CreateOn(t, nodes[0], catalog.StreamSpec{Name: "users"})}
	c.leader = LeaderOf(t, nodes, c.st)
	c.followers = slices.DeleteFunc(nodes, func(n *node.Node) bool { return n == c.leader })
	c.publish()
	for _, n := range c.followers {
		Eventually(t, "the follower has all records", func() bool { return ReplicaOn(t, n, c.st).High() == 500 })
	}
	return c
}

// publish adds 500 records, in more entries than one append carries.
func (c *diaryCluster) publish() {
	p := Connect(c.t, c.leader)
	c.Publish(p, p.StreamOf("users"), 50)
}

func (c *diaryCluster) eraseAlice() {
	c.t.Helper()
	if begun, err := c.leader.Jobs.Erase(c.t.Context(), api.Erase{ID: "e", Stream: c.st.ID, Key: []byte("alice")}); len(begun) != 1 {
		c.t.Fatalf("%+v, %v", begun, err)
	}
}

func TestRetentionFreesAFullFollower(t *testing.T) {
	t.Parallel()
	c := startDiaryCluster(t)
	full := ReplicaOn(t, c.followers[0], c.st)
	FillDisk(t, c.followers[0])
	c.publish()
	before := full.Bytes()
	DeleteBelow(t, c.leader, c.st.ID, 450)
	Eventually(t, "the full follower frees a segment", func() bool { return full.Start() == 450 && full.Bytes() < before-50<<10 })
	if full.High() != 500 {
		t.Errorf("the full follower has taken records up to offset %d", full.High())
	}
}

// The follower erases what it has while it is full. Then it gets more records of that key, and erases those too.
func TestErasureReachesAFullFollower(t *testing.T) {
	t.Parallel()
	c := startDiaryCluster(t)
	full := c.followers[0]
	roomy := *full.Config()
	FillDisk(t, full)
	c.publish()
	c.eraseAlice()
	_, got := Connect(t, full).Fetch(wire.Fetch{Stream: c.st.ID, Start: wire.Start{From: wire.FromFirst}, MaxBytes: 1 << 20})
	if len(got) == 0 || slices.ContainsFunc(got, func(r Delivered) bool { return strings.Contains(r.Value, Secret) }) {
		t.Errorf("the full follower serves %d records: none, or erased ones", len(got))
	}
	if why := full.Replicas.ErasuresHere(ReplicaOn(t, full, c.st)).Why; why != "" {
		t.Errorf("the follower has room to catch up, and says that it is stuck: %s", why)
	}
	Eventually(t, "the full follower erases", func() bool { return len(filesWith(t, full.Disk.Data.Dir, Secret)) == 0 })
	if _, _, err := full.Reconfigure(roomy); err != nil {
		t.Fatal(err)
	}
	Erased(t, c.st.ID, append(c.followers, c.leader)...)
	if found := filesWith(t, full.Disk.Data.Dir, Secret); len(found) > 0 {
		t.Errorf("the erasure is done, and its records are in %v", found)
	}
	Eventually(t, "the follower serves readers again", func() bool { return !ReplicaOn(t, full, c.st).Raft.Group().CutOff() })
	if got := FetchAll(t, full, c.st); !slices.Equal(got, c.Stays) {
		t.Errorf("the follower has %d records, want %d", len(got), len(c.Stays))
	}
}

// The other replicas wait for this one, so it must not wait for itself.
func TestErasureBySubjectFreesAFullFollowerOfACompactedStream(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3, brisk)
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "users", KeepLatest: 1})
	leader := LeaderOf(t, nodes, st)
	full := nodes[(slices.Index(nodes, leader)+1)%3]
	Publish(t, leader, st, Message{Subject: "users", Key: "alice", Value: Secret})
	FetchAll(t, full, st)
	FillDisk(t, full)
	Publish(t, leader, st, Message{Subject: "users", Key: "bob", Value: "missed"})
	if begun, err := leader.Jobs.Erase(t.Context(), api.Erase{ID: "e", Stream: st.ID, Subject: "users"}); len(begun) != 1 {
		t.Fatalf("%+v, %v", begun, err)
	}
	Eventually(t, "the full follower erases", func() bool { return len(filesWith(t, full.Disk.Data.Dir, Secret)) == 0 })
	if high := ReplicaOn(t, full, st).High(); high != 1 {
		t.Errorf("the follower has caught up to offset %d before it erased", high)
	}
}

func TestErasureWithAFullMajority(t *testing.T) {
	t.Parallel()
	c := startDiaryCluster(t)
	for _, n := range c.followers {
		FillDisk(t, n)
	}
	c.eraseAlice()
	Erased(t, c.st.ID, c.leader)
	for _, n := range c.followers {
		if found := filesWith(t, n.Disk.Data.Dir, Secret); len(found) > 0 {
			t.Errorf("the erasure is done, and its records are in %v", found)
		}
	}
}

func TestErasureEndsInAnEmptyPartition(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "users"})
	keeper := LeaderOf(t, nodes, st).Jobs
	for _, e := range []api.Erase{{ID: "key", Stream: st.ID, Key: []byte("alice")}, {ID: "all", Stream: st.ID}} {
		if begun, err := keeper.Erase(t.Context(), e); len(begun) != 1 {
			t.Fatalf("%+v, %v", begun, err)
		}
	}
	Eventually(t, "the end of both erasures", func() bool {
		left, unknown := keeper.Erasures(t.Context(), st)
		return len(left)+len(unknown) == 0
	})
}

// A quiet partition never fills a segment, and always has a record that is not old yet.
func TestAgeLimitFreesTheSegmentOfAFollower(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "users", Retention: wire.Retention{MaxAge: time.Hour}})
	leader := LeaderOf(t, nodes, st)
	follower := nodes[(slices.Index(nodes, leader)+1)%3]
	Publish(t, leader, st, Message{Subject: "users", Value: strings.Repeat("x", 10_000)})
	FetchAll(t, follower, st)
	Eventually(t, "the follower seals its segment", func() bool {
		follower.Jobs.Retain(time.Now().Add(2*time.Hour), true)
		return ReplicaOn(t, follower, st).Raft.Log().Bounds().Seals == 1
	})
	Publish(t, leader, st, Message{Subject: "users", Value: "new"})
	DeleteBelow(t, leader, st.ID, 1)
	Eventually(t, "the follower frees the old record", func() bool { return ReplicaOn(t, follower, st).Bytes() < 10_000 })
}

func TestCompactionFreesAFullDisk(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), brisk)
	st := CreateOn(t, n, catalog.StreamSpec{Name: "flags", KeepLatest: 1})
	Publish(t, n, st, slices.Repeat([]Message{{Subject: "flags", Value: strings.Repeat("x", 20_000)}}, 50)...)
	FillDisk(t, n)
	if _, err := n.Catalog.UpdateStream(t.Context(), "flags", catalog.StreamUpdate{Retention: &wire.Retention{MaxBytes: 1}}); err != nil {
		t.Fatal(err)
	}
	p := ReplicaOn(t, n, st)
	Eventually(t, "only the newest record is left", func() bool {
		n.Jobs.CompactOnce(p)
		return p.Bytes() < 40_000
	})
}
