package streamrules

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
	r, unread, local := m.rules, m.end-m.young, !s.log.InStore(m.young)
	average := float64(m.bytes) / float64(max(m.end-m.start, 1))
	switch {
	case local && unread <= quickRecords && float64(unread)*average <= quickBytes,
		r.stream.KeepLatest > 0, r.Rollups, r.TTL, r.Policy == Interest, s.log.HasGaps(),
		r.stream.Partitions[0].Span(m.start, m.end) < m.end-m.start: // a recovery has skipped offsets
		return nil, nil
	case local && !s.tooLarge.Load():
		s.wanted.Store(true)
	}
	s.Mu.Lock()
	count := min(unread, m.end-min(s.Index.Deleted, m.end))
	s.Mu.Unlock()
	// The limits must not move first, or a client that starts there could skip records: sizes vary, and a promoted
	// mirror or a restored stream can have gaps of which HasGaps does not know.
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
