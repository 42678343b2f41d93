//go:build sim || faults

package replica_test

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/disk"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/replica"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// A stream is undeleted while a node is still closing it. The node serves it again.
func TestClusterUndeletesWhileClosing(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3, func(c *env.Config) { c.KeepInterval = time.Hour })
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "s"})
	other := nodes[1]
	before := ReplicaOn(t, other, st)
	unlock, err := other.Replicas.Partitions.Lock(t.Context(), st.ID)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := nodes[0].Catalog.DeleteStream(t.Context(), "s"); err != nil {
		t.Fatal(err)
	}
	Eventually(t, "it is deleted there", before.Gone.Load)
	if _, err := Operator(nodes[0]).UndeleteStream(t.Context(), st.ID, false); err != nil {
		t.Fatal(err)
	}
	Eventually(t, "it lives there", func() bool { return other.Catalog.State().Stream("s") != nil })
	Eventually(t, "the node waits to close the stream, and to start it", func() bool {
		return other.Replicas.Partitions.LockUsers(st.ID) >= 3 // with this test
	})
	unlock()
	Eventually(t, "it is served again", func() bool {
		p := other.Replicas.Partitions.All()[replica.Key{Stream: st.ID, Number: 0}]
		return p != nil && !p.Gone.Load()
	})
}

// A node is stopped while it purges a stream. It goes on with the purge when it starts again.
func TestPurgeGoesOnAfterAStop(t *testing.T) {
	g := NewGate("many")
	dir := t.TempDir()
	n := StartNode(t, dir, func(c *env.Config) { c.Logger = zap.New(g) })
	p := Connect(t, n)
	p.Create(wire.CreateStream{Name: "many", Partitions: 4})
	many := n.Catalog.State().Stream("many")
	left := func(n *node.Node) bool {
		return slices.ContainsFunc(many.Partitions, func(part catalog.Partition) bool { return n.Disk.Data.Exists(disk.PartitionDir(part.Group)) })
	}
	open := g.Shut()
	defer open()
	p.Send((&wire.DeleteStream{Name: "many"}).AppendTo(nil, p.Next()))
	p.Recv(wire.OpOK)
	<-g.Waiting // the partitions cannot be closed, so the purge has to wait
	if _, err := n.Catalog.PurgeStream(t.Context(), many.ID); err != nil {
		t.Fatal(err)
	}
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		StopNode(t, n)
	}()
	<-n.Ctx.Done()
	open()
	<-stopped
	if entries, err := os.ReadDir(filepath.Join(dir, "partitions")); err != nil || len(entries) == 0 {
		t.Fatalf("the node was not stopped before the purge: %v, %v", entries, err)
	}
	n = StartNode(t, dir)
	Eventually(t, "what was purged is removed", func() bool { return !left(n) && len(n.Catalog.State().Purged) == 0 })
}

// A stream of many partitions starts, and later is stopped and purged. Meanwhile other streams are created, and clients publish to them:
// the large stream cannot go on until that is done.
func TestLargeStreamDelaysNoOther(t *testing.T) {
	t.Parallel()
	const partitions = 4 * replica.StartParallel
	g := NewGate("many")
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.Logger = zap.New(g) })
	held := func() { // waits until as many of its partitions are under way as may be
		for range replica.StreamParallel {
			select {
			case <-g.Waiting:
			case <-time.After(Patience):
				t.Fatal("the large stream does not come to the gate")
			}
		}
	}
	neighbour := func(subject string) {
		t.Helper()
		p := Connect(t, n)
		st := p.StreamOf(subject)
		group := n.Catalog.State().Stream(subject).Partitions[0].Group
		corr, _ := p.Open(st, wire.Open{})
		p.Send(wire.AppendPublish(nil, corr, Batch(t, 0, Values(subject, 3, "v%d")...)))
		p.Acks(corr, 0, 3)
		p.Send((&wire.DeleteStream{Name: subject, Purge: true}).AppendTo(nil, p.Next()))
		p.Recv(wire.OpOK)
		Eventually(t, "the neighbour's purged stream is gone", func() bool { return !n.Disk.Data.Exists(disk.PartitionDir(group)) })
	}

	open := g.Shut()
	defer open()
	p := Connect(t, n)
	p.Send((&wire.CreateStream{Name: "many", Partitions: partitions}).AppendTo(nil, p.Next()))
	held()
	neighbour("first")
	if many := n.Catalog.State().Stream("many"); many == nil || n.Replicas.Serves(many) {
		t.Error("the large stream was not starting meanwhile")
	}
	open()
	p.Topology()
	many := n.Catalog.State().Stream("many")
	if !n.Replicas.Serves(many) {
		t.Error("the large stream does not serve, although the client was told so")
	}

	for len(g.Waiting) > 0 {
		<-g.Waiting
	}
	open = g.Shut()
	defer open()
	p.Send((&wire.DeleteStream{Name: "many", Purge: true}).AppendTo(nil, p.Next()))
	p.Recv(wire.OpOK)
	held()
	neighbour("second")
	if !n.Disk.Data.Exists(disk.PartitionDir(many.Partitions[partitions-1].Group)) {
		t.Error("the large stream was not stopping meanwhile")
	}
	open()
	Eventually(t, "every partition of the large stream is removed", func() bool {
		return !slices.ContainsFunc(many.Partitions, func(part catalog.Partition) bool { return n.Disk.Data.Exists(disk.PartitionDir(part.Group)) })
	})
	if locks := n.Replicas.Partitions.LockCount(); locks > 1 { // the last one may be released in a moment
		t.Errorf("%d locks of streams are left", locks)
	}
}

