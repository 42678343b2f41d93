package catalog

import (
	"maps"
	"slices"
	"sync"
	"time"
)

// FullDisks caches State.TooFull, which visits all partitions. Each new stream needs the result, but does not change
// it, because its partitions are empty until the next observations. The zero value is ready for concurrent use.
type FullDisks struct {
	mu       sync.Mutex
	observed *Observations
	state    *State
	nodes    []uint64
}

// TooFull returns what s.TooFull does.
func (f *FullDisks) TooFull(s *State, o *Observations, now time.Time) []uint64 {
	if !o.fresh(now) {
		return nil
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.observed != o || !s.onlyAddsStreamsTo(f.state) {
		f.nodes = s.TooFull(o, now)
	}
	f.observed = o
	f.state = s
	return slices.Clone(f.nodes)
}

// onlyAddsStreamsTo reports whether s has the same nodes and living streams as an earlier state, apart from new streams.
func (s *State) onlyAddsStreamsTo(earlier *State) bool {
	changed := s.ChangedStreams(earlier)
	existed := func(st *Stream) bool { return earlier.Streams[st.ID] != nil }
	return len(s.living) == len(earlier.living)+len(changed) &&
		!slices.ContainsFunc(changed, existed) &&
		maps.Equal(s.Nodes, earlier.Nodes)
}
