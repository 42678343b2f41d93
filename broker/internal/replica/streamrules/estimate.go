package streamrules

import (
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// A description of a stream waits while the node reads up to so many records and bytes from its disk.
const (
	quickRecords = 1 << 20
	quickBytes   = 64 << 20
)

// Estimate describes a stream by the bounds of its log.
type Estimate struct {
	First, End uint64 // no record is outside; the oldest one may come after First
	Records    uint64
	Bytes      uint64 // as stored, and not by Size
	InStore    bool   // a read at First waits for the object store
}

// Estimate describes a stream without reading it. It returns nil if the caller has to use Look: that is quick, or the
// offsets do not tell how many records there are. Otherwise Tend indexes a local stream for later calls, if it fits.
func (s *Stream) Estimate() (*Estimate, error) {
	if s.Near(0) {
		return nil, nil
	}
	m, err := s.present()
	if err != nil {
		return nil, err
	}
	r := m.rules
	unread := m.end - m.young
	local := !s.log.InStore(m.young)
	average := float64(m.bytes) / float64(max(m.end-m.start, 1))
	switch {
	case local && unread <= quickRecords && float64(unread)*average <= quickBytes, !s.dense(r, m.start):
		return nil, nil
	case local && s.mayFit():
		s.wanted.Store(true)
	}
	s.Mu.Lock()
	count := min(unread, m.end-min(s.Index.Deleted, m.end))
	s.Mu.Unlock()
	// The limits must not move first, or a client that starts there could skip records: sizes vary.
	first := m.end - count
	if most := r.limits.MaxRecords; most > 0 && !r.KeepsWhenFull() {
		count = min(count, most)
	}
	if most := float64(r.limits.MaxBytes); most > 0 && !r.KeepsWhenFull() && float64(count)*average > most {
		count = max(uint64(most/average), 1)
	}
	bytes := uint64(float64(count) * average)
	return &Estimate{First: first, End: m.end, Records: count, Bytes: bytes, InStore: s.log.InStore(first)}, nil
}

// tooLargePause is how long Tend does not try again to index a stream that did not fit.
const tooLargePause = 10 * time.Minute

func (s *Stream) mayFit() bool {
	now, _ := s.log.Now()
	failed := s.tooLarge.Load()
	return failed == 0 || now.Sub(time.UnixMilli(failed)).Abs() >= tooLargePause
}

// dense reports whether the stream holds a record at each offset after its oldest one. start is that of the log.
func (s *Stream) dense(r *Rules, start uint64) bool {
	return r.perSubject() == 0 && !r.Rollups && !r.TTL && r.Policy != Interest && !s.log.HasGaps() &&
		!slices.ContainsFunc(r.stream.Partitions[0].Losses, func(l catalog.Loss) bool { return l.End > start })
}

// Needs returns from which offset on a consumer at from needs the index. That is End if reading its backlog takes long,
// and the offsets alone tell which records it gets. The stream can change, so the consumer asks before each round.
func (s *Stream) Needs(from uint64, filters []string) uint64 {
	if from >= s.from.Load() || s.Near(from) {
		return from
	}
	r := s.Rules()
	start, end, _ := s.log.Bounds()
	mayDrop := r.Consumed() || !r.KeepsWhenFull() && r.exceeds(end-start, End) // only the index knows the sizes
	selects := len(filters) > 0 && slices.ContainsFunc(r.stream.AllSubjects(), func(subject string) bool {
		return !slices.ContainsFunc(filters, func(f string) bool { return wire.Covers(f, subject) })
	})
	if mayDrop || selects || !s.dense(r, start) {
		return from
	}
	return End
}
