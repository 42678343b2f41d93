package replica

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// Damage tracks the corrupt parts of a partition's log, and the attempts to repair them. Corruption is found when the
// log is opened, when a reader or another replica reads it, or when the node checks the segments.
type Damage struct {
	attempt sync.Mutex // held during a repair; taken before mu

	mu          sync.Mutex
	ranges      []DamagedRange   // in ascending order, with gaps between them
	entries     []damagedEntries // includes entries without records
	state       RepairState
	wait        time.Duration // how long the next attempt waits if this one does not repair all
	nextAttempt time.Time     // the earliest time of the next attempt
	foundMore   bool          // damage was found since the last attempt began
}

// RepairState says how the last attempt to repair a partition ended.
type RepairState string

const (
	repairPending RepairState = ""        // no attempt has ended since the last damage was found, or one follows soon
	RepairWaits   RepairState = "waiting" // no replica with a good copy has answered
	RepairLost    RepairState = "lost"    // no other replica has a good copy
	RepairNever   RepairState = "never"   // the stream is compacted, and it is unknown which records the range held
)

// damagedEntries are entries to be repaired.
type damagedEntries struct {
	*storage.CorruptError
	unrepairable bool // they cannot be repaired
}

// DamagedRange is the offsets from start up to, and not including, end.
type DamagedRange struct{ start, end storage.Offset }

func (r DamagedRange) String() string { return fmt.Sprintf("[%d, %d)", r.start, r.end) }

// add notes damage. It returns whether some of the entries were not known to be damaged.
func (d *Damage) add(c *storage.CorruptError) (found bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.addRange(DamagedRange{start: c.Start, end: c.End})
	if slices.ContainsFunc(d.entries, func(e damagedEntries) bool {
		return e.FirstIndex <= c.FirstIndex && e.EndIndex >= c.EndIndex && e.Start <= c.Start && e.End >= c.End
	}) {
		return false
	}
	d.entries = append(d.entries, damagedEntries{CorruptError: c})
	// New damage gets an attempt at once, whatever the earlier attempts have found.
	d.state = repairPending
	d.wait = 0
	d.nextAttempt = time.Time{}
	d.foundMore = true
	return true
}

// addRange adds r to d.ranges, merged with the ranges that it overlaps or touches.
func (d *Damage) addRange(r DamagedRange) {
	if r.end <= r.start {
		return // the damaged entries have no records
	}
	// Find the first range that ends at r.start or later. d.ranges[i:j] are those that r absorbs.
	i, _ := slices.BinarySearchFunc(d.ranges, r, func(have, r DamagedRange) int {
		if have.end < r.start {
			return -1
		}
		return 1
	})
	j := i
	for ; j < len(d.ranges) && d.ranges[j].start <= r.end; j++ {
		r.start = min(r.start, d.ranges[j].start)
		r.end = max(r.end, d.ranges[j].end)
	}
	d.ranges = slices.Replace(d.ranges, i, j, r)
}

// due returns the damage to be repaired now.
func (d *Damage) due(now time.Time) (out []*storage.CorruptError) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if now.Before(d.nextAttempt) {
		return nil
	}
	d.foundMore = false
	for _, e := range d.entries {
		if !e.unrepairable {
			out = append(out, e.CorruptError)
		}
	}
	return out
}

// has reports whether damage is still to be repaired.
func (d *Damage) has(c *storage.CorruptError) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.ContainsFunc(d.entries, func(e damagedEntries) bool { return e.CorruptError == c })
}

// repairable reports whether another replica may have a good copy.
func (d *Damage) repairable() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.state != RepairLost
}

// repaired replaces the known damage of a segment that a repair has rewritten with the damage that remains in it.
func (d *Damage) repaired(r *raft.Repaired) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.entries = slices.DeleteFunc(d.entries, func(e damagedEntries) bool {
		indexInSegment := e.FirstIndex >= r.First && e.FirstIndex < r.EndIndex
		recordsInSegment := e.Start < e.End && e.Start >= r.Base && e.Start < r.End
		return indexInSegment || recordsInSegment
	})
	for _, c := range r.Left {
		d.entries = append(d.entries, damagedEntries{CorruptError: c})
	}
	// Cut the segment's offsets out of each range, and then add the damage that is left. addRange ignores empty pieces.
	before := d.ranges
	d.ranges = nil
	for _, have := range before {
		d.addRange(DamagedRange{start: have.start, end: min(have.end, r.Base)})
		d.addRange(DamagedRange{start: max(have.start, r.End), end: have.end})
	}
	for _, e := range r.Left {
		d.addRange(DamagedRange{start: e.Start, end: e.End})
	}
}

