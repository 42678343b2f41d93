//go:build sim

package sim

import (
	"errors"
	"fmt"
	"testing"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/backup/saved"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

func TestCountsOmitSkippedOffsets(t *testing.T) {
	w := newCluster(t, 5)
	w.create(&adminv1.Stream{Name: "a"})
	acked := w.loseMajority()
	must(w.recoverPartition("a"))
	c := w.connect()
	w.publishMore(c, "a", 5, acked)
	if st := must(c.Stream(w.ctx, "a")); st.Records() != 15 {
		t.Errorf("the Go client counts %d records", st.Records())
	}
	for _, m := range w.machines[:3] { // two of them wait to join the partition
		js := w.connectNATS(fmt.Sprint(m.ip, natsPort))
		if n := must(js.Stream(w.ctx, "a")).CachedInfo().State.Msgs; n != 15 {
			t.Errorf("a NATS client of node %d counts %d messages", m.id, n)
		}
	}
	check := func(lag, above uint64) {
		t.Helper()
		found, _ := w.leader("a").node().Consumers.Routine(w.ctx)
		if s := found[0]; s.Left != lag || s.Above != above || s.Speed > 100 {
			t.Errorf("lag %d, %d acked above the floor, %.0f a second", s.Left, s.Above, s.Speed)
		}
	}
	q := must(c.Queue(w.ctx, "q", "a", client.AckWait(time.Hour)))
	time.Sleep(time.Minute)
	check(15, 0)
	var first func()
	for range 20 {
		jobs, err := q.Fetch(w.ctx, 1, 100*time.Millisecond)
		if !errors.Is(err, client.ErrDataLoss) {
			w.ok(err, "fetch")
		}
		for _, job := range jobs {
			if job.Offset == 0 {
				first = func() { job.Ack() }
			} else {
				job.Ack()
			}
		}
	}
	w.ok(q.Flush(w.ctx), "ack")
	check(1, 14)
	if n := must(saved.Decode(w.savePartition(1).Consumers[0])).Unacked(); n != 1 {
		t.Errorf("a restore would count %d unacked offsets", n)
	}
	first()
	w.ok(q.Flush(w.ctx), "ack")
	check(0, 0)
}
