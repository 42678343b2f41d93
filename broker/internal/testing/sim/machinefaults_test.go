//go:build sim

package sim

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/text/explain"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// publishMore publishes records with different keys one after the other, and adds them to acked.
func (w *world) publishMore(c *client.Client, stream string, count int, acked ledger) {
	for range count {
		id := fmt.Sprint(len(acked))
		ack := must(c.Publish(w.ctx, client.Message{Subject: stream, Key: []byte(id), Value: valueOf(id)}))
		acked[id] = place{ack.Partition, ack.Offset}
	}
}

func TestOldCopyIsRefused(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "a"})
	m, acked := w.leader("a"), ledger{}
	old := m.disk.Snapshot()
	w.publishMore(w.connect(), "a", 10, acked)
	time.Sleep(61 * time.Second) // the node raises its count of starts each minute

	m.cutPower()
	m.disk.Restore(old)
	var exit error
	m.mayExit = func(err error) bool { exit = err; return true }
	m.start()
	w.await("refusal", 10*time.Second, func() error {
		if exit == nil || env.ErrorID(exit) != explain.ClusterRefused {
			return fmt.Errorf("the node has exited with %v", exit)
		}
		return nil
	})
	m.loseDisk()
	w.await("replacement", time.Minute, w.settled)
	w.checkStored("a", 1, acked)
}

func TestFlippedBitIsNotServed(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "a"})
	acked := ledger{}
	w.publishMore(w.connect(), "a", 200, acked)
	m := w.leader("a")
	m.cutPower()
	w.await("flip", time.Second, func() error {
		if !m.flipBit() {
			return errors.New("no record to corrupt")
		}
		return nil
	})
	w.heal()
	w.await("recovery", time.Minute, w.settled)
	for range 10 { // each client chooses a replica
		w.checkStored("a", 1, acked)
	}
	w.await("recovery", time.Minute, w.healthy)
}

// The log start can be in the middle of a segment, after entries that each start of the node applies again.
func TestCorruptEntryBelowLogStart(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "a"})
	c, acked := w.connect(), ledger{}
	must(c.Publish(w.ctx, client.Message{Subject: "a", Value: []byte("deleted")}))
	w.publishMore(c, "a", 3, acked)
	m, id := w.leader("a"), must(c.Stream(w.ctx, "a")).ID
	w.ok(m.replica(id, 0).Raft.DeleteBelow(1), "delete")
	w.publishMore(c, "a", 3, acked)
	time.Sleep(time.Second)

	m.cutPower()
	files := m.disk.Files()
	for _, name := range files.Files() {
		if strings.HasPrefix(name, "partitions/") {
			files.WriteFile(name, bytes.ReplaceAll(files.ReadFile(name), []byte("deleted"), []byte("Deleted")))
		}
	}
	m.start()
	w.await("recovery", time.Minute, w.settled)
	time.Sleep(time.Second)
	if p := m.replica(id, 0).Raft; p.LogStart() != 1 || p.Log().Bounds().Start != 1 {
		t.Errorf("the replica starts at %d and its log at %d, want 1", p.LogStart(), p.Log().Bounds().Start)
	}
	w.checkStored("a", 1, acked)
}

func TestLeaderClockStampsRecords(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "a"})
	c := w.connect()
	w.leader("a").jump = 20 * time.Second
	w.publishMore(c, "a", 1, ledger{})
	w.leader("a").kill()
	w.publishMore(c, "a", 1, ledger{})
	got := must(c.Fetch(w.ctx, "a", 0, client.FromTime(time.Now().Add(10*time.Second)), client.Linearizable()))
	if len(got.Records) != 2 {
		t.Errorf("%d records have the time of the fast clock, want both: time never goes back", len(got.Records))
	}
}

func TestBlackoutWithManyPartitions(t *testing.T) {
	w := newWorld(t)
	w.link.Delay = 25 * time.Millisecond
	w.boot(3)
	w.create(&adminv1.Stream{Name: "a", Partitions: 100})
	c, acked := w.connect(), ledger{}
	w.publishMore(c, "a", 80, acked) // many partitions stay empty
	for _, m := range w.machines {
		m.cutPower()
	}
	w.heal()
	w.await("recovery", 30*time.Second, w.settled)
	w.publishMore(c, "a", 20, acked)
	w.checkStored("a", 100, acked)
}
