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

// Damage is what is known to be damaged in the log of a partition. Recovery found it when it opened the log, a reader or another replica met
// it, or the node found it when it checked the segments.
type Damage struct {
	attempt sync.Mutex // held during a repair; taken before mu

	mu      sync.Mutex
	ranges  []DamagedRange   // in ascending order, with gaps between them
	entries []damagedEntries // also those without records
	state   RepairState
	wait    time.Duration // how long the next attempt waits if this one does not repair all
	again   time.Time     // no attempt before
	fresh   bool          // damage was found since the last attempt began
}

// RepairState says how the last attempt to repair a partition ended.
type RepairState string

const (
	repairRuns  RepairState = ""        // there was none since the last damage was found, or it will soon be tried again
	RepairWaits RepairState = "waiting" // no replica with a good copy has answered
	RepairLost  RepairState = "lost"    // no other replica has a good copy
	RepairNever RepairState = "never"   // the stream keeps only the newest records of each key, and nobody knows which were there
)

// damagedEntries are entries to be repaired.
type damagedEntries struct {
	*storage.CorruptError
	never bool // nobody can repair them
}

// DamagedRange is the offsets from start up to, and not including, end.
type DamagedRange struct{ start, end storage.Offset }

func (r DamagedRange) String() string { return fmt.Sprintf("[%d, %d)", r.start, r.end) }

// add notes damage. It returns whether some of the entries were not known to be damaged.
func (d *Damage) add(c *storage.CorruptError) (found bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.addRange(DamagedRange{c.Start, c.End})
	if slices.ContainsFunc(d.entries, func(e damagedEntries) bool {
		return e.FirstIndex <= c.FirstIndex && e.EndIndex >= c.EndIndex && e.Start <= c.Start && e.End >= c.End
	}) {
		return false
	}
	d.entries = append(d.entries, damagedEntries{CorruptError: c})
	d.state = repairRuns
	d.wait = 0
	d.again = time.Time{}
	d.fresh = true
	return true
}

func (d *Damage) addRange(r DamagedRange) {
	if r.end <= r.start {
		return // the damaged entries have no records
	}
	i, _ := slices.BinarySearchFunc(d.ranges, r, func(have, r DamagedRange) int {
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
func (d *Damage) due(now time.Time) (out []*storage.CorruptError) {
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

// repaired takes over what is left of the damage in a segment that was written again.
func (d *Damage) repaired(r *raft.Repaired) {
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
		d.addRange(DamagedRange{have.start, min(have.end, r.Base)})
		d.addRange(DamagedRange{max(have.start, r.End), have.end})
	}
	for _, e := range r.Left {
		d.addRange(DamagedRange{e.Start, e.End})
	}
}

// giveUp notes that damage cannot be repaired.
func (d *Damage) giveUp(c *storage.CorruptError) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for i := range d.entries {
		d.entries[i].never = d.entries[i].never || d.entries[i].CorruptError == c
	}
}

// tried notes how an attempt to repair everything ended. It returns whether the last one ended differently.
func (d *Damage) tried(now time.Time, state RepairState) (isNew bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.fresh {
		return false
	}
	isNew = state != d.state
	d.wait = min(max(2*d.wait, repairWait), mostRepairWait)
	d.state = state
	d.again = now.Add(d.wait)
	return isNew
}

// retrySoon ends the wait that tried has begun.
func (d *Damage) retrySoon() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.wait = 0
	d.again = time.Time{}
}

// stateOf returns what becomes of a damaged range.
func (d *Damage) stateOf(r DamagedRange) RepairState {
	d.mu.Lock()
	defer d.mu.Unlock()
	if slices.ContainsFunc(d.entries, func(e damagedEntries) bool { return !e.never && e.Start < r.end && e.End > r.start }) {
		return d.state
	}
	return RepairNever
}

// Kept returns the ranges that retention has left, from start on.
func (d *Damage) Kept(start storage.Offset) (out []DamagedRange) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, r := range d.ranges {
		if r.end > start {
			out = append(out, DamagedRange{max(r.start, start), r.end})
		}
	}
	return out
}

// Touches reports whether records of [from, to) are known to be corrupt.
func (d *Damage) Touches(from, to storage.Offset) bool {
	return slices.ContainsFunc(d.Kept(from), func(r DamagedRange) bool { return r.start < to })
}

// FoundDamage notes damage in the log of a partition, and has it repaired if other nodes have replicas. It does not block.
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

// mostDamaged is how many damaged ranges a node names. There may be thousands.
const mostDamaged = 5

// Damaged returns the damaged records of living streams, at most mostDamaged ranges, and the number of the others.
// It leaves out losses that an operator has dismissed.
func (rs *Replicas) Damaged() (found []DamagedRecords, more int) {
	rs.EachPartition(func(stream string, number int, p *Partition) {
		if p == nil {
			return
		}
		for _, r := range p.Damage.Kept(p.Raft.LocalStart()) {
			state := p.repairState(r)
			known := p.placed().LossOf(uint64(r.start), uint64(r.end))
			if known != nil && !known.Partly {
				state = RepairLost // also if this replica has not found that out yet
			}
			if state == RepairLost && known != nil && known.Dismissed {
				continue
			}
			if len(found) == mostDamaged {
				more++
				continue
			}
			found = append(found, DamagedRecords{stream, number, uint64(r.start), uint64(r.end), state})
		}
	})
	return found, more
}
