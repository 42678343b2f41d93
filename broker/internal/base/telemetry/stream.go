package telemetry

import (
	"sync"
	"sync/atomic"
)

// OtherStreams is the label for the sum of all streams without a label of their own. No stream can have that name.
const OtherStreams = "(other)"

// Stream has the counters of one stream, or of all streams without a label of their own. All partitions of a stream
// share it.
type Stream struct {
	Label                string
	Published, Delivered Flow
	Lost                 atomic.Uint64 // records that retention deleted before a consumer had finished them

	acks    meter
	holders int // partitions that use it; guarded by streamSet.mu
}

// streamSet gives streams their own metric labels, up to a limit. If no label is free, a stream counts as OtherStreams
// until it is deleted or the process ends. It never moves, so no counter ever decreases.
type streamSet struct {
	mu    sync.Mutex
	limit int
	named map[string]*Stream
	other Stream
}

// take returns the counters of a stream. Each call needs a release.
func (s *streamSet) take(name string) *Stream {
	s.mu.Lock()
	defer s.mu.Unlock()
	if st := s.named[name]; st != nil {
		st.holders++
		return st
	}
	if len(s.named) >= s.limit {
		return &s.other
	}
	st := &Stream{Label: name, acks: latency(), holders: 1}
	s.named[name] = st
	return st
}

// release frees the label when no partition uses it.
func (s *streamSet) release(st *Stream) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if st == &s.other {
		return
	}
	st.holders--
	if st.holders == 0 {
		delete(s.named, st.Label)
	}
}

// each calls f for every stream with a label, and for the sum of the others.
func (s *streamSet) each(f func(*Stream)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, st := range s.named {
		f(st)
	}
	f(&s.other)
}
