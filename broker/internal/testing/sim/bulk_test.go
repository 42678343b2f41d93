//go:build sim

package sim

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	client "github.com/tidewire/tidewire/client/go"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

const narrowDisk = 20 << 20 // bytes a second

func newBulkCluster(t *testing.T) *world {
	w := newWorld(t)
	w.configure = func(_ *machine, c *env.Config) { c.SegmentBytes, c.MemoryLimit = 4<<20, 2<<30 }
	w.boot(3)
	return w
}

func (w *world) setYield(on bool) {
	for _, m := range w.machines {
		cfg := *m.node().Config()
		cfg.YieldOff = !on
		_, _, err := m.node().Reconfigure(cfg)
		w.ok(err, "reconfigure")
	}
}

// flood publishes to the stream "bulk" at full speed until ctx ends. It returns the number of acks so far.
func (w *world) flood(ctx context.Context) (acks *int) {
	c, acks, value := w.connect(), new(int), sized(100<<10).Value
	go func() {
		for i := 0; ctx.Err() == nil; i++ {
			_ = c.PublishAsync(ctx, client.Message{Subject: "bulk", Key: fmt.Append(nil, i), Value: value}, func(_ client.Ack, err error) {
				if err == nil {
					*acks++
				}
			})
		}
	}()
	return acks
}

func TestBatchesYieldToSmallWrites(t *testing.T) {
	w := newBulkCluster(t)
	w.create(&adminv1.Stream{Name: "bulk", Partitions: 6})
	l, _ := w.startLoad(3)
	for _, m := range w.machines {
		m.disk.BytesPerSecond = narrowDisk
	}
	before, acks := w.terms(), w.flood(w.ctx)
	measure := func(yield bool) (p50 time.Duration, speed float64) {
		w.setYield(yield)
		time.Sleep(time.Second)
		began, from := time.Now(), *acks
		return l.measure(time.Second, 0.5)["ack"], float64(*acks-from) / time.Since(began).Seconds()
	}
	p50, speed := measure(true)
	p50Off, speedOff := measure(false)
	if t.Logf("p50 %v at %.0f batches a second; without yielding, %v at %.0f", p50, speed, p50Off, speedOff); p50 > p50Off/2 || speed < 0.65*speedOff {
		t.Error("want half of the p50, at about 0.7 of the speed")
	}
	if w.terms() != before {
		t.Error("there was an election")
	}
}

func TestSmallAppendsOvertakeOnAFullLink(t *testing.T) {
	w := newBulkCluster(t)
	w.create(&adminv1.Stream{Name: "bulk", Partitions: 3})
	l, _ := w.startLoad(3)
	for _, m := range w.machines {
		m.setRoutes(Link{LAN.Delay, LAN.Jitter, 100e6 / 8})
	}
	acks := w.flood(w.ctx)
	w.until("a full link", func() bool { return *acks > 100 })
	if p50 := l.measure(time.Second, 0.5)["ack"]; p50 > 25*time.Millisecond {
		t.Errorf("the p50 is %v; a full entry takes 84 ms, and each connection has the link for %v", p50, turnTime)
	}
}

// One follower yields as much as it may, and its disk is only a little faster than the others.
func TestYieldingReplicaCatchesUp(t *testing.T) {
	w := newBulkCluster(t)
	w.create(&adminv1.Stream{Name: "bulk"})
	yielding := w.leader("bulk").next()
	yielding.node().Bulk.BeginSmall() // stays overdue
	for _, m := range w.machines {
		m.disk.BytesPerSecond = narrowDisk / 2
	}
	yielding.disk.BytesPerSecond += narrowDisk / 32
	w.flood(w.ctx)
	time.Sleep(10 * time.Second)

	id := yielding.node().Catalog.State().Stream("bulk").ID
	lag := w.leader("bulk").replica(id, 0).Raft.Log().Bounds().Last - yielding.replica(id, 0).Raft.Log().Bounds().Last
	if waited := yielding.node().Bulk.Waited(); lag > 11 || waited == 0 {
		t.Errorf("the replica lacks %d entries, and has yielded for %v", lag, waited)
	}
}
