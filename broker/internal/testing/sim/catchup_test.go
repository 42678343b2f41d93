//go:build sim

package sim

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc"

	client "github.com/tidewire/tidewire/client/go"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// copyCase is a stream of which a node gets a new replica. The leader sends compacted records by offset, not as entries.
type copyCase struct {
	records, size int // one record in each entry
	compacted     bool
	link          int   // bytes a second
	moveRate      int64 // 0: the default
}

// prepare fills the stream, which has two replicas, and returns the far machine without one.
func (c copyCase) prepare(t *testing.T) (w *world, learner *machine) {
	w = newCopyCluster(t, c.moveRate, &adminv1.Stream{Replicas: 2})
	w.placeOn("a", 1, 2)
	producer := w.connect()
	for range c.records {
		must(producer.Publish(w.ctx, sized(c.size)))
	}
	if c.compacted {
		w.compactAll(producer)
	}
	learner = w.machines[2]
	learner.setRoutes(zoneLink(c.link))
	learner.run.host.Reset() // a new connection measures the round trip at once, and an old one only over a period
	w.await("reconnect", patience, func() error { return errors.Join(learner.node().Catalog.Confirm(w.ctx), w.settled()) })
	return w, learner
}

// compactAll makes the replicas of stream a keep their records without entries, by an erasure.
func (w *world) compactAll(c *client.Client) {
	must(c.Publish(w.ctx, client.Message{Subject: "a", Key: []byte("key"), Value: []byte("to be erased")}))
	w.ok(w.admin(w.machines[0], func(ctx context.Context, c *grpc.ClientConn) error {
		return errorOf(adminv1.NewStreamServiceClient(c).EraseRecords(ctx, &adminv1.EraseRecordsRequest{
			Name: "a", Key: []byte("key"), Before: &adminv1.EraseRecordsRequest_Next{Next: true}}))
	}), "erase")
	w.await("compact", 30*time.Second, func() error {
		if b := w.leader("a").replicaOfA().Raft.Log().Bounds(); b.Settled < b.End {
			return fmt.Errorf("the leader still has entries: %+v", b)
		}
		for _, m := range w.machines {
			if m.node() == nil {
				return nil // the erasure ends when that node is back
			}
		}
		return w.erased("to be erased")
	})
}

// awaitCopied waits until a running copy has brought a text to the learner's disk.
func (w *world) awaitCopied(learner *machine, text string) {
	w.t.Helper()
	w.until("copy", func() bool {
		p, disk := learner.replicaOfA(), learner.disk.Files()
		return p != nil && p.Raft.Importing() && slices.ContainsFunc(disk.Files(), func(name string) bool {
			return bytes.Contains(disk.ReadFile(name), []byte(text))
		})
	})
}

// addReplica waits until the learner has a vote, and returns how long that took after it had opened its log.
func (w *world) addReplica(learner *machine, limit time.Duration) time.Duration {
	w.t.Helper()
	w.ok(w.machines[0].setReplicas("a", 3), "update")
	end := time.Now().Add(limit)
	w.catch("open", limit, 10*time.Millisecond, func() bool { return learner.replicaOfA() != nil })
	began := time.Now()
	w.catch("vote", time.Until(end), 10*time.Millisecond, func() bool {
		_, voters := w.machines[0].replicaOfA().Raft.Group().Quorum()
		return voters == 3
	})
	return time.Since(began)
}

func produceUntil(ctx context.Context, c *client.Client, every time.Duration, size int) {
	for tick := time.Tick(every); ctx.Err() == nil; <-tick {
		_ = c.PublishAsync(ctx, sized(size), func(client.Ack, error) {})
	}
}

func (m *machine) resetUntil(ctx context.Context, every time.Duration) {
	for tick := time.Tick(every); ctx.Err() == nil; <-tick {
		m.run.host.Reset()
	}
}

func TestCatchUpFillsTheLink(t *testing.T) {
	for name, c := range map[string]copyCase{
		"small entries":        {records: 5000, size: 2000, link: 2 << 20},
		"large entries":        {records: 80, size: 900 << 10, link: 1 << 30, moveRate: 50 << 20},
		"compacted":            {records: 300, size: 100 << 10, compacted: true, link: 5 << 20},
		"compacted, move rate": {records: 90, size: 900 << 10, compacted: true, link: 1 << 30, moveRate: 35 << 20},
	} {
		t.Run(name, func(t *testing.T) {
			w, learner := c.prepare(t)
			limit := float64(c.link)
			if c.moveRate > 0 {
				limit = float64(c.moveRate)
			}
			share := float64(c.records*c.size) / w.addReplica(learner, time.Minute).Seconds() / limit
			if t.Logf("%.2f of the limit", share); share < 0.7 || share > 1.05 {
				t.Error("want 0.7 to 1")
			}
		})
	}
}

// The producer writes four times the move rate, and more than 32 entries in one round trip of the learner.
func TestCatchUpOvertakesAFastProducer(t *testing.T) {
	for _, compacted := range []bool{false, true} {
		t.Run(fmt.Sprint("compacted=", compacted), func(t *testing.T) {
			w, learner := copyCase{records: 30, size: 100 << 10, compacted: compacted, link: 1 << 30, moveRate: 256 << 10}.prepare(t)
			learner.setRoutes(Link{2 * zoneTrip, 1, 1 << 30})
			ctx, stop := context.WithCancel(w.ctx)
			producer := w.connect()
			go produceUntil(ctx, producer, 2*time.Millisecond, 2<<10)
			if took := w.addReplica(learner, 40*time.Second); took < 8*time.Second {
				t.Errorf("3 MB of old records took only %v", took)
			}
			stop()
			w.await("copy", patience, w.settled)
		})
	}
}

