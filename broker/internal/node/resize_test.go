package node_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/sys"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/config/cgroup"
)

func TestNodeFollowsItsContainer(t *testing.T) {
	t.Parallel()
	root := t.TempDir()
	put := func(name, text string) {
		next := filepath.Join(root, "next") // a node never sees a half-written file
		if err := os.WriteFile(next, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
		if err := os.Rename(next, filepath.Join(root, name)); err != nil {
			t.Fatal(err)
		}
	}
	put("self", "0::/\n")
	put("memory.max", "536870912\n")
	start := func(cfg *env.Config) *node.Node {
		cfg.Address, cfg.DataDir, cfg.MinFree = "127.0.0.1:0", t.TempDir(), -1
		n, err := node.StartIn(t.Context(), sys.OS{}, cgroup.Files{Root: root, Membership: filepath.Join(root, "self")}, *cfg, "")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { StopNode(t, n) })
		return n
	}
	cfg := env.Config{HotMemory: 5 << 20}
	fixed, follows := start(&env.Config{MemoryLimit: 100 << 20}), start(&cfg)
	if limit := follows.Config().MemoryLimit; limit != 384<<20 {
		t.Fatalf("the limit at the start is %d", limit)
	}
	cfg.OutboundMemory = 6 << 20
	if _, _, err := follows.Reconfigure(cfg); err != nil {
		t.Fatal(err)
	}

	put("memory.max", "268435456\n")
	Eventually(t, "smaller budgets", func() bool { return follows.Memory.Keys.Limit() == 48<<20 })
	now := follows.Config()
	got := [...]int64{now.MemoryLimit, follows.Disk.Budget.Limit(), now.InboundMemory, now.HotMemory, now.OutboundMemory, fixed.Config().MemoryLimit}
	if want := [...]int64{192 << 20, 16 << 20, 8 << 20, 5 << 20, 6 << 20, 100 << 20}; got != want {
		t.Errorf("the limits are %v, want %v", got, want)
	}
	if changed, restart, err := follows.Reconfigure(cfg); len(changed)+len(restart) > 0 || err != nil {
		t.Errorf("the same settings change %v, and need a restart for %v: %v", changed, restart, err)
	}
}
