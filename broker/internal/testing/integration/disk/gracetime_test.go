package disk_test

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/proto/wire"
)

// A machine is off every night, so each start puts the clock in doubt. It never runs for the whole grace time.
func TestGraceTimeGoesOnAcrossRestarts(t *testing.T) {
	t.Parallel()
	const grace = 400 * time.Millisecond
	dir := t.TempDir()
	var nights, looks atomic.Int64
	start := func() *node.Node {
		return StartNode(t, dir, func(c *env.Config) {
			c.KeepInterval, c.DeleteGrace, c.ClockSettle = grace/20, grace, time.Hour
			c.Clock = func() time.Time { looks.Add(1); return time.Now().Add(time.Duration(nights.Load()) * 16 * time.Hour) }
		})
	}
	n := start()
	st := Connect(t, n).Create(wire.CreateStream{Name: "old"})
	Administer(t, n).Delete("old")
	for n.Catalog.State().Streams[st.ID] != nil {
		StopNode(t, n)
		if nights.Add(1) > 50 {
			t.Fatal("the deleted stream is never purged")
		}
		n = start()
		from := looks.Load()
		Eventually(t, "the keeper looks at the clock", func() bool { return looks.Load() > from+5 })
	}
}
