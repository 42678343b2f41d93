//go:build sim

package sim

import (
	"errors"
	"fmt"
	"maps"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// recoverWork has a careless operator, who recovers a partition whenever the cluster allows it. No offset may be acked
// twice, and each acked record stays unless the catalog reports its offset as lost.
func (r *trial) recoverWork() {
	r.create(&adminv1.Stream{Name: "risky", Partitions: 1, Replicas: pick[uint32](2, 3)})
	c, acked, done := r.connect(), map[uint64]string{}, false
	r.goWriter("the producer of risky", func() {
		for i := 0; r.pause(200 * time.Millisecond); i++ {
			id := fmt.Sprint(i)
			if a, err := c.Publish(r.ctx, client.Message{Subject: "risky", Value: []byte(id)}); err == nil {
				if acked[a.Offset] != "" {
					r.fail("ack", "risky: offset %d was acked twice", a.Offset)
				}
				acked[a.Offset] = id
			}
		}
	})
	operate := func(m *machine) {
		for ; !done && r.ctx.Err() == nil; time.Sleep(time.Second) {
			if got, err := r.recoverThrough(m, "risky"); err == nil {
				r.say("  recovered: %v", got)
				r.counts["recoveries"]++
			}
		}
	}
	for _, m := range r.machines { // a call to a node that is down takes long
		go operate(m)
	}
	r.finally(func() {
		done = true
		r.await("lost", patience, func() error { return r.keptOrReported(c, "risky", maps.Clone(acked)) })
		r.await("dismiss", patience, func() error { return r.dismissLosses("risky") })
	})
}

// keptOrReported returns nil if a reader gets each value at its offset, or is told of a loss that the catalog has too.
func (w *world) keptOrReported(c *client.Client, stream string, want map[uint64]string) error {
	for from := uint64(0); len(want) > 0; {
		got, err := c.Fetch(w.ctx, stream, 0, client.FromOffset(from), client.Linearizable())
		if e, ok := errors.AsType[*client.Error](err); ok && errors.Is(err, client.ErrDataLoss) &&
			w.machines[0].node().Catalog.State().Stream(stream).Partitions[0].LossOf(from, e.Value) != nil {
			maps.DeleteFunc(want, func(at uint64, _ string) bool { return from <= at && at < e.Value })
			from = e.Value
			continue
		}
		if err != nil || got.Next == from {
			return errors.Join(err, fmt.Errorf("%s lacks %v", stream, want))
		}
		for _, rec := range got.Records {
			if want[rec.Offset] == string(rec.Value) {
				delete(want, rec.Offset)
			}
		}
		from = got.Next
	}
	return nil
}
