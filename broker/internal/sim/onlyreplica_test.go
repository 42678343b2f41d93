//go:build sim

package sim

import (
	"fmt"
	"testing"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// After a torn write, the only replica is open before it leads and has applied its last records.
func TestOnlyReplicaServesEveryAckAfterATornWrite(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			w := newCluster(t, nodes)
			w.create(&adminv1.Stream{Name: "a", Replicas: 1})
			c, m := w.connect(client.WithBackoff(time.Millisecond, 5*time.Millisecond)), w.leader("a")
			for round := range 8 {
				acked := must(c.Publish(w.ctx, client.Message{Subject: "a"}))
				crashed := m.crashAtStep(1+round%2, true)
				c.PublishAsync(w.ctx, client.Message{Subject: "a", Value: make([]byte, 30_000)}, nil)
				w.until("the power is cut", crashed)
				m.disk.OnStep = nil
				m.start()
				got := must(c.Fetch(w.ctx, "a", 0, client.FromFirst(), client.Linearizable()))
				if got.HighWatermark <= acked.Offset {
					t.Fatalf("the read ends at offset %d, but %d was acked", got.HighWatermark, acked.Offset)
				}
				w.await("recovery", patience, w.settled)
			}
		})
	}
}
