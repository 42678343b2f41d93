//go:build sim

package sim

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// publishNamed publishes a record for each name to stream a, and gives the replicas time to store them.
func (w *world) publishNamed(acked ledger, names ...string) {
	c := w.connect()
	for _, name := range names {
		ack := must(c.Publish(w.ctx, client.Message{Subject: "a", Value: []byte(name)}))
		acked[name] = place{ack.Partition, ack.Offset}
	}
	time.Sleep(100 * time.Millisecond)
}

func (w *world) cutAllPower() {
	for _, m := range w.machines {
		m.cutPower()
	}
}

// recoversWith heals all faults, and checks that stream a takes a new record and has the acked ones.
func (w *world) recoversWith(acked ledger) {
	w.t.Helper()
	w.heal()
	w.await("recovery", time.Minute, w.settled)
	w.publishNamed(acked, fmt.Sprint("new-", len(acked)))
	w.checkStored("a", 1, acked)
	w.await("finding", 2*time.Minute, w.healthy)
	for _, m := range w.machines {
		w.await("repair", 10*time.Second, func() error {
			if left, _ := m.node().Replicas.Damaged(); len(left) > 0 {
				return fmt.Errorf("node %d still reports %v", m.id, left)
			}
			return nil
		})
	}
}

// staysLeaderless checks that no running replica of the first stream leads for that long.
func (w *world) staysLeaderless(d time.Duration) {
	w.t.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(time.Second) {
		for _, m := range w.machines {
			if p := m.replica(1, 0); p != nil && p.Leads() {
				w.t.Fatalf("node %d leads, although it may lack an acked record", m.id)
			}
		}
	}
}

func TestCorruptionOnEachNode(t *testing.T) {
	w, acked := newCluster(t, 3), ledger{}
	for _, name := range []string{"a", "stream-1", "stream-2", "stream-3", "last"} {
		w.create(&adminv1.Stream{Name: name})
	}
	w.publishNamed(acked, "record-1", "record-2", "record-3", "record-4", "record-5")
	w.cutAllPower()
	for i, m := range w.machines { // each entry keeps one good copy
		for _, n := range []int{i + 1, (i+1)%3 + 1} {
			m.corruptText(fmt.Sprint("record-", n))
			m.corruptText(fmt.Sprint("stream-", n))
		}
	}
	w.recoversWith(acked)
	for _, m := range w.machines {
		if n := len(m.node().Catalog.State().Living()); n != 5 {
			t.Errorf("node %d knows %d streams, want 5", m.id, n)
		}
		repairs := 0.0
		for _, f := range must(m.node().Metrics.Gatherer().Gather()) {
			if f.GetName() == "tidewire_repaired_ranges_total" {
				repairs = f.Metric[0].Counter.GetValue()
			}
		}
		if repairs == 0 {
			t.Errorf("node %d has counted no repair", m.id)
		}
	}
}

// The catalogs are corrupt before the entries that name the nodes and their addresses.
func TestCorruptionAtTheStartOfEachCatalog(t *testing.T) {
	w, acked := newCluster(t, 3), ledger{}
	w.create(&adminv1.Stream{Name: "a"})
	w.publishNamed(acked, "first")
	w.cutAllPower()
	for i, m := range w.machines {
		for n, f := range m.frames("catalog/") {
			if n%3 == i {
				m.flip(f, 0)
			}
		}
	}
	w.configure = func(_ *machine, c *env.Config) { c.Join = "" }
	w.recoversWith(acked)
}

// Only a learner has the result of a command, in its snapshot.
func TestCatalogTakesTheSnapshotOfALearner(t *testing.T) {
	w, acked := newCluster(t, 4), ledger{}
	w.create(&adminv1.Stream{Name: "a"})
	w.create(&adminv1.Stream{Name: "precious"})
	w.publishNamed(acked, "first")
	for range 3 { // each stop takes a snapshot, and trims the log to the one before
		w.ok(w.machines[3].node().Disk.CatalogLog.Roll(), "roll")
		w.machines[3].stop()
		w.heal()
		w.await("restart", time.Minute, w.settled)
	}
	w.cutAllPower()
	for _, m := range w.machines[:3] {
		m.corruptText("precious")
	}
	w.recoversWith(acked)
	if n := len(w.leadersCatalog().Living()); n != 2 {
		t.Errorf("%d streams, want 2", n)
	}
}

