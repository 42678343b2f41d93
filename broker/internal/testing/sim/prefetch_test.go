//go:build sim

package sim

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

// The readers of one client want twice the prefetch budget, so their subscriptions pause and continue. Their node lacks
// the first partition, whose leader fails meanwhile.
func TestReadersShareThePrefetchBudget(t *testing.T) {
	const readers, partitions, records, size = 64, 4, 240, 8 << 10
	w := newWorld(t)
	w.configure = func(_ *machine, c *env.Config) { c.MemoryLimit = 64 << 20 }
	w.boot(4)
	w.create(&adminv1.Stream{Name: "a", Partitions: partitions})
	w.placeOn("a", 1, 2, 3)
	c, at, keys := w.connect(), w.machines[3], map[place]string{}
	publish := func(count int) {
		for range count {
			m := sized(size)
			ack := must(c.Publish(w.ctx, m))
			keys[place{ack.Partition, ack.Offset}] = string(m.Key)
		}
	}
	publish(records * 3 / 4)

	ctx, leave := context.WithCancel(w.ctx)
	defer leave()
	service, budget := w.logServiceAt(at), &at.node().Memory.Prefetch
	got := make([]map[place]string, readers)
	for i := range got {
		got[i] = map[place]string{}
		go func() {
			if err := readSlowly(ctx, service, got[i]); ctx.Err() == nil {
				w.fail("read", "reader %d, after %d records: %v", i, len(got[i]), err)
			}
		}()
	}
	var peak int64
	someHas := func(least, most int) bool {
		peak = max(peak, budget.Used())
		return slices.ContainsFunc(got, func(g map[place]string) bool { return least <= len(g) && len(g) <= most })
	}
	w.until("pause", func() bool { return someHas(20, records) && someHas(0, 10) && peak > budget.Largest()*9/10 })
	w.leader("a").kill()
	publish(records / 4)
	w.until("read", func() bool { return !someHas(0, records-1) })
	w.until("idle readers hold nothing", func() bool { return budget.Used() == 0 })
	for i := range got {
		if !maps.Equal(got[i], keys) {
			t.Errorf("reader %d has other records than were published", i)
		}
	}
	if peak > budget.Limit() {
		t.Errorf("the readers held %d bytes of a budget of %d", peak, budget.Limit())
	}
	state := &at.node().Memory.State
	open := state.Used()
	leave()
	w.until("leave", func() bool { return state.Used() < open/2 && budget.Used() == 0 })
}

// readSlowly notes the keys of stream a, 50 a second, until the call fails or a record is not the next of its partition.
func readSlowly(ctx context.Context, service logv1.LogServiceClient, keys map[place]string) error {
	call, err := service.ConsumeStream(ctx)
	if err != nil {
		return err
	}
	first := &logv1.Start{From: &logv1.Start_First{First: true}}
	_ = call.Send(&logv1.ConsumeStreamRequest{Filter: "a", Start: first, Credit: 1}) // Recv has the error
	for next, tick := map[uint32]uint64{}, time.Tick(20*time.Millisecond); ; <-tick {
		answer, err := call.Recv()
		if err != nil {
			return err
		}
		if answer.Problem != nil {
			return errors.New(answer.Problem.Message)
		}
		for _, r := range answer.Records {
			if r.Offset != next[r.Partition] {
				return fmt.Errorf("got offset %d of partition %d, want %d", r.Offset, r.Partition, next[r.Partition])
			}
			next[r.Partition]++
			keys[place{r.Partition, r.Offset}] = string(r.Key)
			_ = call.Send(&logv1.ConsumeStreamRequest{Credit: 1})
		}
	}
}
