package streamrules

// A description of a stream waits while the node reads up to so many records and bytes from its disk.
const (
	quickRecords = 1 << 20
	quickBytes   = 64 << 20
)

// Estimate describes a stream by the bounds of its log.
type Estimate struct {
	First, End uint64 // of the oldest record, and after the newest one
	Bytes      uint64 // as stored, and not by Size
}

// Estimate describes a stream without reading it. It returns nil if the caller has to use Look: that is quick, or the
// offsets do not tell how many records there are. Otherwise Tend may index the stream for later calls.
func (s *Stream) Estimate() (*Estimate, error) {
	if s.Near(0) {
		return nil, nil
	}
	m, err := s.present()
	if err != nil {
		return nil, err
	}
	r, count := m.rules, m.end-m.young
	average := float64(m.bytes) / float64(max(m.end-m.start, 1))
	if most := r.limits.MaxRecords; most > 0 && !r.KeepsWhenFull() {
		count = min(count, most)
	}
	if most := float64(r.limits.MaxBytes); most > 0 && !r.KeepsWhenFull() && float64(count)*average > most {
		count = uint64(most / average)
	}
	few, local := count <= quickRecords, !s.log.InStore(m.young)
	switch {
	case few && local && float64(m.end-m.young)*average <= quickBytes,
		r.stream.KeepLatest > 0, r.Rollups, r.TTL, r.Policy == Interest,
		r.stream.Partitions[0].Span(m.start, m.end) < m.end-m.start, // a recovery has skipped offsets
		s.log.HasGaps() && (few || r.Tended()):
		return nil, nil
	case local && (few || s.from.Load() != End):
		s.wanted.Store(true)
	}
	return &Estimate{First: m.end - count, End: m.end, Bytes: uint64(float64(count) * average)}, nil
}
