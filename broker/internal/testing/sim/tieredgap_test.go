//go:build sim

package sim

import (
	"errors"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	client "github.com/tidewire/tidewire/client/go"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

func TestTieringCrossesAGap(t *testing.T) {
	w, objects := newWorld(t), t.TempDir()
	w.configure = func(_ *machine, c *env.Config) { c.TieringStore = objects }
	w.boot(5)
	w.create(&adminv1.Stream{Name: "a", Tiering: &adminv1.Tiering{LocalBytes: 1}})
	acked := w.loseMajority()
	must(w.recoverPartition("a"))
	w.heal()
	c := w.connect()
	w.publishMore(c, "a", 300, acked)
	time.Sleep(2 * time.Minute)
	if start := w.leader("a").replica(1, 0).Raft.LocalStart(); start <= resumed {
		t.Errorf("the leader has the records from offset %d on", start)
	}
	if _, err := c.Fetch(w.ctx, "a", 0, client.FromOffset(10)); !errors.Is(err, client.ErrDataLoss) {
		t.Errorf("a read at the open loss: %v", err)
	}
	w.ok(w.dismissLosses("a"), "dismiss")
	time.Sleep(time.Second)
	w.checkStored("a", 1, acked)
}
