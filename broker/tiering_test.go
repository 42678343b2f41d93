package broker

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/admin"
	"github.com/tidewire/tidewire/broker/tier"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/objects"
	"github.com/tidewire/tidewire/objects/s3test"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// tiers gives nodes an object store, and has them look often for records to move.
func tiers(store string) func(*Config) {
	return func(c *Config) {
		c.TieringStore, c.KeepInterval, c.SegmentBytes = store, 10*time.Millisecond, 64<<10
	}
}

// tieredStream creates a stream whose sealed segments move.
func tieredStream(t *testing.T, n *Node) *cluster.Stream {
	t.Helper()
	return createOn(t, n, cluster.StreamSpec{Name: "orders", Tiering: &cluster.Tiering{Bytes: 1}})
}

// publishMany publishes records from number first on, and returns what comes after the last.
func publishMany(t *testing.T, leader *Node, first, count int) int {
	t.Helper()
	c, err := client.Connect(t.Context(), leader.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	for i := range count {
		if err := c.PublishAsync(t.Context(), client.Message{Subject: "orders.new", Value: []byte(tieredValue(first + i))}, nil); err != nil {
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

func tieredValue(i int) string { return fmt.Sprintf("%d %s", i, strings.Repeat("x", 200)) }

func tierOf(t *testing.T, n *Node, st *cluster.Stream) *partition {
	t.Helper()
	return replicaOn(t, n, st)
}

// awaitMoved waits until the old records of a stream are only in the store.
func awaitMoved(t *testing.T, nodes []*Node, st *cluster.Stream) {
	t.Helper()
	for _, n := range nodes {
		p := tierOf(t, n, st)
		eventually(t, "the sealed segments are in the store, and the node has given them up", func() bool {
			start := p.raft.Log().Bounds().Start // the files go when a snapshot covers them
			return len(p.tier.State().Chunks) > 0 && start == p.tier.State().End && (!p.raft.IsLeader() || p.raft.Log().RetentionPoint(1, 0, 0) <= start)
		})
	}
}

// checkAll reads a partition by offset and by subscription, and compares all records.
func checkAll(t *testing.T, n *Node, st *cluster.Stream, count int) {
	t.Helper()
	got := fetchAll(t, n, st)
	for i := range count {
		if i >= len(got) || got[i] != tieredValue(i) {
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
		if err != nil || rec.Offset != uint64(next) || string(rec.Value) != tieredValue(next) {
			t.Fatalf("record %d: %v, offset %d", next, err, rec.Offset)
		}
		if next++; next == count {
			break
		}
	}
}

// Old records move to the store and can be read there, from each node, after a restart and by a new replica.
func TestTiering(t *testing.T) {
	t.Parallel()
	stores := map[string]string{"directory": filepath.Join(t.TempDir(), "store"), "s3": s3test.New(t).URL}
	if address := os.Getenv("OBJECTS_TEST_URL"); address != "" { // deploy/objects/test.sh uses a real server
		stores = map[string]string{"url": address}
	}
	for kind, store := range stores {
		t.Run(kind, func(t *testing.T) {
			nodes := startCluster(t, 3, tiers(store))
			st := tieredStream(t, nodes[0])
			count := publishMany(t, leaderOf(t, nodes, st), 0, 3000)
			awaitMoved(t, nodes, st)
			for _, n := range nodes {
				checkAll(t, n, st, count)
			}
			leader := leaderOf(t, nodes, st)
			leader.abort()
			nodes = slices.DeleteFunc(nodes, func(n *Node) bool { return n == leader })
			count = publishMany(t, leaderOf(t, nodes, st), count, 1000)
			awaitMoved(t, nodes, st)
			checkAll(t, nodes[0], st, count)
			again := startNode(t, leader.config().DataDir, tiers(store), inCluster(nodes[0]))
			awaitMoved(t, []*Node{again}, st)
			checkAll(t, again, st, count)
		})
	}
}

// A node that is killed between two steps loses nothing, whichever node goes on.
func TestTieringStops(t *testing.T) {
	t.Parallel()
	store := filepath.Join(t.TempDir(), "store")
	dir := t.TempDir()
	still := func(c *Config) { c.KeepInterval = time.Hour }
	n := startNode(t, dir, tiers(store), still)
	st := tieredStream(t, n)
	count := publishMany(t, n, 0, 1500)
	for step := range 4 {
		p := tierOf(t, n, st)
		to, err := p.raft.Exceeds(raft.Retention{Bytes: 1})
		if err != nil || to <= p.raft.LocalStart() {
			t.Fatalf("step %d: nothing to move below %d: %v", step, to, err)
		}
		chunk, data, err := tier.Make(p.raft.Log(), p.raft.LocalStart(), to, time.Now())
		if err != nil {
			t.Fatal(err)
		}
		if step > 0 { // the object is there, and nobody knows of it
			if err := objects.PutBytes(t.Context(), n.tiering.store, p.tier.Object(&chunk), data); err != nil {
				t.Fatal(err)
			}
		}
		if step > 1 { // it is committed, and the replicas still have their copies
			if err := p.raft.Control(tier.Add(chunk)); err != nil {
				t.Fatal(err)
			}
		}
		n.abort()
		n = startNode(t, dir, tiers(store), still)
		checkAll(t, n, st, count)
		n.abort()
		n = startNode(t, dir, tiers(store)) // it goes on where the other one ended
		awaitMoved(t, []*Node{n}, st)
		checkAll(t, n, st, count)
		n.abort()
		n = startNode(t, dir, tiers(store), still)
		count = publishMany(t, n, count, 1500)
	}
}

// While the store fails, nothing leaves the nodes, publishing goes on, and readers of moved records learn why they have to wait.
func TestTieringStoreFails(t *testing.T) {
	t.Parallel()
	server := s3test.New(t)
	n := startNode(t, t.TempDir(), tiers(server.URL))
	st := tieredStream(t, n)
	count := publishMany(t, n, 0, 1500)
	awaitMoved(t, []*Node{n}, st)
	p := tierOf(t, n, st)

	server.SetFault(func(w http.ResponseWriter, _ *http.Request) bool { return s3test.Answer(w, 403, "AccessDenied") })
	count = publishMany(t, n, count, 1500)
	eventually(t, "the node says what is wrong", func() bool { return strings.Contains(n.noteTiering(), "denies access") })
	start, failures := p.raft.LocalStart(), n.tiering.failures.Load()
	count = publishMany(t, n, count, 500)
	eventually(t, "the node has tried again", func() bool { return n.tiering.failures.Load() > failures+2 })
	if now := p.raft.LocalStart(); now != start {
		t.Fatalf("the node has dropped records below %d, and the store does not have them", now)
	}
	c := connect(t, n)
	c.send((&wire.Fetch{Stream: st.ID, Start: wire.Start{From: wire.FromFirst}, MaxBytes: 1 << 20}).AppendTo(nil, c.next()))
	if e := c.recvError(wire.CodeOverloaded); e.Bits&wire.ErrorRetriable == 0 || !strings.Contains(e.Message, "denies access") {
		t.Fatalf("%+v", e)
	}
	if last := n.tiering.unread.Load(); last == nil || !strings.Contains(n.tiering.whyUnread(last.at), "denies access") ||
		n.tiering.whyUnread(last.at.Add(failedReadLasts)) != "" {
		t.Fatalf("the node remembers this of the failed read: %+v", last)
	}
	c.send((&wire.Fetch{Stream: st.ID, Start: wire.Start{From: wire.FromOffset, Value: uint64(start)}, MaxBytes: 1 << 20}).AppendTo(nil, c.next()))
	if _, got := records(t, c.recv(wire.OpRecords)); len(got) == 0 {
		t.Fatal("records on the disk cannot be read")
	}

	var puts atomic.Int32
	server.SetFault(func(w http.ResponseWriter, r *http.Request) bool { // every second object arrives half
		if r.Method == http.MethodPut && puts.Add(1)%2 == 1 {
			_, _ = r.Body.Read(make([]byte, 1000))
			panic(http.ErrAbortHandler)
		}
		return false
	})
	awaitMoved(t, []*Node{n}, st)
	checkAll(t, n, st, count)
	eventually(t, "the problem is over", func() bool { return n.noteTiering() == "" })
}

// A damaged object is never served, and the reader learns which one it is.
func TestTieringDamage(t *testing.T) {
	store := filepath.Join(t.TempDir(), "store")
	dir := t.TempDir()
	n := startNode(t, dir, tiers(store))
	st := tieredStream(t, n)
	count := publishMany(t, n, 0, 1500)
	awaitMoved(t, []*Node{n}, st)
	p := tierOf(t, n, st)
	name := p.tier.Object(&p.tier.State().Chunks[0])
	good, err := objects.ReadAll(t.Context(), n.tiering.store, name, 1<<30)
	if err != nil {
		t.Fatal(err)
	}
	bad := slices.Clone(good)
	bad[len(bad)/3] ^= 4
	if err := objects.PutBytes(t.Context(), n.tiering.store, name, bad); err != nil {
		t.Fatal(err)
	}
	n.abort() // it has the good one in memory
	n = startNode(t, dir, tiers(store))
	c := connect(t, n)
	c.send((&wire.Fetch{Stream: st.ID, Start: wire.Start{From: wire.FromFirst}, MaxBytes: 1 << 20}).AppendTo(nil, c.next()))
	if e := c.recvError(wire.CodeDataLoss); !strings.Contains(e.Message, name) {
		t.Fatalf("%+v", e)
	}
	if err := objects.PutBytes(t.Context(), n.tiering.store, name, good); err != nil {
		t.Fatal(err)
	}
	checkAll(t, n, st, count)
}

// Retention counts moved records, deletes the oldest first, and removes their objects. The purge of a stream removes all.
func TestTieringRetention(t *testing.T) {
	store := filepath.Join(t.TempDir(), "store")
	n := startNode(t, t.TempDir(), tiers(store), func(c *Config) { c.DeleteGrace = time.Millisecond })
	st := tieredStream(t, n)
	publishMany(t, n, 0, 3000)
	awaitMoved(t, []*Node{n}, st)
	p := tierOf(t, n, st)
	publishMany(t, n, 3000, 1500)
	eventually(t, "there are several chunks", func() bool { return len(p.tier.State().Chunks) > 1 })
	if _, err := n.updateStream(t.Context(), st.Name, cluster.StreamUpdate{Retention: &wire.Retention{MaxRecords: 1000}}); err != nil {
		t.Fatal(err)
	}
	objectCount := func() (count int) {
		for _, err := range n.tiering.store.List(t.Context(), "", "") {
			if err != nil {
				t.Fatal(err)
			}
			count++
		}
		return count
	}
	eventually(t, "the oldest records are gone, also from the store", func() bool {
		s := p.tier.State()
		return p.raft.LogStart() > 1000 && len(s.Deleted) == 0 && objectCount() == len(s.Chunks)
	})
	if left := 4500 - p.raft.LogStart(); left < 1000 {
		t.Fatalf("%d records are left, want at least 1000", left)
	}
	c := connect(t, n)
	c.send((&wire.Fetch{Stream: st.ID, Start: wire.Start{From: wire.FromOffset, Value: 3}, MaxBytes: 1 << 20}).AppendTo(nil, c.next()))
	if e := c.recvError(wire.CodeOffsetRange); e.Value != uint64(p.raft.LogStart()) {
		t.Fatalf("%+v, want the log start %d", e, p.raft.LogStart())
	}
	if _, err := n.catalog.PurgeStream(t.Context(), st.ID, cluster.WithForce()); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the purge has removed the objects", func() bool { return objectCount() == 0 && n.catalog.State().Purged[st.ID] == nil })
}

// What does not work with moved records is refused in clear words.
func TestTieringRefuses(t *testing.T) {
	n := startNode(t, t.TempDir(), tiers(filepath.Join(t.TempDir(), "store")))
	st := tieredStream(t, n)
	for what, update := range map[string]cluster.StreamSpec{
		"keep latest": {Name: "users", KeepLatest: 1, Tiering: &cluster.Tiering{Bytes: 1}},
	} {
		if _, err := n.createStream(t.Context(), update); !errors.Is(err, cluster.ErrUnsupported) {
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
	if _, err := (&adminErasures{n}).Erase(t.Context(), admin.Erase{ID: "e", Stream: st.ID, Subject: "orders.new"}); err == nil || !strings.Contains(err.Error(), "object store") {
		t.Errorf("an erasure: %v", err)
	}
	other := startNode(t, t.TempDir())
	if err := other.mayTier("orders", &cluster.Tiering{Bytes: 1}); err == nil || !strings.Contains(err.Error(), "tiering.store") {
		t.Errorf("a node without a store: %v", err)
	}
}

// Consumers, queues and readers that begin at a time get moved records too.
func TestTieringConsumers(t *testing.T) {
	n := startNode(t, t.TempDir(), tiers(filepath.Join(t.TempDir(), "store")))
	st := tieredStream(t, n)
	count := publishMany(t, n, 0, 1500)
	awaitMoved(t, []*Node{n}, st)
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
		if err != nil || string(task.Value) != tieredValue(int(task.Offset)) || seen[task.Offset] {
			t.Fatalf("offset %d after %d records: %v", task.Offset, len(seen), err)
		}
		seen[task.Offset] = true
		task.Ack()
		if len(seen) == count {
			break
		}
	}
	p := connect(t, n)
	p.send((&wire.Fetch{Stream: st.ID, Start: wire.Start{From: wire.FromTime, Value: uint64(st.Created)}, MaxBytes: 1 << 20}).AppendTo(nil, p.next()))
	if _, got := records(t, p.recv(wire.OpRecords)); got[0].offset != 0 {
		t.Fatalf("the first record since the stream was created has offset %d", got[0].offset)
	}
}

// A replica that was away while records moved, and one that is new, have all records: the old ones from the store.
func TestTieringReplicas(t *testing.T) {
	t.Parallel()
	store := filepath.Join(t.TempDir(), "store")
	nodes := startCluster(t, 4, tiers(store))
	st := createOn(t, nodes[0], cluster.StreamSpec{Name: "orders", Replicas: 3, Tiering: &cluster.Tiering{Bytes: 1}})
	count := publishMany(t, leaderOf(t, nodes, st), 0, 500)
	leader := leaderOf(t, nodes, st)
	var away *Node
	for _, n := range nodes {
		if n != leader && n != nodes[0] && n.holds(&n.catalog.State().Streams[st.ID].Partitions[0]) {
			away = n
		}
	}
	away.abort()
	count = publishMany(t, leader, count, 3000)
	awaitMoved(t, []*Node{leader}, st)
	again := startNode(t, away.config().DataDir, tiers(store), inCluster(nodes[0]))
	checkAll(t, again, st, count) // at once
	awaitMoved(t, []*Node{again}, st)

	for i, n := range nodes {
		if n == away {
			nodes[i] = again
		}
	}
	at := leader.catalog.State().Streams[st.ID].Partitions[0]
	var target []uint64
	var fresh *Node
	for _, n := range nodes {
		if !slices.Contains(at.Nodes, n.identity.Node) {
			fresh = n
			target = append(target, n.identity.Node)
		}
	}
	target = append(target, at.Nodes[:2]...)
	move(t, leader, st, target...)
	slices.Sort(target)
	awaitPlace(t, nodes, st, target...)
	if b := tierOf(t, fresh, st).raft.Log().Bounds(); b.Start == 0 {
		t.Fatalf("the new replica has copied records that are in the store: %+v", b)
	}
	checkAll(t, fresh, st, count)
}

// Each node has a directory of its own, as when a shared file system is not mounted. No record leaves the disks.
func TestTieringStoreNotShared(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 3, func(c *Config) { tiers(filepath.Join(t.TempDir(), "store"))(c) })
	st := tieredStream(t, nodes[0])
	count := publishMany(t, leaderOf(t, nodes, st), 0, 1000)
	eventually(t, "the leader says what is wrong", func() bool {
		return strings.Contains(leaderOf(t, nodes, st).noteTiering(), "all nodes share the store")
	})
	for _, n := range nodes {
		if p := tierOf(t, n, st); p.raft.LocalStart() != 0 || p.tier.State().Count != 0 {
			t.Errorf("the log of node %d begins at %d", n.identity.Node, p.raft.LocalStart())
		}
		checkAll(t, n, st, count)
	}
}

// A replica is away while records move, and comes back without the store. It keeps its copy until it sees the objects.
func TestReplicaKeepsCopyUntilItSeesObject(t *testing.T) {
	t.Parallel()
	for name, missed := range map[string]int{"it gets entries": 0, "it gets a snapshot": 2000} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			shared, own := filepath.Join(t.TempDir(), "store"), filepath.Join(t.TempDir(), "store")
			nodes := startCluster(t, 3, tiers(shared))
			st := createOn(t, nodes[0], cluster.StreamSpec{Name: "orders"})
			leader := leaderOf(t, nodes, st)
			count := publishMany(t, leader, 0, 1000)
			away := nodes[(slices.Index(nodes, leader)+1)%3]
			checkAll(t, away, st, count)
			eventually(t, "the replica has all records", func() bool { return int(tierOf(t, away, st).raft.HighWatermark()) == count })
			stopNode(t, away)
			count = publishMany(t, leader, count, missed)
			eventually(t, "the stream has tiering", func() bool {
				_, err := leader.catalog.UpdateStream(t.Context(), "orders", cluster.StreamUpdate{Tiering: &cluster.Tiering{Bytes: 1}})
				return err == nil
			})
			awaitMoved(t, []*Node{leader}, st)

			back := startNode(t, away.config().DataDir, tiers(own), inCluster(leader))
			eventually(t, "the node says what is wrong", func() bool { return strings.Contains(back.noteTiering(), "all nodes share the store") })
			if b := back.partitions.all()[partKey{st.ID, 0}].raft.Log().Bounds(); b.Start != 0 {
				t.Fatalf("the replica has dropped the records below %d, and does not see them in the store", b.Start)
			}
			if err := errors.Join(os.RemoveAll(own), os.Symlink(shared, own)); err != nil { // the file system is mounted
				t.Fatal(err)
			}
			awaitMoved(t, []*Node{back}, st)
			checkAll(t, back, st, count)
			eventually(t, "the problem is over", func() bool { return back.noteTiering() == "" })
		})
	}
}
