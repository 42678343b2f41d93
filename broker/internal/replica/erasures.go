package replica

import (
	"bytes"
	"context"
	"errors"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/replica/erase"
	"github.com/tidewire/tidewire/broker/internal/replica/latest"
	"github.com/tidewire/tidewire/broker/internal/replica/tier"
	"github.com/tidewire/tidewire/internal/record/offsets"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// An erasure removes records of a partition from the disks of all its replicas. It has three steps, and continues after
// any node was down or killed:
//
//  1. The leader commits which records are to be erased (eraseHere).
//  2. Each replica removes these records from its files (SweepErasures). A replica that is down does it when it is
//     back.
//  3. When no replica has them any more, not even one that moves away, the leader commits the end of the erasure
//     (EndErasures).

// replicated is the state that is replicated together with a partition: its consumers, its erasures, and which of its
// records are in the object store (raft.Attachment).
type replicated Partition

// Apply implements raft.Attachment.
func (r *replicated) Apply(data []byte) error {
	switch {
	case erase.Written(data):
		return r.Erasures.apply(data)
	case tier.Written(data):
		return r.Tier.Apply(data)
	}
	return r.Attached.Apply(data)
}

// LogStart implements raft.Truncator.
func (r *replicated) LogStart(data []byte) storage.Offset {
	r.Erasures.mu.Lock()
	defer r.Erasures.mu.Unlock()
	return r.Erasures.state.LogStart(data)
}

// Skip implements raft.Skipper.
func (r *replicated) Skip() { r.Attached.Skip() }

// Snapshot implements raft.Attachment. The snapshot has up to three parts, in this order: a line for the objects in the
// object store, a line for the erasures, and the consumers. A line is left out if it has nothing to say.
func (r *replicated) Snapshot() []byte {
	all := r.Attached.Snapshot()
	for _, line := range [][]byte{r.Erasures.snapshot(), r.Tier.Snapshot()} {
		if line != nil {
			all = slices.Concat(line, []byte("\n"), all)
		}
	}
	return all
}

// Restore implements raft.Attachment.
func (r *replicated) Restore(data []byte) error {
	var moved, erased []byte
	if tier.Written(data) {
		moved, data, _ = bytes.Cut(data, []byte("\n"))
	}
	if erase.Written(data) {
		erased, data, _ = bytes.Cut(data, []byte("\n"))
	}
	if err := errors.Join(r.Tier.Restore(moved), r.Erasures.restore(erased)); err != nil {
		return err
	}
	return r.Attached.Restore(data)
}

// Erasures is what this node knows of the erasures of one partition. To "sweep" is to rewrite the segments without the
// erased records.
//
// A sweep counts only until the next "refill": an event that may bring erased records back to this replica. That is a
// copy of the log from another replica, a repair, or a change of the early erasures.
type Erasures struct {
	replicas *Replicas
	openID   uint64 // differs each time the partition is opened

	Expire       atomic.Bool   // the partition may have records that expire
	notingExpiry atomic.Bool   // a goroutine is committing Expire; see ExpectExpiry
	end          atomic.Uint64 // all erased or removed records that may still be on a disk are below this offset
	changes      atomic.Uint64 // see Changes

	unfinished atomic.Bool   // hidden is not empty; end may still be 0
	following  atomic.Bool   // a goroutine of inBackground is running
	asked      atomic.Uint64 // the sequence number of the last request for the leader's deletions
	away       atomic.Uint64 // rises while the replica may miss deletions (returned.go)

	mu           sync.Mutex
	missed       <-chan struct{} // closed when the running askMissedDeletions ends; nil if none runs
	state        erase.State
	hidden       []erase.Erasure                 // what readers must not get: state.Hidden, early and earlyRemoved
	early        []erase.Erasure                 // committed, but not applied here (deletions.go)
	earlyAt      time.Time                       // when the leader last changed early
	watchers     map[*func(offsets.Set)]struct{} // the callbacks of Partition.FollowRemovals
	swept        map[string]bool                 // erasures whose records are gone here, by Instance
	keylessSwept map[string]bool                 // erasures whose records without a key are gone here (sparekeys.go)
	// sweptAtRefill is the number of refills for which swept and keylessSwept hold: Raft.Restored plus refills.
	sweptAtRefill uint64
	waitReason    string       // why the other erasures are not swept yet; empty if unknown
	sweep         *erase.Sweep // the running sweep, or nil

	earlyRemoved offsets.Set // removals that are committed, but not applied here; guarded by mu
	answered     uint64      // the sequence number of the request that early and earlyRemoved come from

	removedSince time.Time // since when removed records wait for an erasure; only CollectRemoved uses it

	// Only SweepErasures uses these fields.
	sweeping   []erase.Erasure          // the erasures that the running sweep covers
	highs      map[raft.ServerID]uint64 // the high watermarks of the other replicas; see AskHighs
	sweepBegan time.Time

	expiring   sync.Mutex // held by ExpireRecords; guards the fields below
	expiry     *erase.Expiry
	keeper     *latest.Keeper // the keeper for which expiry was made
	lastExpiry time.Time      // when expiry ran last

	repairing atomic.Int32  // repairs that may bring erased records from another replica
	refills   atomic.Uint64 // rises when a repair ends or early changes, so that the replica sweeps again
}

// beginRepair notes that a repair begins, which may bring erased records back. The caller calls ended afterwards.
func (e *Erasures) beginRepair() (ended func()) {
	e.repairing.Add(1)
	return func() {
		// Count the refill before the repair ends. ErasuresHere reads the two in the opposite order, so it sees at
		// least one of them, and never reports a sweep from before the repair as valid.
		e.refills.Add(1)
		e.repairing.Add(-1)
		e.replicas.ErasuresChanged()
	}
}

// removalLimit returns an offset from which on no replica removes records because they were erased or have expired.
func (e *Erasures) removalLimit() storage.Offset {
	// Any record may expire.
	if e.Expire.Load() {
		return math.MaxUint64
	}
	return storage.Offset(e.end.Load())
}

// publishLocked recomputes what readers must not get, after a change of the state.
func (e *Erasures) publishLocked() {
	var end storage.Offset
	e.endEarlyLocked()
	e.hidden = append(slices.Clip(e.state.Hidden()), e.early...)
	if len(e.earlyRemoved) > 0 {
		e.hidden = append(e.hidden, erase.Erasure{Offsets: e.earlyRemoved, Below: storage.Offset(e.earlyRemoved.End())})
	}
	e.unfinished.Store(len(e.hidden) > 0)
	for _, one := range e.hidden {
		end = max(end, one.Below)
	}
	e.end.Store(uint64(end))
	e.Expire.Store(e.state.Expire())
}

// Changes returns a number that rises when an erasure by subject or key begins, or may have begun. Records that were
// read before that may be erased.
func (e *Erasures) Changes() uint64 { return e.changes.Load() }

func (e *Erasures) apply(data []byte) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	wasUnfinished := e.Unfinished()
	change, err := e.state.Change(data)
	e.publishLocked()
	if change.Matched {
		e.changes.Add(1)
	}
	if len(change.Removed) > 0 {
		for notify := range e.watchers {
			(*notify)(change.Removed)
		}
	}
	// A further removal that is not urgent wakes nobody, because the goroutines also poll.
	_, urgent := e.state.Removed()
	furtherRemoval := len(change.Removed) > 0 && wasUnfinished
	if urgent || !furtherRemoval {
		e.replicas.ErasuresChanged()
	}
	return err
}

