//go:build sim

package sim

import (
	"errors"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/internal/text/explain"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// forgetting is a cluster in which the victim returns to a copy of its disk. Only the witness has the records that the
// victim has acknowledged since. The third node was partitioned, and would vote with the copy.
type forgetting struct {
	*world
	victim, witness, third *machine
	old                    Image
	acked                  ledger
	refusals               int
}

// newForgetting copies the disk of the running victim, calls between, and publishes.
func newForgetting(t *testing.T, victimLeads bool, between func(victim *machine)) *forgetting {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "a"})
	leader, c := w.leader("a"), w.connect()
	f := &forgetting{world: w, witness: leader, victim: w.machines[leader.id%3], third: w.machines[(leader.id+1)%3], acked: ledger{}}
	if victimLeads {
		f.victim, f.witness = f.witness, f.victim
	}
	w.publishMore(c, "a", 3, f.acked)
	f.third.isolate()
	time.Sleep(5 * time.Second)
	f.old = f.victim.disk.Snapshot()
	between(f.victim)
	w.publishMore(c, "a", 10, f.acked)
	f.victim.mayExit = func(err error) bool {
		f.refusals++
		return env.ErrorID(err) == explain.ClusterRefused
	}
	return f
}

func (m *machine) restart() {
	m.stop()
	m.start()
	m.w.await("restart", time.Minute, m.started)
}

func keepRunning(*machine) {}

func (f *forgetting) restore() {
	f.victim.cutPower()
	f.victim.disk.Restore(f.old)
}

func (f *forgetting) awaitRefusal() {
	f.t.Helper()
	f.refusals = 0
	f.victim.start()
	f.await("refusal", 20*time.Second, func() error {
		if f.refusals == 0 {
			return errors.New("the old copy runs")
		}
		return nil
	})
}

// finish heals the network, waits for the refusal, replaces the victim and checks the records.
func (f *forgetting) finish() {
	f.t.Helper()
	f.heal()
	f.awaitRefusal()
	f.victim.loseDisk()
	f.await("replacement", time.Minute, f.complete)
	f.checkStored("a", 1, f.acked)
}

func TestOldCopyStaysRefused(t *testing.T) {
	f := newForgetting(t, false, (*machine).restart)
	f.restore()
	f.awaitRefusal()
	f.witness.cutPower()
	f.net.Heal()
	f.awaitRefusal()
	time.Sleep(30 * time.Second)
	f.finish()
}

func TestOldCopyAfterManyStarts(t *testing.T) {
	f := newForgetting(t, false, (*machine).restart)
	f.restore()
	f.witness.kill()
	for range 100 {
		f.victim.start()
		time.Sleep(300 * time.Millisecond)
		f.victim.kill()
	}
	f.finish()
}

func TestOldCopyOfRunningNodeAfterBlackout(t *testing.T) {
	f := newForgetting(t, false, keepRunning)
	time.Sleep(3 * time.Second)
	f.witness.cutPower()
	f.third.cutPower()
	f.restore()
	f.finish()
}

func TestOldCopyFromJustBeforeStop(t *testing.T) {
	f := newForgetting(t, false, keepRunning)
	f.victim.stop()
	f.witness.stop()
	f.restore()
	f.finish()
}

func TestOldCopyFromJustBeforeCrash(t *testing.T) {
	for _, role := range []string{"follower", "leader"} {
		t.Run(role, func(t *testing.T) {
			f := newForgetting(t, role == "leader", keepRunning)
			f.restore()
			time.Sleep(10 * time.Second) // the witness has no leader any more
			f.finish()
		})
	}
}

func TestOldCopiesOfAllNodesRun(t *testing.T) {
	w := newCluster(t, 3)
	check := w.storeRecords(3)
	var copies []Image
	for _, m := range w.machines {
		m.stop()
		copies = append(copies, m.disk.Snapshot())
	}
	w.heal()
	w.await("start", time.Minute, w.settled)
	c := w.connect()
	w.publishMore(c, "a", 10, ledger{})
	c.Close()
	for i, m := range w.machines {
		m.stop()
		m.disk.Restore(copies[i])
	}
	w.heal()
	w.await("start", time.Minute, w.settled)
	check()
}
