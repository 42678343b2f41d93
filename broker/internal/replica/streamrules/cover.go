package streamrules

import (
	"errors"
	"math"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/replica/subjectindex"
	"github.com/tidewire/tidewire/internal/record/offsets"
)

// The index of a Stream may cover only the newer part of the log. This file extends it backwards when a caller needs
// older records. To do that, it reads the log into a second Stream, called a build, and then takes over its index.

// End is the offset that a caller passes if it needs no older records than the index already has.
const End = math.MaxUint64

// smallLog is the size, in bytes, up to which a log is read so fast that a partial index is not worth it.
const smallLog = 1 << 20

// rangeToRead returns the offsets that the index has to read so that it knows all records from an offset on, and about
// their size. ok is false if it knows them already.
func (s *Stream) rangeToRead(from uint64) (r offsets.Range, bytes float64, ok bool) {
	if s.from.Load() == 0 {
		return r, 0, false
	}
	start, end, size := s.log.Bounds()
	if size <= smallLog || s.Rules().limitsHistory() {
		from = 0
	}
	from = max(from, start)
	r = offsets.Range{Start: min(from, end), End: end}
	skipped := s.log.Skipped()
	share := float64(skipped.Records(r.Start, end)) / float64(max(skipped.Records(start, end), 1))
	return r, share * float64(size), from < s.from.Load()
}

// Near reports whether extending the index back to an offset (Cover) takes little or no reading.
func (s *Stream) Near(from uint64) bool {
	_, bytes, ok := s.rangeToRead(from)
	return !ok || bytes <= smallLog
}

// Cover extends the index back to an offset. The errors are those of Look.
//
// The rules apply in the order of the log, so Cover reads from that offset to the end into a second Stream, called a
// build, and then takes over its index. Meanwhile the old index keeps serving. After an error of the log, the next call
// continues the build.
func (s *Stream) Cover(from uint64) error {
	err := s.coverConcurrently(from)
	if isFull(err) {
		return s.coverAlone(from)
	}
	return err
}

// coverConcurrently is the first attempt of Cover. It runs beside other builds, and delays no other caller.
func (s *Stream) coverConcurrently(from uint64) error {
	for {
		r, _, ok := s.rangeToRead(from)
		if !ok {
			return nil
		}
		b, err := s.buildFor(r)
		if err != nil {
			return err
		}
		switch err := s.finishBuild(b); {
		case isFull(err):
			s.closeBuildsIf(func(other *Stream) bool { return other == b })
			return err
		case err != nil && (!b.closed.Load() || s.closed.Load()):
			return err // but if only the build is closed, another caller has closed it, so try again
		}
		// Builds that begin inside the index can add nothing to it.
		s.closeBuilds(s.from.Load())
	}
}

// isFull reports whether err says that the memory for indexes is used up.
func isFull(err error) bool {
	_, full := errors.AsType[*memory.FullError](err)
	return full
}

// coverAlone is the second attempt of Cover, which needs the least memory. It ends all other builds, reads no more than
// it has to, and is not charged for the index that it replaces. It leaves no build behind, since that would take memory
// from running consumers.
func (s *Stream) coverAlone(from uint64) error {
	s.buildStart.Lock()
	defer s.buildStart.Unlock()
	r, _, ok := s.rangeToRead(from)
	if !ok {
		return nil
	}
	began, _ := s.log.Now()
	if s.refused.applies(r, began) {
		return s.refused.err
	}
	s.closeBuilds(0)
	b := open(s.log, s.budget, r.Start)
	s.Mu.Lock()
	b.replaces = s.memory
	s.builds = append(s.builds, b)
	s.Mu.Unlock()
	defer s.closeBuilds(0)
	err := s.finishBuild(b)
	if now, _ := s.log.Now(); isFull(err) {
		s.refused = refusal{err: err, from: r.Start, at: now, pause: min(refusalFactor*now.Sub(began), maxRefusal)}
	}
	return err
}

// refusal remembers a build that did not fit into memory. Callers that retry get its error for a while, so that they do
// not keep the node reading.
type refusal struct {
	err   error
	from  uint64
	at    time.Time
	pause time.Duration
}

const (
	refusalFactor = 20 // a refusal lasts this many times as long as its build took
	maxRefusal    = time.Minute
)