func (e *Erasures) snapshot() []byte {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.state.Snapshot()
}

func (e *Erasures) restore(data []byte) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	err := e.state.Restore(data)
	e.publishLocked()
	e.changes.Add(1)
	if e.Unfinished() { // each wake-up costs a pass over all partitions
		e.replicas.ErasuresChanged()
	}
	return err
}

// All returns the erasures that have begun and not ended.
func (e *Erasures) All() []erase.Erasure {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.state.Erasures()
}

// ErasuresChanged wakes the goroutines that sweep partitions and end erasures. It does not block.
func (rs *Replicas) ErasuresChanged() {
	env.Signal(rs.SweepSoon)
	env.Signal(rs.EndSoon)
}

// unswept returns the erasures whose records may still be here, and the number of refills so far. If that number has
// changed, it first forgets all earlier sweeps.
func (p *Partition) unswept() (left []erase.Erasure, refills uint64) {
	e := &p.Erasures
	refills = p.Raft.Restored() + e.refills.Load()
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.swept == nil || e.sweptAtRefill != refills {
		e.swept = make(map[string]bool)
		e.sweptAtRefill = refills
		e.sweep = nil
		e.keylessSwept = nil
	}
	for _, one := range slices.Concat(e.state.Erasures(), e.early) {
		if !e.swept[one.Instance()] {
			left = append(left, one)
		}
	}
	return left, refills
}