// Many partitions start at once. A node refuses partitions for which it has no memory, before they exist.
func TestManyPartitions(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := StartNode(t, dir)
	p := Connect(t, n)
	if st := p.Create(wire.CreateStream{Name: "wide", Partitions: 100}); len(st.Partitions) != 100 {
		t.Errorf("%d partitions", len(st.Partitions))
	}
	StopNode(t, n)
	n = StartNode(t, dir, func(c *env.Config) { c.MemoryLimit = 512 << 20 }) // room for 4,096
	p = Connect(t, n)
	p.Send((&wire.CreateStream{Name: "more", Partitions: 3997}).AppendTo(nil, p.Next()))
	if e := p.RecvError(wire.CodeLimit); e.Value != 4096 {
		t.Errorf("%+v", e)
	}
	p.Create(wire.CreateStream{Name: "one"})
}

// More replicas of a stream need room as new partitions do.
func TestMoreReplicasNeedRoom(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3, func(c *env.Config) { c.MemoryLimit = 64 << 20 }) // room for 512
	CreateOn(t, nodes[0], catalog.StreamSpec{Name: "wide", Partitions: 513, Replicas: 1})
	var err error
	Eventually(t, "all nodes answer", func() bool { // they are busy starting the partitions
		_, err = Operator(nodes[0]).UpdateStream(t.Context(), "wide", catalog.StreamUpdate{Replicas: new(uint8(3))}, false)
		return !errors.Is(err, catalog.ErrUnsafe)
	})
	if e, ok := errors.AsType[*wire.Error](err); !ok || e.Code != wire.CodeLimit || e.Value != 512 {
		t.Errorf("three replicas of 513 partitions: %v", err)
	}
}

func TestMissingPartitionIsRefused(t *testing.T) {
	dir := t.TempDir()
	n := StartNode(t, dir)
	p := Connect(t, n)
	p.Fill(p.StreamOf("a"), 0, Values("a", 3, "%d"))
	StopNode(t, n)
	gone, away := filepath.Join(dir, "partitions", "1"), filepath.Join(t.TempDir(), "1")
	if err := os.Rename(gone, away); err != nil {
		t.Fatal(err)
	}
	if err := Refused(t, env.Config{Address: "127.0.0.1:0", DataDir: dir}); !errors.Is(err, env.ErrDataDir) || !strings.Contains(err.Error(), `partitions/1 (stream "a", partition 0) is missing`) {
		t.Errorf("%v", err)
	}
	if _, err := os.Stat(gone); !errors.Is(err, os.ErrNotExist) {
		t.Error("the refused start made the directory")
	}
	if err := os.Rename(away, gone); err != nil {
		t.Fatal(err)
	}
	n = StartNode(t, dir)
	p = Connect(t, n)
	if got := p.Receive(p.Subscribe(wire.Subscribe{Filter: "a"}), 3); len(got) != 3 {
		t.Errorf("%+v", got)
	}
}
