//go:build sim || faults

package upkeep_test

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/broker/internal/replica/tier"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/backup/objects"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/testing/s3test"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// Old records move to the store and can be read there, from each node, after a restart and by a new replica.
func TestTiering(t *testing.T) {
	t.Parallel()
	stores := map[string]string{"directory": filepath.Join(t.TempDir(), "store"), "s3": s3test.New(t).URL}
	if address := os.Getenv("OBJECTS_TEST_URL"); address != "" { // deploy/objects/test.sh uses a real server
		stores = map[string]string{"url": address}
	}
	for kind, store := range stores {
		t.Run(kind, func(t *testing.T) {
			nodes := StartCluster(t, 3, Tiers(store))
			st := TieredStream(t, nodes[0])
			count := PublishMany(t, LeaderOf(t, nodes, st), 0, 3000)
			AwaitMoved(t, nodes, st)
			for _, n := range nodes {
				CheckAll(t, n, st, count)
			}
			leader := LeaderOf(t, nodes, st)
			leader.Abort()
			nodes = slices.DeleteFunc(nodes, func(n *node.Node) bool { return n == leader })
			count = PublishMany(t, LeaderOf(t, nodes, st), count, 1000)
			AwaitMoved(t, nodes, st)
			CheckAll(t, nodes[0], st, count)
			again := StartNode(t, leader.Config().DataDir, Tiers(store), InCluster(nodes[0]))
			AwaitMoved(t, []*node.Node{again}, st)
			CheckAll(t, again, st, count)
		})
	}
}

// A node that is killed between two steps loses nothing, whichever node goes on.
func TestTieringStops(t *testing.T) {
	t.Parallel()
	store := filepath.Join(t.TempDir(), "store")
	dir := t.TempDir()
	still := func(c *env.Config) { c.KeepInterval = time.Hour }
	n := StartNode(t, dir, Tiers(store), still)
	st := TieredStream(t, n)
	count := PublishMany(t, n, 0, 1500)
	for step := range 4 {
		p := TierOf(t, n, st)
		to, err := p.Raft.Exceeds(raft.Retention{Bytes: 1})
		if err != nil || to <= p.Raft.LocalStart() {
			t.Fatalf("step %d: nothing to move below %d: %v", step, to, err)
		}
		chunk, data, err := tier.Make(p.Raft.Log(), p.Raft.LocalStart(), to, time.Now(), p.MayLeaveOut)
		if err != nil {
			t.Fatal(err)
		}
		if step > 0 { // the object is there, and nobody knows of it
			if err := objects.PutBytes(t.Context(), n.Replicas.Tiering.Store, p.Tier.Object(&chunk), data); err != nil {
				t.Fatal(err)
			}
		}
		if step > 1 { // it is committed, and the replicas still have their copies
			if err := p.Raft.Control(tier.Add(chunk)); err != nil {
				t.Fatal(err)
			}
		}
		n.Abort()
		n = StartNode(t, dir, Tiers(store), still)
		CheckAll(t, n, st, count)
		n.Abort()
		n = StartNode(t, dir, Tiers(store)) // it goes on where the other one ended
		AwaitMoved(t, []*node.Node{n}, st)
		CheckAll(t, n, st, count)
		n.Abort()
		n = StartNode(t, dir, Tiers(store), still)
		count = PublishMany(t, n, count, 1500)
	}
}