// SetWaitReason stores why the sweep cannot continue, for ErasureProgress.Why.
func (e *Erasures) SetWaitReason(why string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.waitReason = why
}

// markSwept notes that the records of the given erasures are gone here. refills is what unswept returned before the
// sweep. If records have arrived since, the sweep does not count.
func (e *Erasures) markSwept(gone []erase.Erasure, refills uint64) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.sweptAtRefill != refills {
		return
	}
	swept := make(map[string]bool)
	keyless := make(map[string]bool)
	for _, one := range slices.Concat(e.state.Erasures(), e.early) { // not those that have ended
		// A sweep with Keyless has spared the records with a key, so it counts only for keylessSwept.
		i := slices.IndexFunc(gone, func(g erase.Erasure) bool { return g.Instance() == one.Instance() })
		sweptFully := i >= 0 && !gone[i].Keyless
		swept[one.Instance()] = e.swept[one.Instance()] || sweptFully
		keyless[one.Instance()] = e.keylessSwept[one.Instance()] || i >= 0
	}
	e.swept = swept
	e.keylessSwept = keyless
	e.waitReason = ""
	e.sweep = nil
}

// ErasureProgress is what a replica says about the erasures of its partition.
type ErasureProgress struct {
	Clean []string `json:"clean,omitempty"` // the IDs of the erasures whose records are gone here
	// Waiting has the IDs of the erasures that continue here when all replicas have caught up.
	Waiting []string `json:"waiting,omitempty"`
	// Instances has erase.Erasure.Instance of those in Clean.
	Instances []string `json:"instances,omitempty"`
	// Run changes when records come to the replica from others, and when the node starts.
	Run  uint64 `json:"run"`
	Left int64  `json:"left,omitempty"` // about how many bytes the sweep still has to read
	Why  string `json:"why,omitempty"`  // why the sweep does not continue
}

// answerErased answers peer.AskErased with the progress of this node's replica of a Raft group.
func (rs *Replicas) answerErased(_ context.Context, group uint64) (ErasureProgress, error) {
	p := rs.Partitions.Group(group)
	if p == nil { // its files may be here nevertheless
		return ErasureProgress{Why: "the replica is starting, or has moved and is not removed yet"}, nil
	}
	return rs.ErasuresHere(p), nil
}

// ErasuresHere says how far this node's replica is with the erasures.
func (rs *Replicas) ErasuresHere(p *Partition) ErasureProgress {
	e := &p.Erasures
	importing := p.Raft.Importing() || e.repairing.Load() > 0
	e.mu.Lock()
	defer e.mu.Unlock()
	refills := p.Raft.Restored() + e.refills.Load()
	r := ErasureProgress{Run: e.openID + refills, Why: e.waitReason}
	if r.Why == "" && len(e.early) > 0 && time.Since(e.earlyAt) > fullFollowerCatchUpTime && p.Raft.Group().RefusesRecords() {
		r.Why = "its disk is full: it erases the records that it has, and confirms that when it has caught up"
	}
	if e.sweep != nil {
		r.Left = e.sweep.Left()
	}
	for _, one := range e.state.Erasures() {
		// Report an erasure as clean only if no records have arrived since its sweep, and none are arriving. The leader
		// ends the erasure when all replicas report that.
		if e.swept[one.Instance()] && e.sweptAtRefill == refills && !importing {
			r.Clean = append(r.Clean, one.ID)
			r.Instances = append(r.Instances, one.Instance())
		} else if e.keylessSwept[one.Instance()] && !e.swept[one.Instance()] && e.sweep == nil {
			// Only the records without a key are gone, and no sweep runs for the others.
			r.Waiting = append(r.Waiting, one.ID)
		}
	}
	return r
}
