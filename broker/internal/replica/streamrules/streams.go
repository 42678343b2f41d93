package streamrules

import (
	"maps"
	"sync"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
)

// Streams are the open streams of a node. They are safe for concurrent use.
type Streams struct {
	Memory *memory.Budget // counts the indexes

	mu    sync.Mutex
	open  map[uint64]*Stream // by the id of the stream
	stale []*Stream          // replaced, and not closed yet
}

// Of returns the Stream of a log, and opens it if necessary. The caller may use it until it is Stale. Of reads nothing,
// and counts as a use.
func (all *Streams) Of(log Store) *Stream {
	all.mu.Lock()
	defer all.mu.Unlock()
	st := log.Stream()
	s := all.open[st.ID]
	switch {
	case all.open == nil:
		all.open = make(map[uint64]*Stream)
	case s == nil:
	case s.Stale():
		all.stale = append(all.stale, s)
	default:
		s.idle.Store(0)
		return s
	}
	s = open(log, all.Memory, End)
	all.open[st.ID] = s
	return s
}

// Sweep closes the stale and the unused streams, and returns the others by their ids.
func (all *Streams) Sweep() map[uint64]*Stream {
	return all.closeIf(func(s *Stream) bool { return s.Stale() || s.countIdleSweep() })
}

// idleSweeps is how many sweeps an index survives without a use. It is long, because the next user may have to wait
// until the whole stream is read again.
const idleSweeps = int32(time.Hour / TendEvery)

// countIdleSweep counts a sweep, and reports whether the Stream has had no user for idleSweeps. It waits for no read.
func (s *Stream) countIdleSweep() bool {
	if !s.Mu.TryLock() {
		return false
	}
	defer s.Mu.Unlock()
	if len(s.Index.Cursors) > 0 || s.building.Load() > 0 {
		s.idle.Store(0)
	}
	return s.idle.Add(1) > idleSweeps
}

// Close closes all streams.
func (all *Streams) Close() { all.closeIf(func(*Stream) bool { return true }) }

// closeIf closes the stale streams, and those for which shouldClose returns true. It returns the others.
func (all *Streams) closeIf(shouldClose func(*Stream) bool) map[uint64]*Stream {
	all.mu.Lock()
	closing := all.stale
	all.stale = nil
	for id, s := range all.open {
		if shouldClose(s) {
			delete(all.open, id)
			closing = append(closing, s)
		}
	}
	left := maps.Clone(all.open)
	all.mu.Unlock()
	for _, s := range closing {
		s.close()
	}
	return left
}