// An object in the bare mount point of the store would be hidden once the volume is back.
func TestTieringWithoutMount(t *testing.T) {
	t.Parallel()
	store, dir := filepath.Join(t.TempDir(), "store"), t.TempDir()
	n := StartNode(t, dir, Tiers(store))
	st := TieredStream(t, n)
	count := PublishMany(t, n, 0, 1500)
	AwaitMoved(t, []*node.Node{n}, st)
	StopNode(t, n)
	if err := errors.Join(os.Rename(store, store+".volume"), os.Mkdir(store, 0o700)); err != nil {
		t.Fatal(err)
	}
	n = StartNode(t, dir, Tiers(store))
	count = PublishMany(t, n, count, 1500)
	Eventually(t, "the node reports it", func() bool { return strings.Contains(n.Replicas.Tiering.WhyUnmoved(), "is mounted") })
	StopNode(t, n)
	if err := errors.Join(os.RemoveAll(store), os.Rename(store+".volume", store)); err != nil {
		t.Fatal(err)
	}
	n = StartNode(t, dir, Tiers(store))
	AwaitMoved(t, []*node.Node{n}, st)
	CheckAll(t, n, st, count)

	// The volume is lost for good.
	if err := errors.Join(os.Rename(store, store+".lost"), os.Mkdir(store, 0o700)); err != nil {
		t.Fatal(err)
	}
	PublishMany(t, n, count, 1500)
	var file string
	Eventually(t, "the node names a file", func() (ok bool) {
		_, file, ok = strings.Cut(n.Replicas.Tiering.WhyUnmoved(), "create the empty file ")
		return ok
	})
	if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	AwaitMoved(t, []*node.Node{n}, st)
}

// A damaged object is never served, and the reader learns which one it is.
func TestTieringDamage(t *testing.T) {
	store := filepath.Join(t.TempDir(), "store")
	dir := t.TempDir()
	n := StartNode(t, dir, Tiers(store))
	st := TieredStream(t, n)
	count := PublishMany(t, n, 0, 1500)
	AwaitMoved(t, []*node.Node{n}, st)
	p := TierOf(t, n, st)
	name := p.Tier.Object(&p.Tier.State().Chunks[0])
	good, err := objects.ReadAll(t.Context(), n.Replicas.Tiering.Store, name, 1<<30)
	if err != nil {
		t.Fatal(err)
	}
	bad := slices.Clone(good)
	bad[len(bad)/3] ^= 4
	if err := objects.PutBytes(t.Context(), n.Replicas.Tiering.Store, name, bad); err != nil {
		t.Fatal(err)
	}
	n.Abort() // it has the good one in memory
	n = StartNode(t, dir, Tiers(store))
	c := Connect(t, n)
	c.Send((&wire.Fetch{Stream: st.ID, Start: wire.Start{From: wire.FromFirst}, MaxBytes: 1 << 20}).AppendTo(nil, c.Next()))
	if e := c.RecvError(wire.CodeDataLoss); !strings.Contains(e.Message, name) {
		t.Fatalf("%+v", e)
	}
	if err := objects.PutBytes(t.Context(), n.Replicas.Tiering.Store, name, good); err != nil {
		t.Fatal(err)
	}
	CheckAll(t, n, st, count)
}

// Retention counts moved records, deletes the oldest first, and removes their objects. The purge of a stream removes all.
func TestTieringRetention(t *testing.T) {
	store := filepath.Join(t.TempDir(), "store")
	n := StartNode(t, t.TempDir(), Tiers(store), func(c *env.Config) { c.DeleteGrace = time.Millisecond })
	st := TieredStream(t, n)
	PublishMany(t, n, 0, 3000)
	AwaitMoved(t, []*node.Node{n}, st)
	p := TierOf(t, n, st)
	PublishMany(t, n, 3000, 1500)
	Eventually(t, "there are several chunks", func() bool { return len(p.Tier.State().Chunks) > 1 })
	if _, err := Operator(n).UpdateStream(t.Context(), st.Name, catalog.StreamUpdate{Retention: &wire.Retention{MaxRecords: 1000}}, false); err != nil {
		t.Fatal(err)
	}
	objectCount := func() (count int) {
		for _, err := range n.Replicas.Tiering.Store.List(t.Context(), "", "") {
			if err != nil {
				t.Fatal(err)
			}
			count++
		}
		return count
	}
	Eventually(t, "the oldest records are gone, also from the store", func() bool {
		s := p.Tier.State()
		return p.Raft.LogStart() > 1000 && len(s.Deleted) == 0 && objectCount() == len(s.Chunks)
	})
	if left := 4500 - p.Raft.LogStart(); left < 1000 {
		t.Fatalf("%d records are left, want at least 1000", left)
	}
	c := Connect(t, n)
	c.Send((&wire.Fetch{Stream: st.ID, Start: wire.Start{From: wire.FromOffset, Value: 3}, MaxBytes: 1 << 20}).AppendTo(nil, c.Next()))
	if e := c.RecvError(wire.CodeOffsetRange); e.Value != uint64(p.Raft.LogStart()) {
		t.Fatalf("%+v, want the log start %d", e, p.Raft.LogStart())
	}
	if _, err := n.Catalog.PurgeStream(t.Context(), st.ID, catalog.WithForce()); err != nil {
		t.Fatal(err)
	}
	Eventually(t, "the purge has removed the objects", func() bool { return objectCount() == 0 && n.Catalog.State().Purged[st.ID] == nil })
}

