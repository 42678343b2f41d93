package nodetest

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/disk"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/replica"
)

// Harm flips a bit of a record in the files of a node's replica.
func Harm(t *testing.T, n *node.Node, p *replica.Partition, value string) {
	t.Helper()
	if err := n.Disk.WAL.Checkpoint(); err != nil {
		t.Fatal(err)
	}
	names, err := filepath.Glob(filepath.Join(n.Disk.Data.Dir, disk.PartitionDir(p.Group), "*.seg"))
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range names {
		b, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		if at := bytes.Index(b, []byte(value)); at >= 0 {
			f, err := os.OpenFile(name, os.O_WRONLY, 0)
			if err != nil {
				t.Fatal(err)
			}
			defer f.Close()
			if _, err := f.WriteAt([]byte{b[at] ^ 1}, int64(at)); err != nil {
				t.Fatal(err)
			}
			return
		}
	}
	t.Fatalf("%q is not on the disk of node %d", value, n.Identity.Node)
}

// FillDisk makes a node treat its disk as full, by demanding more free space than the disk has.
func FillDisk(t *testing.T, n *node.Node) {
	t.Helper()
	cfg := *n.Config()
	cfg.MinFree = 1 << 60
	if _, _, err := n.Reconfigure(cfg); err != nil {
		t.Fatal(err)
	}
	Eventually(t, "the disk is full", n.Disk.Space.Full.Load)
}
