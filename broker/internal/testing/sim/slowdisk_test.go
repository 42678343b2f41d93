//go:build sim

package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// failOver crashes a node. Within the limit, all partitions of the stream "a" and the catalog must commit again.
func (w *world) failOver(c *client.Client, m *machine, limit time.Duration) {
	w.t.Helper()
	m.crash(rand.N(2) == 0)
	began := time.Now()
	ctx, cancel := context.WithTimeout(w.ctx, limit)
	defer cancel()
	if err := publishEverywhere(ctx, c); err != nil {
		w.t.Fatalf("no publish within %v: %v", limit, err)
	}
	catalog := w.machines[m.id%len(w.machines)].node().Catalog
	w.await("catalog", limit-time.Since(began), func() error { return catalog.Confirm(ctx) })
	w.say("%s: the failover took %.1f s", w.t.Name(), time.Since(began).Seconds())
}

func publishEverywhere(ctx context.Context, c *client.Client) error {
	for key := range 60 {
		if err := c.PublishAsync(ctx, client.Message{Subject: "a", Key: fmt.Append(nil, key)}, nil); err != nil {
			return err
		}
	}
	return c.Flush(ctx)
}

// busyCluster returns three nodes, and a client that has published to the six partitions of the stream "a".
func busyCluster(t *testing.T) (*world, *client.Client) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "a", Partitions: 6})
	c := w.connect()
	w.await("publish", 0, func() error { return publishEverywhere(w.ctx, c) })
	time.Sleep(rand.N(10 * time.Second)) // the partitions may become idle
	return w, c
}

func TestSlowDisksElectLeaders(t *testing.T) {
	for _, sync := range []time.Duration{500 * time.Millisecond, 800 * time.Millisecond, 2 * time.Second} {
		for _, slow := range []int{1, 2} {
			t.Run(fmt.Sprintf("sync=%v,disks=%d", sync, slow), func(t *testing.T) {
				w, c := busyCluster(t)
				leader := w.leaderOfCatalog()
				for _, i := range rand.Perm(2)[:slow] {
					w.machines[(leader.id+i)%3].disk.SyncTime = sync
				}
				w.failOver(c, leader, 5*time.Second+40*sync)

				w.heal()
				w.await("recovery", time.Minute, w.settled)
				w.failOver(c, w.leaderOfCatalog(), 5*time.Second)
			})
		}
	}
}

// A write that begins a new segment needs several syncs. No other node would serve the clients better.
func TestSlowDisksKeepTheirClients(t *testing.T) {
	w, c := busyCluster(t)
	for _, m := range w.machines {
		m.disk.SyncTime = 2 * time.Second
	}
	for range 8 {
		w.ok(c.PublishAsync(w.ctx, client.Message{Subject: "a", Key: []byte("k"), Value: make([]byte, 20<<10)}, nil), "publish")
		w.await("ack", 25*time.Second, func() error {
			for _, m := range w.machines {
				if m.node().Stalled.Load() {
					t.Fatalf("node %d sends its clients away", m.id)
				}
			}
			ctx, cancel := context.WithTimeout(w.ctx, time.Millisecond)
			defer cancel()
			return c.Flush(ctx)
		})
	}
}

func TestFailoverWhenASlowDiskHangs(t *testing.T) {
	w, c := busyCluster(t)
	publish := func(ctx context.Context) error { return publishEverywhere(ctx, c) }
	w.machines[0].disk.SyncTime = 3 * time.Second
	for range 8 {
		w.succeeds("publish", time.Minute, publish)
	}
	w.machines[0].disk.Hung = true
	w.succeeds("publish", *progressLimit, publish)
}

func TestSlowDisksLetNodesStart(t *testing.T) {
	for _, sync := range []time.Duration{800 * time.Millisecond, 2 * time.Second} {
		t.Run(fmt.Sprint("sync=", sync), func(t *testing.T) {
			w, c := busyCluster(t)
			for _, m := range w.machines {
				m.cutPower()
			}
			w.syncTime = sync
			w.heal()
			w.await("start", 150*sync, w.settled)
			w.succeeds("publish", 50*sync, func(ctx context.Context) error { return publishEverywhere(ctx, c) })
		})
	}
}

func TestFailoverAfterALongPartition(t *testing.T) {
	w, c := busyCluster(t)
	for _, m := range w.machines {
		m.isolate()
	}
	time.Sleep(3 * time.Minute)
	w.heal()
	w.succeeds("publish", 5*time.Second, func(ctx context.Context) error { return publishEverywhere(ctx, c) })
	w.await("recovery", time.Minute, w.settled)
	w.failOver(c, w.leaderOfCatalog(), 5*time.Second)
}
