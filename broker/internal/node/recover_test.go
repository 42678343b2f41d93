//go:build sim

package node_test

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/internal/inspect"
	"github.com/tidewire/tidewire/storage"
)

func TestRecoverDropsACorruptEndOfTheCatalog(t *testing.T) {
	nodes := StartCluster(t, 3)
	var last *cluster.Stream
	for _, name := range []string{"before", "corrupt-one", "after"} {
		last = CreateOn(t, nodes[0], cluster.StreamSpec{Name: name, Replicas: 3})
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

func TestOfflineCommandsReadTheWAL(t *testing.T) {
	nodes := StartCluster(t, 2)
	st := CreateOn(t, nodes[0], cluster.StreamSpec{Name: "a", Replicas: 2})
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	c, err := client.Connect(t.Context(), nodes[0].Addr().String())
	check(err)
	_, err = c.Publish(t.Context(), client.Message{Subject: "a", Value: []byte("precious")})
	check(err)
	crashed := t.TempDir()
	check(os.CopyFS(crashed, os.DirFS(nodes[0].Disk.Data.Dir)))
	if nodes[0].Disk.WAL.Stats().Buffered == 0 {
		t.Fatal("the record is in its segment")
	}
	check(c.Close())
	for _, n := range nodes {
		StopNode(t, n)
	}
	hasRecord := func(dir string) {
		t.Helper()
		logs, err := inspect.Open(filepath.Join(crashed, dir))
		check(err)
		defer logs.Close()
		check(logs.Each(func(name string, l *storage.Log, err error) error {
			if err != nil || name == "catalog" {
				return err
			}
			return l.EntryAt(0, func(e storage.Entry) error {
				if !bytes.Contains(e.Payload, []byte("precious")) || l.Recovered().CutNonZero {
					t.Errorf("%s has %q, and reports %+v", dir, e.Payload, l.Recovered())
				}
				return nil
			})
		}))
	}
	for _, dir := range []string{".", "partitions", storage.PartitionDir(st.Partitions[0].Group)} {
		hasRecord(dir)
	}
	check(os.Remove(filepath.Join(crashed, storage.WALNote)))
	logs, err := inspect.Open(crashed)
	check(err)
	var damaged []string
	check(logs.Verify(logs.Progress(inspect.VerifyPasses), func(r *inspect.Report) {
		if r.State != "ok" {
			damaged = append(damaged, r.Log)
		}
	}))
	if logs.Close(); !slices.Equal(damaged, []string{"wal"}) {
		t.Errorf("without the note of the WAL, verify reports %v", damaged)
	}
	check(node.Recover(t.Context(), crashed, func(r *node.Recovery) error {
		if r.Partitions[0].End != 1 {
			t.Errorf("the preview is %+v", r.Partitions)
		}
		return nil
	}))
	hasRecord(".")
}
