//go:build sim

package sim

import (
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// With a learner, the only voter is open before it leads and has applied its last records.
func TestOnlyVoterServesEveryAckAfterACrashInAMove(t *testing.T) {
	w := newWorld(t)
	w.configure = func(_ *machine, c *env.Config) { c.MoveRate = 1 << 20 }
	w.boot(3)
	w.create(&adminv1.Stream{Name: "a", Replicas: 1})
	c, m := w.connect(), w.leader("a")
	for range 8 {
		must(c.Publish(w.ctx, client.Message{Subject: "a", Value: make([]byte, 500_000)}))
	}
	target := w.machines[m.id%3]
	w.ok(m.node().Catalog.MoveReplicas(w.ctx, []catalog.Move{{Group: 1, Target: []uint64{uint64(target.id)}}}), "move")
	w.catch("the target is a learner", patience, time.Millisecond, func() bool {
		return len(m.node().Replicas.Partitions.Group(1).Raft.Group().Members()) == 2
	})
	target.kill()
	for range 5 {
		acked := must(c.Publish(w.ctx, client.Message{Subject: "a"}))
		m.cutPower()
		m.start()
		if got := must(c.Fetch(w.ctx, "a", 0, client.FromFirst(), client.Linearizable())); got.HighWatermark != acked.Offset+1 {
			t.Errorf("the read ends before offset %d, but %d was acked", got.HighWatermark, acked.Offset)
		}
	}
}
