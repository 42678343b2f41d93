package streamrules

import (
	"math"
	"slices"

	"github.com/tidewire/tidewire/broker/internal/subjectindex"
	"github.com/tidewire/tidewire/internal/offsets"
)

// End is the offset for a caller that needs only new records, and those that the index has already.
const End = math.MaxUint64

// smallLog is how many bytes of a log are read so fast that a partial index is not worth it.
const smallLog = 1 << 20

// missing returns the offsets that the index has to read so that it knows all records from an offset on, and about
// their size. ok is false if it knows them.
func (s *Stream) missing(from uint64) (r offsets.Range, bytes float64, ok bool) {
	if s.from.Load() == 0 {
		return r, 0, false
	}
	start, end, size := s.log.Bounds()
	if size <= smallLog || s.Rules().thins() {
		from = 0
	}
	from = max(from, start)
	r = offsets.Range{Start: min(from, end), End: end}
	return r, float64(size) * float64(end-r.Start) / float64(max(end-start, 1)), from < s.from.Load()
}

// Near reports whether Cover has little or nothing to read.
func (s *Stream) Near(from uint64) bool {
	_, bytes, ok := s.missing(from)
	return !ok || bytes <= smallLog
}

// Cover extends the index back to an offset. The errors are those of Look.
//
// The rules apply in the order of the log, so it reads from there to the end into a second Stream, a build. Meanwhile
// the index keeps serving. After an error, the next call continues the build.
func (s *Stream) Cover(from uint64) error {
	for {
		r, _, ok := s.missing(from)
		if !ok {
			return nil
		}
		b := s.buildFor(r)
		if err := s.finish(b); err != nil && (!b.closed.Load() || s.closed.Load()) { // otherwise another caller was faster
			return err
		}
		s.closeBuilds(s.from.Load())
	}
}

// CoverLast extends the index back to the newest record that matches one of the filters.
func (s *Stream) CoverLast(filters []string) error {
	for back := uint64(1); ; back *= 16 {
		_, end, _ := s.log.Bounds()
		found := false
		if back > End/16 {
			back = end
		}
		err := s.LookFrom(end-min(end, back), func(x *subjectindex.Index) {
			_, found = x.Newest(subjectindex.NewSelection(filters...))
		})
		if err != nil || found || s.from.Load() == 0 {
			return err
		}
	}
}

// buildFor returns a build that reads a range, and at most as much again. A new one reads a quarter more, so that any
// number of consumers with rising lags together read the log only a few times.
func (s *Stream) buildFor(r offsets.Range) *Stream {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	start, _, _ := s.log.Bounds()
	lag := r.End - r.Start
	for _, b := range s.builds {
		if from := b.from.Load(); from <= r.Start && r.Start-min(max(from, start), r.Start) <= lag {
			return b
		}
	}
	b := open(s.log, s.budget, r.Start-min(r.Start, lag/4))
	s.builds = append(s.builds, b)
	return b
}

// closeBuilds closes the builds that begin at an offset or later.
func (s *Stream) closeBuilds(from uint64) {
	var over []*Stream
	s.Mu.Lock()
	s.builds = slices.DeleteFunc(s.builds, func(b *Stream) bool {
		if b.from.Load() < from {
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

// finish reads the rest of the log into a build, and takes over its index.
func (s *Stream) finish(b *Stream) error {
	b.reading.Lock()
	defer b.reading.Unlock()
	for range 2 { // the second round reads what has come during the first
		m, err := s.present()
		if err == nil {
			err = b.update(m, nil)
		}
		if err != nil {
			return err
		}
	}
	s.reading.Lock()
	defer s.reading.Unlock()
	m, err := s.present()
	if err != nil || s.from.Load() <= b.from.Load() {
		return err
	}
	if s.reader != nil {
		_ = s.update(m, nil) // this only counts exactly what the cursors have missed
	}
	if err := b.update(m, nil); err != nil {
		return err
	}
	s.Mu.Lock()
	defer s.Mu.Unlock()
	s.Index.Replace(b.Index)
	b.counted, b.due, b.lastTime = max(b.counted, s.counted), b.due || s.due, max(b.lastTime, s.lastTime)
	s.scan, b.scan = b.scan, s.scan // closing the build releases the old reader and memory
	s.Deleting.CompareAndSwap(false, b.Deleting.Load())
	s.from.Store(s.Index.From)
	b.closed.Store(true)
	return nil
}
