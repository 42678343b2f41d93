package raft

import (
	"context"
	"sort"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/raft/internal/entryfmt"
	"github.com/tidewire/tidewire/storage"
)

// The times of a partition never decrease. After one entry from a clock that was ahead, all later entries get that
// time too, and it says nothing about their age. A node cannot tell this from its own clock being behind, so it must
// not replace these times by its clock.
//
// Instead, the partition runs a stopwatch. The leader commits age marks: "the records below this offset existed at
// this reading". Between marks, each replica advances the stopwatch by its monotonic clock. No wall clock moves it, so
// it never shows more time than has passed. It shows less after a restart, which continues from the last mark.

// AgeInterval is how often the owner of a partition calls MarkAge.
const AgeInterval = 250 * time.Millisecond

const (
	// maxClockLead is how far the time of a partition may be ahead of the leader's clock before records get marks.
	maxClockLead = time.Second
	// markShare spaces the marks of an idle partition: the next one is due after 1/markShare of the age of the newest
	// marked record. A restart loses at most that much time, and a year takes about 500 marks.
	markShare = 32
)

// stopwatch is a replica's age marks, together with the local time of their last reading. From these it computes the
// current reading. It is immutable: each new mark replaces it.
type stopwatch struct {
	ageMarks
	read  time.Time // when the stopwatch showed ageMarks.reading, or later
	began time.Time // when this replica got its first mark since it started
}

// readingAt returns what the stopwatch shows at a moment, in ms.
func (w *stopwatch) readingAt(t time.Time) int64 {
	return w.reading + max(t.Sub(w.read).Milliseconds(), 0)
}

// aging is what a Partition needs for the ages of its records.
type aging struct {
	watch    atomic.Pointer[stopwatch]    // nil: the partition has no marks
	proposed atomic.Pointer[proposedMark] // nil: no mark of this node is in flight
}

// proposedMark is a mark that this node has proposed, with the moment at which it read the stopwatch for it.
type proposedMark struct {
	entryfmt.AgeMark
	read time.Time
}

// StoredAt returns the time from which the age of a record counts, on a clock that shows now. Delays, TTLs and age
// limits all count from there. Normally that is stamp, the time of the record's entry. If stamp is later than the
// record can have been stored, the result is earlier. All times are Unix ms.
//
// For a stamp that is too late, a later call may return a later time, so call again when a deadline comes. StoredAt
// never blocks.
func (p *Partition) StoredAt(offset storage.Offset, stamp, now int64) int64 {
	if w := p.aging.watch.Load(); w != nil {
		if age, marked := w.age(offset, w.readingAt(time.Now())); marked {
			return min(stamp, now-age)
		}
	}
	// No mark covers the record yet. If it needs one, the next mark is due within AgeInterval.
	return min(stamp, now+AgeInterval.Milliseconds())
}

// AgedBelow returns the offset below which StoredAt finds all records older than age, whatever their stamps are.
func (p *Partition) AgedBelow(age time.Duration) storage.Offset {
	w := p.aging.watch.Load()
	if w == nil {
		return 0
	}
	reading := w.readingAt(time.Now())
	young := sort.Search(len(w.marks), func(i int) bool {
		_, markAge := coarsen(w.marks[i].At, reading)
		return markAge <= age.Milliseconds()
	})
	if young == 0 {
		return 0
	}
	return w.marks[young-1].End
}

// agedSegments returns the end of the sealed segments whose records are all older than age by the stopwatch; 0 if age
// is 0. It first seals the active segment if that begins with such a record.
func (p *Partition) agedSegments(age time.Duration) (storage.Offset, error) {
	aged := p.AgedBelow(age)
	log := p.cfg.Log
	if age <= 0 || aged <= p.LocalStart() {
		return 0, nil
	}
	if log.SealedBelow(log.Bounds().End) < aged {
		if err := p.roll(); err != nil {
			return 0, err
		}
	}
	return log.SealedBelow(aged), nil
}

