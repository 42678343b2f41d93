package node_test

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/disk"
	"github.com/tidewire/tidewire/broker/internal/peer"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
)

// A node of a cluster does not take lost files for an interrupted first start or removal.
func TestClusterNodeRefusesLostFiles(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), InCluster(nil))
	CreateOn(t, n, catalog.StreamSpec{Name: "orders"})
	StopNode(t, n)
	for _, lost := range [][]string{
		{"stable.db", "stable.copy.db"},
		{"catalog.db", "catalog.copy.db", "catalog"},
		{"catalog"},
		{"partitions/1"},
	} {
		cfg := env.Config{Address: "127.0.0.1:0", DataDir: t.TempDir()}
		InCluster(nil)(&cfg)
		err := os.CopyFS(cfg.DataDir, os.DirFS(n.Disk.Data.Dir))
		for _, name := range lost {
			err = errors.Join(err, os.RemoveAll(filepath.Join(cfg.DataDir, name)))
		}
		if err != nil {
			t.Fatal(err)
		}
		for attempt := range 2 {
			if err := Refused(t, cfg); !errors.Is(err, env.ErrDataDir) || !strings.Contains(err.Error(), lost[0]+" (") {
				t.Errorf("without %v, attempt %d: %v", lost, attempt+1, err)
			}
		}
	}
}

// A node that crashed before it got the catalog does not begin one of its own if its secret is forgotten.
func TestInterruptedJoinNeedsSecret(t *testing.T) {
	t.Parallel()
	id := disk.NewCluster()
	id.Node = 2
	identity, err := json.Marshal(id)
	dir := t.TempDir()
	if err := errors.Join(err, os.WriteFile(filepath.Join(dir, disk.IdentityFile), identity, 0o600)); err != nil {
		t.Fatal(err)
	}
	if err := Refused(t, env.Config{Address: "127.0.0.1:0", DataDir: dir}); !errors.Is(err, peer.ErrNoSecret) {
		t.Error(err)
	}
}

func TestReplaceWithoutJoinBeginsNoCluster(t *testing.T) {
	t.Parallel()
	cfg := env.Config{Address: "127.0.0.1:0", DataDir: t.TempDir(), Replace: 2}
	if err := Refused(t, cfg); !strings.Contains(err.Error(), "--replace needs --join") {
		t.Error(err)
	}
}

func TestForeignFileNamedClock(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "clock"), []byte("tick"), 0o600); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if err := Refused(t, env.Config{Address: "127.0.0.1:0", DataDir: dir}); !strings.Contains(err.Error(), `holds "clock"`) {
			t.Error(err)
		}
	}
}
