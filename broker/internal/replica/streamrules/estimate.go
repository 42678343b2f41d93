package streamrules

import (
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// A request to describe a stream waits for the index if the node has to read at most this many records and bytes from
// its disk. Otherwise it gets an Estimate.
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

// Estimate describes a stream from the bounds of its log, without reading it. It returns nil if the caller has to use
// Look instead: either Look is quick, or the offsets do not tell how many records there are. If it returns an estimate
// for a stream on the local disk, Tend indexes that stream for later calls, provided that the index fits into memory.
func (s *Stream) Estimate() (*Estimate, error) {
	if s.Near(0) {
		return nil, nil
	}
	m, err := s.currentState()
	if err != nil {
		return nil, err
	}
	r := m.rules
	unread := m.end - m.firstUnexpired
	local := !s.log.InStore(m.firstUnexpired)
	average := float64(m.bytes) / float64(max(m.end-m.start, 1))
	quick := local && unread <= quickRecords && float64(unread)*average <= quickBytes
	switch {
	case quick, !s.isDense(r, m.start):
		return nil, nil
	case local && s.mayFit():
		s.fullIndexWanted.Store(true)
	}
	s.Mu.Lock()
	count := min(unread, m.end-min(s.Index.Deleted, m.end))
	s.Mu.Unlock()
	// Compute first before the limits lower the count. Record sizes vary, so a client that starts at an offset
	// estimated from the limits could skip records.
	first := m.end - count
	if limit := r.limits.MaxRecords; limit > 0 && !r.KeepsWhenFull() {
		count = min(count, limit)
	}
	if limit := float64(r.limits.MaxBytes); limit > 0 && !r.KeepsWhenFull() && float64(count)*average > limit {
		count = max(uint64(limit/average), 1)
	}
	bytes := uint64(float64(count) * average)
	return &Estimate{First: first, End: m.end, Records: count, Bytes: bytes, InStore: s.log.InStore(first)}, nil
}

// tooLargePause is how long Tend does not try again to index a stream that did not fit.
const tooLargePause = 10 * time.Minute

// mayFit reports whether the index has not exceeded the memory within the last tooLargePause.
func (s *Stream) mayFit() bool {
	now, _ := s.log.Now()
	failed := s.tooLargeAt.Load()
	return failed == 0 || now.Sub(time.UnixMilli(failed)).Abs() >= tooLargePause
}

// isDense reports whether the stream holds a record at each offset after its oldest one. start is the start of the log.
func (s *Stream) isDense(r *Rules, start uint64) bool {
	rulesLeaveGaps := r.perSubject() != 0 || r.Rollups || r.TTL || r.Policy == Interest
	if rulesLeaveGaps || s.log.HasGaps() {
		return false
	}
	return !slices.ContainsFunc(r.stream.Partitions[0].Losses, func(l catalog.Loss) bool { return l.End > start })
}

// Needs returns the offset from which a consumer at the offset from needs the index. Normally that is from. It is End,
// for no index, if indexing the backlog would take long, and the consumer gets every record of it anyway. The stream
// can change, so the consumer asks before each round.
func (s *Stream) Needs(from uint64, filters []string) uint64 {
	if from >= s.from.Load() || s.Near(from) {
		return from
	}
	r := s.Rules()
	start, end, _ := s.log.Bounds()
	mayDrop := r.Consumed()
	if !mayDrop && !r.KeepsWhenFull() {
		mayDrop = r.exceeds(end-start, End) // only the index knows the sizes, so any limit on bytes counts as exceeded
	}
	filtersSome := len(filters) > 0 && slices.ContainsFunc(r.stream.AllSubjects(), func(subject string) bool {
		return !slices.ContainsFunc(filters, func(f string) bool { return wire.Covers(f, subject) })
	})
	if mayDrop || filtersSome || !s.isDense(r, start) {
		return from
	}
	return End
}