// Outlived reports whether the last record was stored more than d after the one with this offset and stamp.
func (p *Partition) Outlived(offset storage.Offset, stamp int64, d time.Duration) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := p.cfg.Clock().UnixMilli()
	return p.StoredAt(offset, stamp, now) < p.StoredAt(p.state.end-1, p.state.time, now)-d.Milliseconds()
}

// MarkAge proposes an age mark if this node leads, and one is due by its clock now. It does not wait for the commit. If
// that fails, a later call proposes another mark.
func (p *Partition) MarkAge(now time.Time) {
	m := p.dueMark(now)
	if m == nil || !p.aging.proposed.CompareAndSwap(nil, m) {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.closed {
		p.background.Go(func() {
			defer p.aging.proposed.Store(nil)
			_, _ = p.group.Propose(context.Background(), entryfmt.EncodeAgeMark(m.AgeMark)).Wait()
		})
	}
}

// dueMark returns the mark that the leader has to propose, or nil.
func (p *Partition) dueMark(now time.Time) *proposedMark {
	ahead := func() bool { return p.state.time > now.Add(maxClockLead).UnixMilli() }
	p.mu.Lock()
	leads := p.term != 0
	usesMarks := ahead() || p.state.ages.last().End != 0
	p.mu.Unlock()
	if !leads || !usesMarks { // nearly all partitions end here, before the costly LogStart
		return nil
	}
	start := p.LogStart()
	p.mu.Lock()
	defer p.mu.Unlock()
	last := p.state.ages.last()
	// A mark is needed for two reasons: new records have stamps that are too late, or marked records still exist and
	// their stopwatch must be saved.
	unmarked := p.state.end > max(last.End, start) && ahead()
	hasMarked := last.End > start
	needsMarks := unmarked || hasMarked
	if p.term == 0 || !needsMarks {
		return nil
	}
	m := &proposedMark{AgeMark: entryfmt.AgeMark{End: last.End}, read: time.Now()}
	w := p.aging.watch.Load()
	if w != nil {
		m.At = w.readingAt(m.read)
	}
	if unmarked {
		m.End = p.state.end
		return m
	}
	// All records are marked, so a new mark only saves the stopwatch's reading. That is due after a pause (see
	// markShare). The uptime limits the pause too, because a node that restarts more often than the pause would never
	// save a reading, and its stopwatch would stand still.
	uptime := max(w.read.Sub(w.began), time.Minute)
	pause := min((m.At-last.At)/markShare, uptime.Milliseconds())
	if m.At-w.reading <= pause {
		return nil
	}
	return m
}

// applyAgeMark applies a committed mark. The FSM goroutine calls it.
func (p *Partition) applyAgeMark(m entryfmt.AgeMark) {
	read := time.Now()
	if own := p.aging.proposed.Load(); own != nil && own.AgeMark == m && m.At >= p.state.ages.reading {
		// This node proposed the mark, so count from the moment of its reading. Counting from now would lose the
		// duration of each commit.
		read = own.read
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.state.mark(m)
	p.setStopwatchLocked(read)
}

// setStopwatchLocked publishes the marks of the state.
func (p *Partition) setStopwatchLocked(read time.Time) {
	if len(p.state.ages.marks) == 0 {
		p.aging.watch.Store(nil)
		return
	}
	w := &stopwatch{ageMarks: p.state.ages, read: read, began: read}
	if before := p.aging.watch.Load(); before != nil {
		w.began = before.began
	}
	p.aging.watch.Store(w)
}

// knownSince returns the time before which this leader may have dropped tombstones. A follower whose last record is
// older must fetch all records again. It is half of grace before the last record, and after all marked records.
func (m partitionMachine) knownSince(grace time.Duration) int64 {
	since := m.LastTime() - grace.Milliseconds()/2
	if w := m.aging.watch.Load(); w != nil { // the time of a marked record does not say how far a replica is behind
		return max(since, w.stamp+1)
	}
	return since
}
