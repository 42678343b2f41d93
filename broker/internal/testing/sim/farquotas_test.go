//go:build sim

package sim

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/auth"
)

// All nodes want the last stream of a quota at once. Exactly one gets it, within a few round trips.
func TestFarNodesRaceForAQuota(t *testing.T) {
	const roundTrip = 400 * time.Millisecond
	w, _, _ := newTLSCluster(t, 3)
	w.spreadNodes(Link{roundTrip / 2, 1, LAN.BytesPerSecond})
	w.ok(w.machines[0].node().Catalog.SetQuota(w.ctx, auth.Quota{Who: "team", Limits: auth.Amounts{auth.Streams: 1}}), "quota")
	for _, m := range w.machines {
		w.until("quota", func() bool { return len(m.node().Engine.Usage.Tabs()) > 0 })
	}
	for round := range w.machines {
		ctx, cancel := context.WithTimeout(w.ctx, 12*roundTrip)
		var all sync.WaitGroup
		var winners atomic.Int32
		for _, m := range w.machines {
			all.Go(func() {
				caller := m.node().Engine.As(auth.Identity{Name: "team"})
				if made, err := caller.Reserve(ctx, auth.Streams, fmt.Sprint("s", (m.id+round)%3)); err == nil {
					winners.Add(1)
					<-ctx.Done()
					made()
				}
			})
		}
		all.Wait()
		if cancel(); winners.Load() != 1 {
			t.Errorf("%d nodes may create a stream, want 1", winners.Load())
		}
	}
}
