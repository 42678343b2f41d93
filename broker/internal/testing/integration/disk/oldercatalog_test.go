package disk_test

import (
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/disk"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/replica"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// After a catalog was restored from a copy, nothing is deleted until an operator has confirmed the streams.
func TestOlderCatalogDeletesNothing(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	var looks atomic.Int64
	start := func(grace time.Duration) *node.Node {
		return StartNode(t, dir, func(c *env.Config) {
			c.KeepInterval, c.DeleteGrace, c.SegmentBytes = time.Millisecond, grace, 64<<10
			c.Clock = func() time.Time { looks.Add(1); return time.Now() }
		})
	}
	n := start(time.Hour)
	p := Connect(t, n)
	undeleted, roomier := p.Create(wire.CreateStream{Name: "undeleted"}), p.Create(wire.CreateStream{Name: "roomier", Retention: wire.Retention{MaxRecords: 1}})
	if _, err := n.Catalog.DeleteStream(t.Context(), "undeleted"); err != nil {
		t.Fatal(err)
	}
	StopNode(t, n)
	catalogDir, copied := filepath.Join(dir, "catalog"), filepath.Join(t.TempDir(), "catalog")
	if err := os.CopyFS(copied, os.DirFS(catalogDir)); err != nil {
		t.Fatal(err)
	}

	n = start(time.Hour)
	if _, err := n.Catalog.UndeleteStream(t.Context(), undeleted.ID); err != nil {
		t.Fatal(err)
	}
	if _, err := n.Catalog.UpdateStream(t.Context(), "roomier", catalog.StreamUpdate{Retention: &wire.Retention{}}); err != nil {
		t.Fatal(err)
	}
	Eventually(t, "the stream has room", func() bool {
		return n.Replicas.Partitions.All()[replica.Key{Stream: roomier.ID, Number: 0}].Stream().Retention == wire.Retention{}
	})
	sealSome := func() {
		p := Connect(t, n)
		for range 20 {
			p.Fill(roomier, 0, []Message{{Subject: "roomier", Key: "", Value: strings.Repeat("x", 10<<10)}})
		}
	}
	sealSome()
	StopNode(t, n)
	if err := os.RemoveAll(catalogDir); err != nil {
		t.Fatal(err)
	}
	if err := os.CopyFS(catalogDir, os.DirFS(copied)); err != nil {
		t.Fatal(err)
	}

	for range 2 { // the second start knows it from the file that the first has made
		n = start(time.Millisecond)
		roomy := n.Replicas.Partitions.All()[replica.Key{Stream: roomier.ID, Number: 0}].Raft
		if note := n.Disk.NoteOlderCatalog(); !strings.Contains(note, disk.OlderMark) {
			t.Fatalf("health says %q", note)
		}
		sealSome()
		seen := looks.Load()
		Eventually(t, "the keeper has looked a few times", func() bool { return looks.Load() > seen+50 })
		if st := n.Catalog.State().Streams[undeleted.ID]; st == nil || st.Deleted == 0 {
			t.Fatalf("the deleted stream is %+v", st)
		}
		if start := roomy.LogStart(); start != 0 {
			t.Fatalf("the log starts at %d", start)
		}
		StopNode(t, n)
	}

	n = start(time.Millisecond)
	if err := os.Remove(filepath.Join(dir, disk.OlderMark)); err != nil {
		t.Fatal(err)
	}
	roomy := n.Replicas.Partitions.All()[replica.Key{Stream: roomier.ID, Number: 0}].Raft
	Eventually(t, "what is too much goes", func() bool { return roomy.LogStart() > 0 && n.Catalog.State().Streams[undeleted.ID] == nil })
	if note := n.Disk.NoteOlderCatalog(); note != "" {
		t.Errorf("health says %q", note)
	}
}