// The only other node that answers has the corrupt command in a snapshot, and may lose its disk next.
func TestCatalogKeepsEntriesAfterAHole(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "precious"})
	w.machines[2].cutPower()
	m := w.machines[1]
	for range 3 { // each stop takes a snapshot, and trims the log to the one before
		w.ok(w.machines[0].node().Disk.CatalogLog.Roll(), "roll")
		w.machines[0].restart()
	}
	must(w.connect().CreateStream(w.ctx, client.StreamConfig{Name: "newest", Replicas: 1}))
	m.cutPower()
	m.corruptText("precious")
	for m.start(); m.node() == nil; time.Sleep(200 * time.Microsecond) {
		log := must(storage.Inspect(storage.Config{FS: m.disk.Files().Image(1), Dir: "catalog"}))
		kept := log.Bounds().Last >= w.machines[0].entryWith("newest").index()
		if log.Close(); !kept {
			t.Fatal("node 2 has removed a good entry")
		}
	}
}

// corruptLastWrite returns a world without power in which only node 1 has a good copy of the last record.
func corruptLastWrite(t *testing.T, corrupt func(*machine, string)) (*world, ledger) {
	w, acked := newCluster(t, 3), ledger{}
	w.create(&adminv1.Stream{Name: "a"})
	w.publishNamed(acked, "first")
	w.machines[2].stop()
	w.publishNamed(acked, "precious")
	w.cutAllPower()
	corrupt(w.machines[1], "precious")
	return w, acked
}

func TestCorruptLastWriteWaits(t *testing.T) { waitsForGoodCopy(t, (*machine).corruptText) }
func TestTornLastWriteWaits(t *testing.T)    { waitsForGoodCopy(t, (*machine).corruptHeader) }

func waitsForGoodCopy(t *testing.T, corrupt func(*machine, string)) {
	w, acked := corruptLastWrite(t, corrupt)
	w.machines[1].start()
	w.machines[2].start()
	w.staysLeaderless(5 * time.Minute)
	if doubt, unheard := w.machines[1].replica(1, 0).Raft.Group().Doubt(); !doubt || fmt.Sprint(unheard) != "[1.1]" {
		t.Errorf("node 2 is in doubt: %v, and waits for %v; want it to wait for 1.1", doubt, unheard)
	}
	w.recoversWith(acked)
}

func TestDoubtOutlastsCrashesDuringTheStart(t *testing.T) {
	w, acked := corruptLastWrite(t, (*machine).corruptHeader)
	m := w.machines[1]
	for step := 1; step <= 40; step++ {
		m.crashAtStep(step, false)
		m.start()
		time.Sleep(100 * time.Millisecond)
		m.kill()
	}
	m.repair()
	m.start()
	w.machines[2].start()
	w.staysLeaderless(30 * time.Second)
	w.recoversWith(acked)
}

// A node is killed between the write of a term and its sync. The next run reads the term from the page cache.
func TestTermThatWasReadOutlastsAPowerCut(t *testing.T) {
	w := newCluster(t, 1)
	m := w.machines[0]
	ballot := func() *raft.Stable {
		m.repair()
		m.start()
		w.await("start", time.Minute, m.started)
		return must(m.node().Disk.Stable.Group(1))
	}
	for round := range 60 {
		b := ballot()
		m.crashAtStep(1+round%4, false)
		go b.SetUint64([]byte("CurrentTerm"), b.Term()+1)
		time.Sleep(100 * time.Millisecond)
		m.kill()
		read := ballot().Term()
		if m.cutPower(); ballot().Term() != read {
			t.Fatalf("the node has forgotten term %d", read)
		}
	}
}

// A power cut tears the last writes of two nodes, and the third loses its disk.
func TestReplacementEndsTheWait(t *testing.T) {
	w, acked := newCluster(t, 3), ledger{}
	w.create(&adminv1.Stream{Name: "a"})
	w.publishNamed(acked, "first", "second")
	w.cutAllPower()
	for i, dir := range []string{"catalog/", "partitions/"} {
		m := w.machines[i]
		frames := m.frames(dir)
		m.flip(frames[len(frames)-1], 16)
		m.start()
	}
	w.staysLeaderless(2 * time.Minute)
	w.machines[2].loseDisk()
	w.recoversWith(acked)
}

