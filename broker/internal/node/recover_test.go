//go:build sim

package node_test

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
)

func TestRecoverDropsACorruptEndOfTheCatalog(t *testing.T) {
	nodes := StartCluster(t, 3)
	var last *catalog.Stream
	for _, name := range []string{"before", "corrupt-one", "after"} {
		last = CreateOn(t, nodes[0], catalog.StreamSpec{Name: name, Replicas: 3})
	}
	crashed := t.TempDir()
	if err := os.CopyFS(crashed, os.DirFS(nodes[0].Disk.Data.Dir)); err != nil {
		t.Fatal(err)
	}
	for _, n := range nodes {
		StopNode(t, n)
	}
	segments, _ := filepath.Glob(filepath.Join(crashed, "catalog", "*.seg"))
	for _, name := range segments {
		b, err := os.ReadFile(name)
		if err == nil {
			err = os.WriteFile(name, bytes.ReplaceAll(b, []byte("corrupt-one"), []byte("Corrupt-one")), 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	var dropped uint64
	if err := node.Recover(t.Context(), crashed, func(r *node.Recovery) error { dropped = r.Dropped; return nil }); err != nil {
		t.Fatal(err)
	}
	n := StartNode(t, crashed, InCluster(nil))
	var names []string
	for _, st := range n.Catalog.State().Living() {
		names = append(names, st.Name)
	}
	if dropped < 2 || !slices.Equal(names, []string{"before"}) || !n.Disk.CatalogOld.Load() {
		t.Errorf("%d entries dropped, streams %v, retention suspended: %v", dropped, names, n.Disk.CatalogOld.Load())
	}
	if next := n.Catalog.State().NextGroup; next <= last.Partitions[0].Group {
		t.Errorf("a new stream would get the directory %d of a dropped one", next)
	}
}
