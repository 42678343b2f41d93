package raft

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

// TestFaults publishes to three replicas while the network, the disks and the processes fail, one after the other, and while some requests
// arrive late and twice. Then it checks that every acknowledged record is there, once and at its offset, and that the replicas hold the
// same bytes. TIDEWIRE_SEED repeats the choices of a run, but not its timing.
func TestFaults(t *testing.T) {
	seed := uint64(time.Now().UnixNano())
	if s := os.Getenv("TIDEWIRE_SEED"); s != "" {
		var err error
		seed, err = strconv.ParseUint(s, 0, 64)
		must(t, err)
	}
	t.Logf("TIDEWIRE_SEED=%d", seed)
	w := &faultTest{t: t, random: rand.New(rand.NewPCG(seed, 0)), acked: make(map[storage.Offset]record)}
	w.trio = newTrio(t, func(_ ServerID, c *PartitionConfig) {
		c.InFlight = 2
		c.Committed = func(done []*Pending) {
			for _, pend := range done {
				pend.Owner.(chan *Pending) <- pend
			}
		}
	}, func(c *storage.Config) { c.SegmentBytes = 256 << 10 }, realSyncs)
	defer w.close() // before the cleanup of the nodes that the faults create
	w.net.mu.Lock()
	w.net.repeats = true
	w.net.mu.Unlock()
	w.leader()

	stop := make(chan struct{})
	var producers sync.WaitGroup
	for id := range uint64(4) {
		producers.Go(func() { w.produce(id+1, stop) })
	}
	faults := []func(){w.cutOff, w.oneWay, w.slowDisk, w.kill, w.restart, w.behindTheLogStart, w.transfer}
	for _, i := range append(w.random.Perm(len(faults)), w.random.Perm(len(faults))...) {
		faults[i]()
	}
	close(stop)
	producers.Wait()
	w.check()
}

// A leader that has not noticed its successor lacks the newest records, so it refuses a producer's next batch. Nothing is lost.
func TestDeposedLeaderSeesASequenceGap(t *testing.T) {
	watchTrio(t, nil, func(t *testing.T, w *watchedTrio) {
		old, successor := w.replicas["1.1"], w.replicas["2.1"]
		pending := func(sequence uint64) *Pending { return &Pending{Producer: 99, Sequence: sequence, Count: 1} }
		first := old.publish(pending(0), batch(99, 0, 100))
		must(t, first.Err)
		pass(campaignDelay)
		w.silence("1.1")
		must(t, successor.Group().Campaign())
		pass(campaignDelay)
		must(t, successor.publish(pending(1), batch(99, 1, 100)).Err)
		wantErr(t, old.Publish(pending(2), batch(99, 2, 100)), ErrSequenceGap)
		if last := successor.publish(pending(2), batch(99, 2, 100)); last.Err != nil || last.Offset != first.Offset+2 {
			t.Fatalf("offset %d after %d: %v", last.Offset, first.Offset, last.Err)
		}
	})
}

type record struct{ producer, sequence uint64 }

type faultTest struct {
	*trio
	t      *testing.T
	random *rand.Rand

	mu    sync.Mutex // also guards trio.replicas
	acked map[storage.Offset]record
}

const recordBytes = 2000