// What does not work with moved records is refused in clear words.
func TestTieringRefuses(t *testing.T) {
	n := StartNode(t, t.TempDir(), Tiers(filepath.Join(t.TempDir(), "store")))
	st := TieredStream(t, n)
	for what, update := range map[string]catalog.StreamSpec{
		"keep latest": {Name: "users", KeepLatest: 1, Tiering: &catalog.Tiering{Bytes: 1}},
	} {
		if _, err := Operator(n).CreateStream(t.Context(), update, false); !errors.Is(err, catalog.ErrUnsupported) {
			t.Errorf("%s: %v", what, err)
		}
	}
	c, err := client.Connect(t.Context(), n.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := c.Publish(t.Context(), client.Message{Subject: "orders.new", Value: []byte("x"), TTL: time.Hour}); !errors.Is(err, client.ErrUnsupported) {
		t.Errorf("a record that expires: %v", err)
	}
	if _, err := c.Publish(t.Context(), client.Message{Subject: "orders.new", Value: []byte("x")}); err != nil {
		t.Error(err)
	}
	if _, err := (n.Jobs).Erase(t.Context(), api.Erase{ID: "e", Stream: st.ID, Subject: "orders.new"}); err == nil || !strings.Contains(err.Error(), "object storage") {
		t.Errorf("an erasure: %v", err)
	}
	other := StartNode(t, t.TempDir())
	if err := other.Replicas.MayTier("orders", &catalog.Tiering{Bytes: 1}); err == nil || !strings.Contains(err.Error(), "tiering.store") {
		t.Errorf("a node without a store: %v", err)
	}
}

// Consumers, queues and readers that begin at a time get moved records too.
func TestTieringConsumers(t *testing.T) {
	n := StartNode(t, t.TempDir(), Tiers(filepath.Join(t.TempDir(), "store")))
	st := TieredStream(t, n)
	count := PublishMany(t, n, 0, 1500)
	AwaitMoved(t, []*node.Node{n}, st)
	c, err := client.Connect(t.Context(), n.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	queue, err := c.Queue(t.Context(), "workers", "orders.>")
	if err != nil {
		t.Fatal(err)
	}
	defer queue.Close()
	seen := make(map[uint64]bool)
	for task, err := range queue.All(t.Context()) {
		if err != nil || string(task.Value) != TieredValue(int(task.Offset)) || seen[task.Offset] {
			t.Fatalf("offset %d after %d records: %v", task.Offset, len(seen), err)
		}
		seen[task.Offset] = true
		task.Ack()
		if len(seen) == count {
			break
		}
	}
	p := Connect(t, n)
	p.Send((&wire.Fetch{Stream: st.ID, Start: wire.Start{From: wire.FromTime, Value: uint64(st.Created)}, MaxBytes: 1 << 20}).AppendTo(nil, p.Next()))
	if _, got := Records(t, p.Recv(wire.OpRecords)); got[0].Offset != 0 {
		t.Fatalf("the first record since the stream was created has offset %d", got[0].Offset)
	}
}

// A replica that was away while records moved, and one that is new, have all records: the old ones from the store.
func TestTieringReplicas(t *testing.T) {
	t.Parallel()
	store := filepath.Join(t.TempDir(), "store")
	nodes := StartCluster(t, 4, Tiers(store))
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "orders", Replicas: 3, Tiering: &catalog.Tiering{Bytes: 1}})
	count := PublishMany(t, LeaderOf(t, nodes, st), 0, 500)
	leader := LeaderOf(t, nodes, st)
	var away *node.Node
	for _, n := range nodes {
		if n != leader && n != nodes[0] && n.Replicas.Holds(&n.Catalog.State().Streams[st.ID].Partitions[0]) {
			away = n
		}
	}
	away.Abort()
	count = PublishMany(t, leader, count, 3000)
	AwaitMoved(t, []*node.Node{leader}, st)
	again := StartNode(t, away.Config().DataDir, Tiers(store), InCluster(nodes[0]))
	CheckAll(t, again, st, count) // at once
	AwaitMoved(t, []*node.Node{again}, st)

	for i, n := range nodes {
		if n == away {
			nodes[i] = again
		}
	}
	at := leader.Catalog.State().Streams[st.ID].Partitions[0]
	var target []uint64
	var fresh *node.Node
	for _, n := range nodes {
		if !slices.Contains(at.Nodes, n.Identity.Node) {
			fresh = n
			target = append(target, n.Identity.Node)
		}
	}
	target = append(target, at.Nodes[:2]...)
	Move(t, leader, st, target...)
	slices.Sort(target)
	AwaitPlace(t, nodes, st, target...)
	if b := TierOf(t, fresh, st).Raft.Log().Bounds(); b.Start == 0 {
		t.Fatalf("the new replica has copied records that are in the store: %+v", b)
	}
	CheckAll(t, fresh, st, count)
}

