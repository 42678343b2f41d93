//go:build sim

package sim

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/testing/crashfs"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/storage"
)

func (w *world) walsRun() error {
	for _, m := range w.machines {
		if n := m.node(); n == nil || n.Disk.WAL.Stats().Bytes == 0 {
			return fmt.Errorf("node %d has no WAL", m.id)
		}
	}
	return nil
}

// steady publishes 1 KiB records with random keys to stream a, and returns the sorted times to their acks.
func (w *world) steady(c *client.Client, rate int, d time.Duration) (times []time.Duration) {
	var open sync.WaitGroup
	tick, value := time.NewTicker(time.Second/time.Duration(rate)), make([]byte, 1<<10)
	defer tick.Stop()
	for range rate * int(d/time.Second) {
		due, m := <-tick.C, client.Message{Subject: "a", Key: fmt.Append(nil, rand.Int()), Value: value}
		open.Add(1)
		w.ok(c.PublishAsync(w.ctx, m, func(_ client.Ack, err error) {
			w.ok(err, "publish")
			times = append(times, time.Since(due))
			open.Done()
		}), "publish")
	}
	open.Wait()
	slices.Sort(times)
	return times
}

// The disk takes 3,000 syncs a second, of 1 ms each. The test has one node, unless -nodes is set.
func TestSteadyLoadOnManyPartitions(t *testing.T) {
	const partitions, rate, seconds = 1000, 5000, 6
	w := newWorld(t)
	w.configure = func(_ *machine, c *env.Config) { c.SegmentBytes, c.MemoryLimit = 0, 1<<30 }
	w.boot(cmp.Or(*flagNodes, 1))
	w.create(&adminv1.Stream{Name: "a", Partitions: partitions})
	c, m := w.connect(), w.machines[0]
	w.steady(c, rate, 4*time.Second) // the WAL grows
	before, segmentSyncs := m.node().Disk.WAL.Stats(), int64(0)
	m.disk.OnStep = func(op crashfs.Op, name string) error {
		if op == crashfs.OpSync && strings.HasPrefix(name, "partitions/") {
			segmentSyncs++
		}
		return nil
	}
	times := w.steady(c, rate, seconds*time.Second)
	after, p99 := m.node().Disk.WAL.Stats(), times[len(times)*99/100]
	checkpoints := after.Checkpoints - before.Checkpoints
	t.Logf("p50 %v, p99 %v; %d syncs of the WAL, and %d of segments in %d checkpoints",
		times[len(times)/2], p99, after.Syncs-before.Syncs, segmentSyncs, checkpoints)
	if p99 >= 10*time.Millisecond || checkpoints == 0 || segmentSyncs > (checkpoints+1)*partitions || after.Overflows > before.Overflows {
		t.Errorf("the WAL went from %+v to %+v", before, after)
	}
}

// Node 2 has acked a record that node 3 never got. It must not elect node 3 while node 1 is down.
func TestBadWALWhileANodeIsDown(t *testing.T) {
	for name, tc := range map[string]struct {
		harm       func(m *machine)
		knowsOwner bool
	}{
		"record": {func(m *machine) { m.changeWAL("precious", func(b []byte, at int) { b[at] ^= 1 }) }, true},
		"sector": {func(m *machine) { m.changeWAL("precious", func(b []byte, _ int) { clear(b[:512]) }) }, true},
		"block":  {func(m *machine) { m.changeWAL("precious", func(b []byte, _ int) { clear(b) }) }, false},
		"files":  {(*machine).loseWAL, false},
	} {
		t.Run(name, func(t *testing.T) {
			w, acked := newCluster(t, 3), ledger{}
			w.create(&adminv1.Stream{Name: "a"})
			w.create(&adminv1.Stream{Name: "other"})
			w.await("WAL", time.Minute, w.walsRun)
			w.machines[2].stop()
			w.publishNamed(acked, "first", "precious")
			w.cutAllPower()
			m := w.machines[1]
			m.disk.Files().Delete("partitions.seen")
			tc.harm(m)
			for range 2 { // the doubt outlasts the WAL
				m.cutPower()
				m.start()
				w.machines[2].start()
				w.staysLeaderless(30 * time.Second)
			}
			if tc.knowsOwner {
				w.leader("other")
			}
			w.recoversWith(acked)
		})
	}
}