// produce publishes the records of one producer to the leader, one after the other. It sends a record again until it is acknowledged.
func (w *faultTest) produce(id uint64, stop <-chan struct{}) {
	answer := make(chan *Pending, 1)
	var ackedIn storage.Term
	for sequence := uint64(0); ; {
		select {
		case <-stop:
			return
		default:
		}
		for _, server := range trioIDs {
			w.mu.Lock()
			p := w.replicas[server]
			w.mu.Unlock()
			if p == nil { // the test has failed, and has closed the replicas
				return
			}
			p.Partition.mu.Lock()
			deposed := p.term != 0 && p.term < ackedIn
			p.Partition.mu.Unlock()
			pend := &Pending{Producer: id, Sequence: sequence, Count: 1, Owner: answer}
			if err := p.Publish(pend, batch(id, sequence, recordBytes)); err != nil {
				if deposed && errors.Is(err, ErrSequenceGap) { // see TestDeposedLeaderSeesASequenceGap
					continue
				}
				if errors.Is(err, ErrSequenceGap) || errors.Is(err, ErrBadSequence) || errors.Is(err, ErrProducerExpired) {
					w.t.Errorf("producer %d at %d, on %s: %v", id, sequence, server, err)
					return
				}
				continue
			}
			if pend = <-answer; pend.Err != nil {
				continue
			}
			w.mu.Lock()
			if had, ok := w.acked[pend.Offset]; ok {
				w.t.Errorf("offset %d was acknowledged for %v and for %v", pend.Offset, had, record{id, sequence})
			}
			w.acked[pend.Offset] = record{id, sequence}
			w.mu.Unlock()
			sequence, ackedIn = sequence+1, pend.Term
		}
		time.Sleep(time.Millisecond) // limits the load, and is the pause before looking for the leader again
	}
}

func (w *faultTest) any() ServerID { return trioIDs[w.random.IntN(len(trioIDs))] }

func (w *faultTest) count() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.acked)
}

// progress waits until n more records are acknowledged.
func (w *faultTest) progress(n int) {
	before := w.count()
	eventually(w.t, "acknowledgements", func() bool { return w.count() >= before+n })
}

func (w *faultTest) cutOff() {
	id := w.leader().id()
	w.t.Logf("the leader %s is isolated", id)
	w.net.isolate(id, true)
	w.progress(100)
	w.net.isolate(id, false)
	w.progress(20)
}

func (w *faultTest) oneWay() {
	both := w.random.Perm(len(trioIDs))
	from, to := trioIDs[both[0]], trioIDs[both[1]]
	w.t.Logf("messages from %s do not reach %s", from, to)
	w.net.lose(from, to, true)
	w.progress(100)
	w.net.lose(from, to, false)
	w.progress(20)
}

func (w *faultTest) slowDisk() {
	id := w.any()
	w.t.Logf("the disk of %s hangs", id)
	pause := time.Duration(w.random.IntN(500)) * time.Millisecond
	held, release := w.replicas[id].node.fs.holdSync()
	before := w.count()
	// A server that leads, or has just been elected, continues to lead, and no batch is answered meanwhile.
	leads := func() bool { return w.replicas[id].Group().Leader() == id }
	eventually(w.t, "acknowledgements without "+string(id), func() bool { return leads() || w.count() >= before+100 })
	if leads() {
		<-held
		time.Sleep(pause)
	}
	release()
	w.progress(20)
}

// kill restarts a replica from the contents of its disk at some moment, with damage in the last write.
func (w *faultTest) kill() {
	id := w.any()
	w.t.Logf("%s is killed", id)
	w.net.isolate(id, true) // nothing that it sends after that moment may arrive
	old := w.replicas[id]
	killed := old.node.copyKilled()
	w.tear(killed)
	w.progress(20)
	w.replace(id, old, killed)
}

// tear damages the last write on a disk.
func (w *faultTest) tear(n *testNode) {
	files, err := filepath.Glob(filepath.Join(n.dir, "partitions", "1", "*.seg"))
	must(w.t, err)
	if len(files) == 0 {
		return
	}
	last := slices.Max(files)
	b, err := os.ReadFile(last)
	must(w.t, err)
	if end := len(bytes.TrimRight(b, "\x00")); end > recordBytes {
		b[end-100] ^= 1
		must(w.t, os.WriteFile(last, b, 0o600))
	}
}

func (w *faultTest) restart() {
	id := w.any()
	w.t.Logf("%s restarts", id)
	old := w.replicas[id]
	old.Close()
	old.node.close()
	w.progress(20)
	w.replace(id, old, old.node)
}