// readAround reads stream a from one node, and returns its records and the offsets that are lost.
func (w *world) readAround(m *machine) (stored ledger, lost []uint64) {
	c, stored := w.connectOnlyTo(m), ledger{}
	ctx, cancel := context.WithTimeout(w.ctx, time.Minute)
	defer cancel()
	for next := uint64(0); next < m.replica(1, 0).High(); {
		got, err := c.Fetch(ctx, "a", 0, client.FromOffset(next))
		if told, ok := errors.AsType[*client.Error](err); ok && errors.Is(err, client.ErrDataLoss) {
			for ; next < told.Value; next++ {
				lost = append(lost, next)
			}
			continue
		}
		if !w.ok(err, "fetch") {
			break
		}
		for _, r := range got.Records {
			stored.add(r)
		}
		next = got.Next
	}
	return stored, lost
}

// checkLost checks that each node reports these records as lost, and has all others.
func (w *world) checkLost(acked ledger, names ...string) {
	w.t.Helper()
	w.heal()
	w.await("recovery", 2*time.Minute, w.settled)
	w.publishNamed(acked, fmt.Sprint("new-", len(acked)))
	for _, m := range w.machines {
		stored, lost := w.readAround(m)
		var want []uint64
		for _, name := range names {
			stored[name], want = acked[name], append(want, acked[name].offset)
		}
		if slices.Sort(want); stored.covers(acked) != nil || !slices.Equal(lost, want) {
			w.t.Fatalf("node %d reports the offsets %v as lost, want %v: %v", m.id, lost, want, stored.covers(acked))
		}
	}
}

func lostEverywhere(t *testing.T, end func(*machine)) {
	w, acked := newCluster(t, 3), ledger{}
	w.create(&adminv1.Stream{Name: "a"})
	w.publishNamed(acked, "first")
	w.machines[2].stop() // it has to catch up across the lost record
	w.publishNamed(acked, "second", "doomed", "fourth", "fifth")
	for _, m := range w.machines[:2] {
		end(m)
		m.corruptText("doomed")
	}
	w.checkLost(acked, "doomed")
	w.cutAllPower()
	w.checkLost(acked, "doomed")
	w.machines[0].loseDisk()
	w.checkLost(acked, "doomed")
}

func TestRecordLostEverywhereAfterACrash(t *testing.T) { lostEverywhere(t, (*machine).cutPower) }
func TestRecordLostEverywhereAfterAStop(t *testing.T)  { lostEverywhere(t, (*machine).stop) }

func TestLastWriteLostWithADisk(t *testing.T) {
	w, acked := corruptLastWrite(t, (*machine).corruptText)
	w.machines[0].loseDisk()
	w.checkLost(acked, "precious")
}

func TestLastWriteLostEverywhere(t *testing.T) {
	w, acked := newCluster(t, 3), ledger{}
	w.create(&adminv1.Stream{Name: "a"})
	w.publishNamed(acked, "first", "recent")
	for _, m := range w.machines {
		m.cutPower()
		m.corruptText("recent")
	}
	w.checkLost(acked, "recent")
	w.publishNamed(acked, "idle")
	time.Sleep(2*time.Minute + time.Second)
	for _, m := range w.machines {
		m.cutPower()
		m.corruptHeader("idle")
	}
	w.checkLost(acked, "recent", "idle")
}

func TestOneEntryCorruptInDifferentPlaces(t *testing.T) {
	w, acked := newCluster(t, 3), ledger{}
	w.create(&adminv1.Stream{Name: "a"})
	for round, end := range []func(*machine){(*machine).cutPower, (*machine).stop} {
		w.publishNamed(acked, fmt.Sprintf("%[1]d-part-1,%[1]d-part-2,%[1]d-part-3", round))
		w.publishMore(w.connect(), "a", 100*round, acked) // then only a reader finds the corruption
		for _, m := range w.machines {
			end(m)
			m.corruptText(fmt.Sprint(round, "-part-", m.id))
		}
		w.recoversWith(acked)
	}
}

func TestErasurePassesALostRecord(t *testing.T) {
	w, acked := newCluster(t, 3), ledger{}
	w.create(&adminv1.Stream{Name: "a"})
	w.publishNamed(acked, "first", "doomed secret")
	must(w.connect().Publish(w.ctx, client.Message{Subject: "a", Key: []byte("ann"), Value: []byte("secret")}))
	w.publishNamed(acked, "last")
	for _, m := range w.machines {
		m.stop()
		m.corruptText("doomed")
	}
	w.checkLost(acked, "doomed secret")
	w.eraseKey("ann", "secret")
	w.checkLost(acked, "doomed secret")
}