// giveUp notes that damage cannot be repaired.
func (d *Damage) giveUp(c *storage.CorruptError) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for i := range d.entries {
		d.entries[i].unrepairable = d.entries[i].unrepairable || d.entries[i].CorruptError == c
	}
}

// noteAttempt stores the result of a repair attempt, and backs off before the next one. It returns whether the result
// differs from the previous one. It does nothing if more damage was found during the attempt.
func (d *Damage) noteAttempt(now time.Time, state RepairState) (isNew bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.foundMore {
		return false
	}
	isNew = state != d.state
	d.wait = min(max(2*d.wait, repairWait), maxRepairWait)
	d.state = state
	d.nextAttempt = now.Add(d.wait)
	return isNew
}

// retrySoon cancels the backoff, so that the next attempt is due at once.
func (d *Damage) retrySoon() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.wait = 0
	d.nextAttempt = time.Time{}
}

// stateOf returns the repair state of a damaged range.
func (d *Damage) stateOf(r DamagedRange) RepairState {
	d.mu.Lock()
	defer d.mu.Unlock()
	if slices.ContainsFunc(d.entries, func(e damagedEntries) bool {
		return !e.unrepairable && e.Start < r.end && e.End > r.start
	}) {
		return d.state
	}
	return RepairNever
}

// RangesFrom returns the damaged ranges at or after start. With the log start, these are the ones that retention has
// kept.
func (d *Damage) RangesFrom(start storage.Offset) (out []DamagedRange) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, r := range d.ranges {
		if r.end > start {
			out = append(out, DamagedRange{start: max(r.start, start), end: r.end})
		}
	}
	return out
}

// Touches reports whether records of [from, to) are known to be corrupt.
func (d *Damage) Touches(from, to storage.Offset) bool {
	return slices.ContainsFunc(d.RangesFrom(from), func(r DamagedRange) bool { return r.start < to })
}

// FoundDamage notes damage in the log of a partition, and has it repaired if other nodes have replicas. It does not
// block.
func (rs *Replicas) FoundDamage(p *Partition, c *storage.CorruptError) {
	if !p.Damage.add(c) {
		return
	}
	env.Signal(rs.damageFound)
}

// DamagedRecords are damaged records of a partition, as a node tells others and its operator.
type DamagedRecords struct {
	Stream    string      `json:"stream"`
	Partition int         `json:"partition"`
	Start     uint64      `json:"start"`
	End       uint64      `json:"end"`
	State     RepairState `json:"state,omitempty"`
}

// maxDamagedReported is how many damaged ranges a node reports. There may be thousands.
const maxDamagedReported = 5

// Damaged returns the damaged records of living streams, at most maxDamagedReported ranges, and the number of the
// others. It leaves out losses that an operator has dismissed.
func (rs *Replicas) Damaged() (found []DamagedRecords, more int) {
	rs.EachPartition(func(stream string, number int, p *Partition) {
		if p == nil {
			return
		}
		for _, r := range p.Damage.RangesFrom(p.Raft.LocalStart()) {
			state := p.repairState(r)
			known := p.placed().LossOf(uint64(r.start), uint64(r.end))
			if known != nil && !known.Partly {
				state = RepairLost // also if this replica has not found that out yet
			}
			if state == RepairLost && known != nil && known.Dismissed {
				continue
			}
			if len(found) == maxDamagedReported {
				more++
				continue
			}
			found = append(found, DamagedRecords{
				Stream:    stream,
				Partition: number,
				Start:     uint64(r.start),
				End:       uint64(r.end),
				State:     state,
			})
		}
	})
	return found, more
}