// Each node has a directory of its own, as when a shared file system is not mounted. No record leaves the disks.
func TestTieringStoreNotShared(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3, func(c *env.Config) { Tiers(filepath.Join(t.TempDir(), "store"))(c) })
	st := TieredStream(t, nodes[0])
	count := PublishMany(t, LeaderOf(t, nodes, st), 0, 1000)
	Eventually(t, "the leader says what is wrong", func() bool {
		return strings.Contains(LeaderOf(t, nodes, st).Replicas.Tiering.WhyUnmoved(), "all nodes share the object storage")
	})
	for _, n := range nodes {
		if p := TierOf(t, n, st); p.Raft.LocalStart() != 0 || p.Tier.State().Count != 0 {
			t.Errorf("the log of node %d begins at %d", n.Identity.Node, p.Raft.LocalStart())
		}
		CheckAll(t, n, st, count)
	}
}

// A replica is away while records move, and comes back without the store. It keeps its copy until it sees the objects.
func TestReplicaKeepsCopyUntilItSeesObject(t *testing.T) {
	t.Parallel()
	for name, missed := range map[string]int{"it gets entries": 0, "it gets a snapshot": 2000} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			shared, own := filepath.Join(t.TempDir(), "store"), filepath.Join(t.TempDir(), "store")
			nodes := StartCluster(t, 3, Tiers(shared))
			st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "orders"})
			leader := LeaderOf(t, nodes, st)
			count := PublishMany(t, leader, 0, 1000)
			away := nodes[(slices.Index(nodes, leader)+1)%3]
			CheckAll(t, away, st, count)
			Eventually(t, "the replica has all records", func() bool { return int(TierOf(t, away, st).Raft.HighWatermark()) == count })
			StopNode(t, away)
			count = PublishMany(t, leader, count, missed)
			Eventually(t, "the stream has tiering", func() bool {
				_, err := leader.Catalog.UpdateStream(t.Context(), "orders", catalog.StreamUpdate{Tiering: &catalog.Tiering{Bytes: 1}})
				return err == nil
			})
			AwaitMoved(t, []*node.Node{leader}, st)

			back := StartNode(t, away.Config().DataDir, Tiers(own), InCluster(leader))
			Eventually(t, "the node says what is wrong", func() bool {
				return strings.Contains(back.Replicas.Tiering.WhyUnmoved(), "all nodes share the object storage")
			})
			if b := back.Replicas.Partitions.All()[replica.Key{Stream: st.ID, Number: 0}].Raft.Log().Bounds(); b.Start != 0 {
				t.Fatalf("the replica has dropped the records below %d, and does not see them in the store", b.Start)
			}
			if err := errors.Join(os.RemoveAll(own), os.Symlink(shared, own)); err != nil { // the file system is mounted
				t.Fatal(err)
			}
			AwaitMoved(t, []*node.Node{back}, st)
			CheckAll(t, back, st, count)
			Eventually(t, "the problem is over", func() bool { return back.Replicas.Tiering.WhyUnmoved() == "" })
		})
	}
}
