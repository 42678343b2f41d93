package broker

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// damage is what is known to be damaged in the log of a partition. Recovery found it when it opened the log, a reader or another replica met
// it, or the node found it when it checked the segments.
type damage struct {
	mu      sync.Mutex
	ranges  []damagedRange   // in ascending order, with gaps between them
	entries []damagedEntries // also those without records
	state   repairState
	wait    time.Duration // how long the next attempt waits if this one does not repair all
	again   time.Time     // no attempt before
	fresh   bool          // damage was found since the last attempt began
}

// repairState says how the last attempt to repair a partition ended.
type repairState string

const (
	repairRuns  repairState = ""        // there was none since the last damage was found, or it will soon be tried again
	repairWaits repairState = "waiting" // no replica with a good copy has answered
	repairLost  repairState = "lost"    // no other replica has a good copy
	repairNever repairState = "never"   // the stream keeps only the newest records of each key, and nobody knows which were there
)

// damagedEntries are entries to be repaired.
type damagedEntries struct {
	*storage.CorruptError
	never bool // nobody can repair them
}

// damagedRange is the offsets from start up to, and not including, end.
type damagedRange struct{ start, end storage.Offset }

func (r damagedRange) String() string { return fmt.Sprintf("[%d, %d)", r.start, r.end) }

// add notes damage. It returns whether some of the entries were not known to be damaged.
func (d *damage) add(c *storage.CorruptError) (found bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.addRange(damagedRange{c.Start, c.End})
	if slices.ContainsFunc(d.entries, func(e damagedEntries) bool {
		return e.FirstIndex <= c.FirstIndex && e.EndIndex >= c.EndIndex && e.Start <= c.Start && e.End >= c.End
	}) {
		return false
	}
	d.entries = append(d.entries, damagedEntries{CorruptError: c})
	d.state, d.wait, d.again, d.fresh = repairRuns, 0, time.Time{}, true
	return true
}

func (d *damage) addRange(r damagedRange) {
	if r.end <= r.start {
		return // the damaged entries have no records
	}
	i, _ := slices.BinarySearchFunc(d.ranges, r, func(have, r damagedRange) int {
		if have.end < r.start {
			return -1
		}
		return 1
	})
	j := i
	for ; j < len(d.ranges) && d.ranges[j].start <= r.end; j++ {
		r.start, r.end = min(r.start, d.ranges[j].start), max(r.end, d.ranges[j].end)
	}
	d.ranges = slices.Replace(d.ranges, i, j, r)
}

// due returns the damage to be repaired now.
func (d *damage) due(now time.Time) (out []*storage.CorruptError) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if now.Before(d.again) {
		return nil
	}
	d.fresh = false
	for _, e := range d.entries {
		if !e.never {
			out = append(out, e.CorruptError)
		}
	}
	return out
}

// has reports whether damage is still to be repaired.
func (d *damage) has(c *storage.CorruptError) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.ContainsFunc(d.entries, func(e damagedEntries) bool { return e.CorruptError == c })
}

// repairable reports whether another replica may have a good copy.
func (d *damage) repairable() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.state != repairLost
}

// repaired takes over what is left of the damage in a segment that was written again.
func (d *damage) repaired(r *raft.Repaired) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.entries = slices.DeleteFunc(d.entries, func(e damagedEntries) bool {
		return e.FirstIndex >= r.First && e.FirstIndex < r.EndIndex || e.Start < e.End && e.Start >= r.Base && e.Start < r.End
	})
	for _, c := range r.Left {
		d.entries = append(d.entries, damagedEntries{CorruptError: c})
	}
	before := d.ranges
	d.ranges = nil
	for _, have := range before {
		d.addRange(damagedRange{have.start, min(have.end, r.Base)})
		d.addRange(damagedRange{max(have.start, r.End), have.end})
	}
	for _, e := range r.Left {
		d.addRange(damagedRange{e.Start, e.End})
	}
}

// giveUp notes that damage cannot be repaired.
func (d *damage) giveUp(c *storage.CorruptError) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for i := range d.entries {
		d.entries[i].never = d.entries[i].never || d.entries[i].CorruptError == c
	}
}

// tried notes how an attempt to repair everything ended. It returns whether the last one ended differently.
func (d *damage) tried(now time.Time, state repairState) (isNew bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.fresh {
		return false
	}
	isNew = state != d.state
	d.wait = min(max(2*d.wait, repairWait), mostRepairWait)
	d.state, d.again = state, now.Add(d.wait)
	return isNew
}

// stateOf returns what becomes of a damaged range.
func (d *damage) stateOf(r damagedRange) repairState {
	d.mu.Lock()
	defer d.mu.Unlock()
	if slices.ContainsFunc(d.entries, func(e damagedEntries) bool { return !e.never && e.Start < r.end && e.End > r.start }) {
		return d.state
	}
	return repairNever
}

// kept returns the ranges that retention has left, from start on.
func (d *damage) kept(start storage.Offset) (out []damagedRange) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, r := range d.ranges {
		if r.end > start {
			out = append(out, damagedRange{max(r.start, start), r.end})
		}
	}
	return out
}
