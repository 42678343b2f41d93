package upkeep_test

import (
	"runtime"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
)

// A few short rounds of the keeper say nothing about whether the node is idle. The test counts for the whole process, so it runs alone.
func TestShortKeepIntervalForcesNoCollection(t *testing.T) {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.KeepInterval = 10 * time.Millisecond })
	for range 20 {
		last := n.Disk.Trusted.Load()
		Eventually(t, "the keeper's next round", func() bool { return n.Disk.Trusted.Load() != last })
	}
	runtime.ReadMemStats(&after)
	if forced := after.NumForcedGC - before.NumForcedGC; forced != 0 {
		t.Errorf("the node has forced %d collections, want 0", forced)
	}
}