// A producer stays connected while one of its acked records is lost.
func TestProducerContinuesAfterALoss(t *testing.T) {
	w, acked := newCluster(t, 3), ledger{}
	w.create(&adminv1.Stream{Name: "a"})
	c := w.connect()
	w.publishMore(c, "a", 2, acked)
	acked["doomed"] = place{0, must(c.Publish(w.ctx, client.Message{Subject: "a", Value: []byte("doomed")})).Offset}
	time.Sleep(time.Second)
	for _, m := range w.machines {
		m.cutPower()
		m.corruptText("doomed")
	}
	w.checkLost(acked, "doomed")
	w.succeeds("publish", 20*time.Second, publishOne(c, "a"))
}

// awaitReplicas waits until the first stream has that many replicas, and does not move.
func (w *world) awaitReplicas(count int) {
	w.await("move", 10*time.Second, func() error {
		if at := w.leadersCatalog().Streams[1].Partitions[0]; len(at.Nodes) != count || at.Target != nil {
			return fmt.Errorf("the partition is at %+v", at)
		}
		return nil
	})
}

// Nobody has read the corrupt records yet.
func TestShrinkingKeepsTheGoodCopies(t *testing.T) {
	w, acked := newCluster(t, 3), ledger{}
	w.create(&adminv1.Stream{Name: "a"})
	w.publishNamed(acked, "record-1", "record-2", "record-3")
	w.publishMore(w.connect(), "a", 100, acked) // seals their segment
	for _, m := range w.machines {
		m.stop()
		m.corruptText(fmt.Sprint("record-", m.id))
	}
	w.heal()
	w.await("recovery", time.Minute, w.settled)
	w.ok(w.machines[0].setReplicas("a", 1), "shrink")
	w.awaitReplicas(1)
	w.recoversWith(acked)
}

// The survivor of two replicas cannot know whether its torn last write was acked.
func TestTornSurvivorWaitsForAnOperator(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "a", Replicas: 2})
	w.publishNamed(ledger{}, "first", "precious")
	w.machines[0].cutPower()
	w.machines[0].corruptHeader("precious")
	w.machines[1].loseDisk()
	w.heal()
	w.staysLeaderless(2 * time.Minute)
}

// After an erasure the replicas send each other records, and no entries.
func TestSettledRecordLostEverywhere(t *testing.T) {
	w, acked := newCluster(t, 3), ledger{}
	w.create(&adminv1.Stream{Name: "a"})
	w.publishNamed(acked, "first", "record-1", "doomed", "record-2", "record-3", "last")
	for _, m := range w.machines {
		if !must(m.replica(1, 0).Raft.SettleBelow(6, false)) {
			t.Fatal("the entries are not settled")
		}
	}
	w.cutAllPower()
	for _, m := range w.machines {
		for _, text := range []string{"doomed", fmt.Sprint("record-", m.id), fmt.Sprint("record-", m.id%3+1)} {
			m.corruptText(text)
		}
	}
	w.checkLost(acked, "doomed")
	for _, m := range w.machines {
		time.Sleep(30 * time.Second) // for the repairs, and until the last replacement votes
		m.loseDisk()
		w.checkLost(acked, "doomed")
	}
}

func TestStreamWithALostRecordGrows(t *testing.T) {
	w, acked := newCluster(t, 3), ledger{}
	w.create(&adminv1.Stream{Name: "a", Replicas: 1})
	w.publishNamed(acked, "first", "doomed", "third")
	m := w.leader("a")
	m.cutPower()
	m.corruptText("doomed")
	w.heal()
	w.await("recovery", time.Minute, w.settled)
	w.ok(m.setReplicas("a", 3), "grow")
	w.awaitReplicas(3)
	w.checkLost(acked, "doomed")
}

// While a stream grows from one replica, only a learner may have the good copy.
func goodCopyOnALearner(t *testing.T, settled bool, corrupt ...string) {
	w, acked := newCluster(t, 3), ledger{}
	w.create(&adminv1.Stream{Name: "a", Replicas: 1})
	voter := w.leader("a")
	w.machines[voter.id%3].refuseNewLogs() // voters are added in pairs, so the third node stays a learner
	w.ok(voter.setReplicas("a", 3), "grow")
	time.Sleep(5 * time.Second)
	if g := voter.replica(1, 0).Raft.Group(); !g.OnlyVoter() || len(g.Members()) != 3 {
		t.Fatalf("members %v, want one voter and two learners", g.Members())
	}
	w.publishNamed(acked, "record-1", "record-2", "record-3")
	if settled && !must(w.machines[(voter.id+1)%3].replica(1, 0).Raft.SettleBelow(3, false)) {
		t.Fatal("the learner still has the entries")
	}
	voter.cutPower()
	for _, text := range corrupt {
		voter.corruptHeader(text)
	}
	w.recoversWith(acked)
}