// No connection lasts long enough for 1 MiB.
func TestCopiesResumeAfterResets(t *testing.T) {
	for _, compacted := range []bool{false, true} {
		t.Run(fmt.Sprint("compacted=", compacted), func(t *testing.T) {
			w, learner := copyCase{records: 100, size: 40 << 10, compacted: compacted, link: 200 << 10}.prepare(t)
			ctx, stop := context.WithCancel(w.ctx)
			go learner.resetUntil(ctx, 3*time.Second)
			w.addReplica(learner, time.Minute)
			stop()
			w.await("copy", patience, w.settled)
		})
	}
}

// Each reset loses more bytes in flight than the move rate allows until the next one.
func TestResentEntriesDoNotUseTheMoveRate(t *testing.T) {
	w, learner := copyCase{records: 50, size: 10 << 10, link: 1 << 20, moveRate: 32 << 10}.prepare(t)
	learner.setRoutes(Link{2 * zoneTrip, 1, 1 << 20})
	ctx, stop := context.WithCancel(w.ctx)
	defer stop()
	go learner.resetUntil(ctx, 5*time.Second)
	go produceUntil(ctx, w.connect(), 40*time.Millisecond, 10<<10)
	t.Log(w.addReplica(learner, 2*time.Minute))
}

// An erasure reaches the records that an interrupted copy has fetched already.
func TestErasureDuringAnInterruptedCopy(t *testing.T) {
	w := newCopyCluster(t, 0, &adminv1.Stream{Replicas: 2})
	w.placeOn("a", 1, 2)
	c, learner := w.connect(), w.machines[2]
	must(c.Publish(w.ctx, client.Message{Subject: "a", Key: []byte("ann"), Value: []byte("a secret of Ann")}))
	for range 100 {
		must(c.Publish(w.ctx, sized(40<<10)))
	}
	w.compactAll(c)
	learner.setRoutes(zoneLink(200 << 10))
	w.ok(w.machines[0].setReplicas("a", 3), "update")
	w.awaitCopied(learner, "a secret of Ann")
	learner.isolate()
	time.AfterFunc(20*time.Second, func() {
		if !learner.replicaOfA().Raft.Importing() {
			t.Error("the copy did not wait for the leader")
		}
		w.net.Heal()
	})
	w.eraseKey("ann", "a secret of Ann")
	w.await("copy", patience, w.complete)
	w.ok(w.erased("a secret of Ann"), "erase")
}

// While the new replica is down, the leader keeps offering the same snapshot, and its log start moves.
func TestRetentionDuringAnInterruptedCopy(t *testing.T) {
	for _, pastSnapshot := range []bool{false, true} {
		t.Run(fmt.Sprint("pastSnapshot=", pastSnapshot), func(t *testing.T) {
			w, learner := copyCase{records: 50, size: 40 << 10, compacted: true, link: 200 << 10}.prepare(t)
			c, leader := w.connect(), w.leader("a").replicaOfA().Raft
			fill := func() {
				for range 30 { // more than a segment, so there is a newer snapshot
					must(c.Publish(w.ctx, sized(200<<10)))
				}
			}
			fill()
			w.ok(w.machines[0].setReplicas("a", 3), "update")
			w.awaitCopied(learner, string(must(c.Fetch(w.ctx, "a", 0, client.FromOffset(30))).Records[0].Key))
			learner.kill()
			start := leader.Log().Bounds().Settled
			if pastSnapshot {
				fill()
				w.compactAll(c)
				start = leader.Log().Bounds().End - 5
			}
			w.ok(leader.DeleteBelow(start), "delete")
			w.until("delete", func() bool { return leader.Log().Bounds().Start >= start })
			learner.setRoutes(LAN)
			learner.start()
			w.await("copy", patience, func() error {
				if _, voters := leader.Group().Quorum(); voters < 3 {
					return errors.New("the new replica has no vote")
				}
				return nil
			})
			if got := learner.replicaOfA().Raft.Log().Bounds(); got.Start > start {
				t.Errorf("the new replica has %+v, want the records from offset %d", got, start)
			}
		})
	}
}

// The good copy needs 50 s.
func TestRepairThroughANarrowLink(t *testing.T) {
	w := newCopyCluster(t, 0, &adminv1.Stream{})
	c, large := w.connect(), sized(200<<10)
	copy(large.Value, "the large record")
	must(c.Publish(w.ctx, large))
	w.publishMore(c, "a", 10, ledger{})
	m := w.machines[w.leader("a").id%3]
	m.cutPower()
	m.corruptText("the large record")
	m.setRoutes(zoneLink(4 << 10))
	m.start()
	w.await("repair", 5*time.Minute, func() error {
		if m.node() == nil || m.replicaOfA() == nil {
			return errors.New("the replica is not open")
		}
		reader := m.replicaOfA().Raft.Reader(0)
		defer reader.Close()
		return errorOf(reader.Next(1, 1))
	})
}
