//go:build sim

package sim

import (
	"context"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/tidewire/tidewire/broker/internal/replica/streamnotes"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// A node that has crashed cannot tell that the last entry of its catalog is committed, so it forgets a change that it has
// confirmed. It leads a partition with one replica at once.
func TestRestartedLeaderAwaitsTheCatalog(t *testing.T) {
	for name, update := range map[string]catalog.StreamUpdate{
		"key check": {Notes: streamnotes.KeyCheck.Set(nil)},
		"compacted": {KeepLatest: new(uint32(1)), Compact: true},
		"sealed":    {Seal: true},
	} {
		t.Run(name, func(t *testing.T) {
			w := newCluster(t, 3)
			w.create(&adminv1.Stream{Name: "a", Replicas: 1})
			m := w.leader("a")
			c := w.connectOnlyTo(m)
			must(c.Publish(w.ctx, client.Message{Subject: "a", Key: []byte("k")})) // a new producer would need the catalog
			st := must(m.node().Catalog.UpdateStream(w.ctx, "a", update))
			w.ok(m.node().Replicas.CatchUp(w.ctx, st.ID), "confirm")
			m.kill()
			m.isolate()
			m.start()

			ctx, cancel := context.WithTimeout(w.ctx, 5*time.Second)
			defer cancel()
			if ack, err := c.Publish(ctx, client.Message{Subject: "a"}); err == nil {
				t.Errorf("a native record without a key is stored at offset %d", ack.Offset)
			}
			if name != "compacted" {
				return
			}
			w.heal()
			if w.connectKafka().ProduceSync(w.ctx, &kgo.Record{Topic: "a"}).FirstErr() == nil {
				t.Error("a Kafka record without a key is stored")
			}
			must(w.connect().Publish(w.ctx, client.Message{Subject: "a", Key: []byte("k")}))
		})
	}
}