func TestLearnerRepairsAnEntry(t *testing.T)      { goodCopyOnALearner(t, false, "record-1") }
func TestLearnerRepairsTheLastWrite(t *testing.T) { goodCopyOnALearner(t, false, "record-3") }

func TestSettledLearnerRepairsTheLastWrite(t *testing.T) { goodCopyOnALearner(t, true, "record-3") }
func TestSettledLearnerRepairsBoth(t *testing.T)         { goodCopyOnALearner(t, true, "record-3", "record-1") }

// A leader stands still while its partition moves away, and then partly back. It takes a new replica for its old voter.
func TestNewReplicaRefusesARemovedLeader(t *testing.T) {
	w, acked := newCluster(t, 5), ledger{}
	w.create(&adminv1.Stream{Name: "a"})
	old, returning, witness := w.machines[0], w.machines[1], w.machines[2]
	if w.leader("a") != old || returning.replica(1, 0) == nil {
		t.Fatal("the stream is not on nodes 1 and 2, led by 1")
	}
	move := func(target ...uint64) {
		w.ok(witness.node().Catalog.MoveReplicas(w.ctx, []catalog.Move{{Group: 1, Target: target}}), "move")
		time.Sleep(15 * time.Second)
	}
	returning.kill()
	w.publishNamed(acked, "first") // the leader keeps trying to send this record
	old.disk.Hung = true
	go old.replica(1, 0).Raft.Group().Barrier(w.ctx)
	old.isolate()
	returning.start()
	time.Sleep(15 * time.Second)
	move(3, 4, 5)
	w.publishNamed(acked, "second")
	returning.refuseNewLogs()
	move(3, 4, 2)

	w.net.Heal()
	for _, a := range w.machines[:2] {
		for _, b := range w.machines[2:] {
			w.net.Cut(a.ip, b.ip)
			w.net.Cut(b.ip, a.ip)
		}
	}
	returning.repair()
	time.Sleep(time.Minute)
	if last := returning.replica(1, 0).Raft.Log().Bounds().Last; last != 0 {
		t.Errorf("the new replica has taken %d entries from a leader that was removed", last)
	}
	w.recoversWith(acked)
}

// Any entries are corrupt, on any nodes. Exactly the records without a good copy are lost.
func TestAnyCorruption(t *testing.T) {
	w, acked := newCluster(t, 3), ledger{}
	w.create(&adminv1.Stream{Name: "a"})
	for range 3 {
		for range 1 + rand.N(3) { // the logs get several terms and different lengths
			w.heal()
			w.await("recovery", time.Minute, w.settled)
			pick((*machine).stop, (*machine).cutPower, func(*machine) {})(pick(w.machines...))
			for range 1 + rand.N(3) {
				w.publishNamed(acked, fmt.Sprintf("<record %d>", len(acked)))
			}
		}
		for _, m := range w.machines {
			pick((*machine).stop, (*machine).cutPower, (*machine).cutPower)(m)
		}
		good, lost, share := ledger{}, ledger{}, pick(0.1, 0.3, 0.6)
		for _, m := range w.machines {
			m.corruptShare(share)
			m.addGoodCopies(good, acked)
		}
		for name, at := range acked {
			if !good.has(name) {
				lost[name] = at
			}
		}
		w.checkLost(acked, namesOf(lost)...)
	}
}

// corruptShare corrupts entries of the first partition, except in the last write: that would look like a torn one.
func (m *machine) corruptShare(share float64) {
	frames := m.frames("partitions/1/")
	last := slices.MaxFunc(frames, func(a, b frame) int { return cmp.Compare(a.index(), b.index()) })
	for _, f := range frames {
		if (f.file != last.file || f.position < last.synced()) && rand.Float64() < share {
			m.flip(f, pick(0, 40)) // in the checksum or the time, so that frames finds the next one
		}
	}
}

// addGoodCopies adds the acked records that the disk can return.
func (m *machine) addGoodCopies(good, acked ledger) {
	log := must(storage.Inspect(storage.Config{FS: m.disk.Files(), Dir: "partitions/1"}))
	defer log.Close()
	for name, at := range acked {
		_ = log.EntryAt(storage.Offset(at.offset), 0, func(e storage.Entry) error {
			if bytes.Contains(e.Payload, []byte(name)) {
				good[name] = at
			}
			return nil
		})
	}
}
