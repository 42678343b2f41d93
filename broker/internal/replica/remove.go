package replica

import (
	"crypto/rand"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/replica/erase"
	"github.com/tidewire/tidewire/internal/record/offsets"
	"github.com/tidewire/tidewire/storage"
)

// Remove permanently hides records from all readers. It works only on the leader, and returns when a majority has
// stored the removal.
//
// Removed records stay on the disks until an erasure rewrites their segments (erasures.go). CollectRemoved begins one
// erasure for many removals: after collectAfter, or without that delay if soon is true.
func (p *Partition) Remove(records offsets.Set, soon bool) error {
	return p.commitRemoval(erase.Remove(records, soon))
}

// Drop does what Remove does, for records that a rule of the stream removes, such as a limit per subject. consumed says
// that they are removed because consumers have acked them; see erase.Drop.
func (p *Partition) Drop(records offsets.Set, consumed bool) error {
	return p.commitRemoval(erase.Drop(records, consumed))
}

// commitRemoval commits the commands of a removal. It refuses streams with tiered storage.
func (p *Partition) commitRemoval(commands [][]byte) error {
	if len(commands) == 0 {
		return nil
	}
	if st := p.Stream(); st.Tiering != nil || p.Tiered() {
		return ErrNoErasure(st)
	}
	for _, command := range commands {
		if err := p.Raft.Control(command); err != nil {
			return err
		}
	}
	return nil
}

// FollowRemovals calls notify with the offsets of each later removal, until the caller calls stop. notify must not
// block. If the replica installs a snapshot, it misses removals, and Erasures.Changes rises instead.
func (p *Partition) FollowRemovals(notify func(offsets.Set)) (stop func()) {
	e := &p.Erasures
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.watchers == nil {
		e.watchers = make(map[*func(offsets.Set)]struct{})
	}
	e.watchers[&notify] = struct{}{}
	return func() {
		e.mu.Lock()
		defer e.mu.Unlock()
		delete(e.watchers, &notify)
	}
}

// Revision returns two counters by which a caller notices that records were removed; see erase.State.Revision and
// erase.State.Deletions.
func (e *Erasures) Revision() (removals, deletions uint64) {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.state.Revision(), e.state.Deletions()
}

// Removals returns a number that is 0 if no record was ever removed or erased; see erase.State.Removals.
func (e *Erasures) Removals() uint64 {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.state.Removals()
}

// Consumed returns the offsets that Drop has removed as consumed; see erase.State.Consumed.
func (e *Erasures) Consumed() offsets.Set {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.state.Consumed()
}

// Unfinished reports whether an erasure has not ended, or removed records wait for one.
func (e *Erasures) Unfinished() bool { return e.unfinished.Load() }

// matcher returns a matcher for the erased and removed records that may still be on the disk, and that readers must not
// get.
func (e *Erasures) matcher() *erase.Matcher {
	e.mu.Lock()
	defer e.mu.Unlock()
	return erase.NewMatcher(e.hidden)
}

// removed reports whether the record at an offset was removed, and may still be on the disk.
func (e *Erasures) removed(o storage.Offset) bool {
	if uint64(o) >= e.end.Load() {
		return false
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.ContainsFunc(e.hidden, func(one erase.Erasure) bool { return one.Offsets.Has(uint64(o)) })
}

const (
	// collectAfter is how long removed records wait for an erasure, unless they have to leave soon. Meanwhile retention
	// often deletes their segments.
	collectAfter = 5 * time.Minute
	// maxWaitingRanges is how many ranges of removed records may wait for an erasure. It is limited because each
	// removal copies them.
	maxWaitingRanges = 1 << 16
	// collectRetry is how long an unfinished erasure of removed records delays the next one. An erasure takes that long
	// if a replica is down.
	collectRetry = 10 * time.Minute
)

// CollectRemoved begins an erasure of the removed records of a partition that this node leads, if it is time. It leaves
// half of erase.MaxErasures to clients. Only one goroutine may call it.
func (p *Partition) CollectRemoved(now time.Time) error {
	e := &p.Erasures
	e.mu.Lock()
	removed, soon := e.state.Removed()
	begun := e.state.Erasures()
	e.mu.Unlock()
	if len(removed) == 0 {
		return nil
	}
	if e.removedSince.IsZero() {
		e.removedSince = now
	}
	due := soon || len(removed) > maxWaitingRanges || now.Sub(e.removedSince).Abs() > collectAfter
	recentCollection := func(one erase.Erasure) bool {
		return len(one.Offsets) > 0 && now.Sub(time.UnixMilli(one.Began)).Abs() < collectRetry
	}
	busy := len(begun) >= erase.MaxErasures/2 || slices.ContainsFunc(begun, recentCollection)
	if !due || busy {
		return nil
	}
	e.removedSince = time.Time{}
	return p.Raft.Control(erase.Collect("removed-"+rand.Text(), now.UnixMilli()))
}