func (w *faultTest) replace(id ServerID, old *testPartition, n *testNode) {
	old.Close()
	n.open()
	snapshots := n.log.Snapshots()
	covered := len(snapshots) > 0 && snapshots[len(snapshots)-1].Index >= n.log.Bounds().Last
	w.mu.Lock()
	w.trio.start(id, n)
	w.mu.Unlock()
	w.net.isolate(id, false)
	eventually(w.t, "the full log of "+string(id), func() bool { return n.group().Missing() == rpc.Position{} })
	if covered { // damage that a snapshot covers is not cut off: it stays until the node repairs it
		eventually(w.t, "the repair of "+string(id), func() bool {
			left, _ := w.replicas[id].repair()
			return len(left) == 0
		})
	}
	w.progress(20)
}

// behindTheLogStart isolates a follower until the entries that it needs are deleted.
func (w *faultTest) behindTheLogStart() {
	id := w.any()
	w.t.Logf("%s is away while the log start moves", id)
	w.net.isolate(id, true)
	last := w.replicas[id].node.log.Bounds().Last
	eventually(w.t, "the log start", func() bool {
		leader := w.leader(id)
		_, _ = leader.Retain(Retention{Records: 50}, nil) // fails if it loses leadership meanwhile
		return leader.node.log.Bounds().First > last+1
	})
	w.net.isolate(id, false)
	w.progress(20)
}

func (w *faultTest) transfer() {
	leader := w.leader()
	err := leader.Group().Transfer(w.t.Context(), "")
	w.t.Logf("%s transfers leadership: %v", leader.id(), err)
	w.progress(20)
}

func (w *faultTest) check() {
	var end storage.Offset
	for o := range w.acked {
		end = max(end, o+1)
	}
	for id, p := range w.replicas {
		eventually(w.t, "replica "+string(id), func() bool { return p.HighWatermark() >= end })
	}
	// A request that is repeated late can still cause an election. Then Confirm fails, and is called again.
	confirm := func(p *testPartition) {
		eventually(w.t, "the confirmation of "+string(p.id()), func() bool { return p.Group().Confirm(w.t.Context()) == nil })
	}
	leader := w.leader()
	confirm(leader)
	for id, p := range w.replicas {
		confirm(p)
		if err := sameEntries(leader.node.log, p.node.log, min(leader.Group().Applied(), p.Group().Applied())); err != nil {
			w.t.Errorf("%s and %s: %v", leader.id(), id, err)
		}
		seen := make(map[record]storage.Offset)
		from := p.node.log.Bounds().Start
		for i, s := range p.readAll(recordBytes) {
			o, r := from+storage.Offset(i), record{s.Producer, s.Sequence}
			if s.Offset != o || s.data != string(batch(r.producer, r.sequence, recordBytes)) {
				w.t.Fatalf("%s: offset %d holds record %v with offset %d", id, o, r, s.Offset)
			}
			if want, ok := w.acked[o]; ok && want != r {
				w.t.Fatalf("%s: offset %d holds %v, but %v was acknowledged there", id, o, r, want)
			}
			if other, ok := seen[r]; ok {
				w.t.Fatalf("%s: %v is at both %d and %d", id, r, other, o)
			}
			seen[r] = o
		}
	}
	w.t.Logf("%d records, term %d", len(w.acked), leader.Group().Term())
}

// sameEntries compares the entries of two logs up to an index.
func sameEntries(a, b *storage.Log, to storage.Index) error {
	first := max(a.Bounds().First, b.Bounds().First)
	if first > to {
		return fmt.Errorf("nothing to compare: from %d to %d", first, to)
	}
	for i := first; i <= to; i++ {
		x, errX := a.Entry(i)
		y, errY := b.Entry(i)
		if err := errors.Join(errX, errY); err != nil {
			return err
		}
		if x.Term != y.Term || x.Type != y.Type || x.Base != y.Base || x.Records != y.Records || x.Time != y.Time || !bytes.Equal(x.Payload, y.Payload) {
			return fmt.Errorf("entry %d differs: %d/%d records at %d/%d, terms %d/%d", i, x.Records, y.Records, x.Base, y.Base, x.Term, y.Term)
		}
	}
	return nil
}