// loseWAL deletes the WAL, sees the node refuse to start, and follows the advice of the error.
func (m *machine) loseWAL() {
	for _, name := range walFiles {
		m.disk.Files().Delete(name)
	}
	waiting := errors.New("the node has not refused to start")
	m.mayExit = func(err error) bool {
		waiting = nil
		return strings.Contains(err.Error(), "is missing") && strings.Contains(err.Error(), "remove "+storage.WALNote)
	}
	m.start()
	m.w.await("refusal", time.Second, func() error { return waiting })
	m.disk.Files().Delete(storage.WALNote)
	m.mayExit = isDiskError
}

// A record without a good copy is reported as lost, and keeps its offset.
func TestRecordCorruptInEachWAL(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		for _, text := range []string{"middle", "newest"} {
			w, acked := newCluster(t, nodes), ledger{}
			w.create(&adminv1.Stream{Name: "a"})
			w.await("WAL", time.Minute, w.walsRun)
			w.publishNamed(acked, "first", "middle", "newest")
			w.cutAllPower()
			for _, m := range w.machines {
				m.changeWAL(text, func(b []byte, at int) { b[at] ^= 1 })
			}
			w.checkLost(acked, text)
		}
	}
}

func TestCrashInReplay(t *testing.T) {
	atEveryStep(t, func(p *crashPoint) {
		p.boot(2)
		check, m := p.storeRecords(2), p.machines[0]
		if m.node().Disk.WAL.Stats().Buffered == 0 {
			p.t.Fatal("the WAL is empty")
		}
		m.cutPower()
		p.interrupt(m, m.start)
		check()
	})
}

func TestFailedCheckpointStopsTheNode(t *testing.T) {
	w := newCluster(t, 1)
	check, m := w.storeRecords(1), w.machines[0]
	m.disk.OnStep = func(op crashfs.Op, name string) error {
		if op == crashfs.OpSync && strings.HasPrefix(name, "partitions/") {
			return syscall.EIO
		}
		return nil
	}
	running := errors.New("the idle node has made no checkpoint, or has survived it")
	m.mayExit = func(err error) bool {
		running = nil
		return strings.Contains(err.Error(), "checkpoint of partitions/1/")
	}
	w.await("exit", time.Second, func() error { return running })
	m.cutPower()
	w.heal()
	w.await("restart", time.Minute, w.settled)
	check()
}

// Another program fills the disk while the WAL has more records than the reserve for deletions could take.
func TestFullDiskWithRecordsInTheWAL(t *testing.T) {
	for _, crash := range []bool{false, true} {
		w := newWorld(t)
		w.configure = func(_ *machine, c *env.Config) { c.SegmentBytes = 0 }
		w.boot(1)
		w.create(&adminv1.Stream{Name: "a", Partitions: 10})
		m := w.machines[0]
		m.mayExit = func(error) bool { return false }
		c := w.connect()
		w.steady(c, 100, 2*time.Second) // the reserve grows
		for i := 0; m.node().Disk.WAL.Stats().Buffered < 2*minFree; i++ {
			if i == 200 {
				t.Fatal("the records do not stay in the WAL")
			}
			must(c.Publish(w.ctx, client.Message{Subject: "a", Key: fmt.Append(nil, i), Value: make([]byte, 20<<10)}))
		}
		if m.disk.Fill(0); crash {
			m.disk.Fill(minFree)
			m.kill()
			m.start()
		}
		w.await("checkpoint", time.Minute, func() error {
			if n := m.node(); n == nil || n.Disk.WAL.Stats().Buffered > 0 {
				return errors.New("the records are not in their segments")
			}
			return nil
		})
		must(m.node().Catalog.PurgeStream(w.ctx, 1, catalog.WithForce()))
		w.await("purge", time.Minute, w.complete)
	}
}

func TestWALDeletedUnderARunningNode(t *testing.T) {
	w, acked := newCluster(t, 1), ledger{}
	w.create(&adminv1.Stream{Name: "a"})
	m, exits := w.machines[0], 0
	m.mayExit = func(err error) bool { exits++; return errors.Is(err, env.ErrDataDirLost) }
	for _, name := range walFiles {
		m.disk.Files().Delete(name)
	}
	w.publishMore(w.connect(), "a", 1500, acked)
	if w.recoversWith(acked); exits != 1 {
		t.Errorf("the node has exited %d times", exits)
	}
}