// applies reports whether a build of the range r is still refused.
func (f *refusal) applies(r offsets.Range, now time.Time) bool {
	return r.Start <= f.from && now.Sub(f.at).Abs() < f.pause
}

// LookLast does what Look does, for a caller that needs only the newest record that matches a filter. It extends the
// index backwards in growing steps until it finds one. f may be nil.
func (s *Stream) LookLast(filters []string, f func(*subjectindex.Index)) error {
	from := uint64(End)
	for back := uint64(1); ; back = min(back, End/16) * 16 { // 1, 16, 256, ... records before the end
		enough := false
		err := s.LookFrom(from, func(x *subjectindex.Index) {
			enough = x.From == 0 // the index covers the whole log
			if !enough {
				_, enough = x.Newest(subjectindex.NewSelection(filters...))
			}
			if enough && f != nil { // under the same lock, because the record can go at any time
				f(x)
			}
			from = x.Skipped.Back(x.Next, back)
		})
		if err != nil || enough {
			return err
		}
	}
}

// buildFor returns a build that reads a range. It reuses one that reads at most twice as much. A new one reads a
// quarter more than needed, so that any number of consumers with rising lags together read the log only a few times.
func (s *Stream) buildFor(r offsets.Range) (*Stream, error) {
	s.buildStart.Lock()
	defer s.buildStart.Unlock()
	if now, _ := s.log.Now(); s.refused.applies(r, now) {
		return nil, s.refused.err
	}
	s.Mu.Lock()
	defer s.Mu.Unlock()
	start, _, _ := s.log.Bounds()
	skipped := s.log.Skipped()
	lag := skipped.Records(r.Start, r.End)
	for _, b := range s.builds {
		if from := b.from.Load(); from <= r.Start && skipped.Records(max(from, start), r.Start) <= lag {
			return b, nil
		}
	}
	b := open(s.log, s.budget, skipped.Back(r.Start, lag/4))
	s.builds = append(s.builds, b)
	return b, nil
}

// closeBuilds closes the builds that begin at an offset or later.
func (s *Stream) closeBuilds(from uint64) {
	s.closeBuildsIf(func(b *Stream) bool { return b.from.Load() >= from })
}

func (s *Stream) closeBuildsIf(ends func(*Stream) bool) {
	var over []*Stream
	s.Mu.Lock()
	s.builds = slices.DeleteFunc(s.builds, func(b *Stream) bool {
		if !ends(b) {
			return false
		}
		over = append(over, b)
		return true
	})
	s.Mu.Unlock()
	for _, b := range over {
		b.close()
	}
}

// finishBuild reads the rest of the log into a build, and takes over its index.
func (s *Stream) finishBuild(b *Stream) error {
	s.building.Add(1)
	defer s.building.Add(-1)
	b.reading.Lock()
	defer b.reading.Unlock()
	if s.from.Load() <= b.from.Load() { // the index has grown while the caller waited
		return nil
	}
	// Do most of the reading without s.reading, so that the old index keeps serving. The first round reads the log, and
	// the second reads what has arrived during the first.
	for range 2 {
		state, err := s.currentState()
		if err == nil {
			err = b.update(state, nil)
		}
		if err != nil {
			return err
		}
	}
	// From here on the old index stands still, and both are brought to the same state before the swap.
	s.reading.Lock()
	defer s.reading.Unlock()
	state, err := s.currentState()
	if err != nil || s.from.Load() <= b.from.Load() {
		return err
	}
	if s.reader != nil {
		_ = s.update(state, nil) // this only counts exactly what the cursors have missed
	}
	if err := b.update(state, nil); err != nil {
		return err
	}
	s.Mu.Lock()
	defer s.Mu.Unlock()
	s.Index.Replace(b.Index)
	b.limitDroppedBelow = max(b.limitDroppedBelow, s.limitDroppedBelow)
	b.hasUnstoredDrops = b.hasUnstoredDrops || s.hasUnstoredDrops
	b.lastTime = max(b.lastTime, s.lastTime)
	s.scan, b.scan = b.scan, s.scan // closing the build releases the old reader
	b.memory.Close()
	s.memory.Set(s.memoryBytes())
	s.Deleting.CompareAndSwap(false, b.Deleting.Load())
	s.from.Store(s.Index.From)
	b.closed.Store(true)
	return nil
}
