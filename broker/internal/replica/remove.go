package replica

import (
	"crypto/rand"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/replica/erase"
	"github.com/tidewire/tidewire/internal/record/offsets"
	"github.com/tidewire/tidewire/storage"
)

// Remove takes records from all readers, for good. It works only on the leader, and returns when a majority has stored that. The records leave the
// disks with the next erasure that CollectRemoved begins; with soon, without delay.
func (p *Partition) Remove(records offsets.Set, soon bool) error {
	return p.remove(erase.Remove(records, soon))
}

// Drop is Remove with the commands of erase.Drop.
func (p *Partition) Drop(records offsets.Set, consumed bool) error {
	return p.remove(erase.Drop(records, consumed))
}

func (p *Partition) remove(commands [][]byte) error {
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

// FollowRemovals has tell called with the records that are removed from now on, until stop. tell must not block. If the replica skips removals
// because it gets a snapshot, Erasures.Changes rises.
func (p *Partition) FollowRemovals(tell func(offsets.Set)) (stop func()) {
	e := &p.Erasures
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.watchers == nil {
		e.watchers = make(map[*func(offsets.Set)]struct{})
	}
	e.watchers[&tell] = struct{}{}
	return func() {
		e.mu.Lock()
		defer e.mu.Unlock()
		delete(e.watchers, &tell)
	}
}

// Revision returns erase.State.Revision and Deletions.
func (e *Erasures) Revision() (removals, deletions uint64) {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.state.Revision(), e.state.Deletions()
}

// Removals is erase.State.Removals.
func (e *Erasures) Removals() uint64 {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.state.Removals()
}

// Consumed is erase.State.Consumed.
func (e *Erasures) Consumed() offsets.Set {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.state.Consumed()
}

// Unfinished reports whether an erasure has not ended, or removed records wait for one.
func (e *Erasures) Unfinished() bool { return e.unfinished.Load() }

// matcher finds those records.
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
	// collectAfter is how long removed records wait for an erasure, unless they have to leave soon. Meanwhile retention often deletes their segments.
	collectAfter = 5 * time.Minute
	// manyRemoved is how many ranges of removed records may wait. Each removal copies them.
	manyRemoved = 1 << 16
	// collectAgain is how long an erasure of removed records delays the next one. It is unfinished for so long if a replica is down.
	collectAgain = 10 * time.Minute
)

// CollectRemoved begins an erasure of the removed records of a partition that this node leads, if it is time. It leaves half of erase.MaxErasures
// to clients. Only one goroutine may call it.
func (p *Partition) CollectRemoved(now time.Time) error {
	e := &p.Erasures
	e.mu.Lock()
	removed, soon := e.state.Removed()
	begun := e.state.Erasures()
	e.mu.Unlock()
	if len(removed) == 0 {
		return nil
	}
	if e.waiting.IsZero() {
		e.waiting = now
	}
	due := soon || len(removed) > manyRemoved || now.Sub(e.waiting).Abs() > collectAfter
	busy := len(begun) >= erase.MaxErasures/2 || slices.ContainsFunc(begun, func(one erase.Erasure) bool {
		return len(one.Offsets) > 0 && now.Sub(time.UnixMilli(one.Began)).Abs() < collectAgain
	})
	if !due || busy {
		return nil
	}
	e.waiting = time.Time{}
	return p.Raft.Control(erase.Collect("removed-"+rand.Text(), now.UnixMilli()))
}
