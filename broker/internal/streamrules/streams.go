package streamrules

import (
	"maps"
	"sync"

	"github.com/tidewire/tidewire/broker/internal/memory"
)

// Streams are the open streams of a node. They are safe for concurrent use.
type Streams struct {
	Memory *memory.Budget // counts the indexes

	mu    sync.Mutex
	open  map[uint64]*Stream // by the id of the stream
	stale []*Stream          // replaced, and not closed yet
}

// Of lends the Stream of a log until it is Stale. It reads nothing.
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
		return s
	}
	s = open(log, all.Memory, End)
	all.open[st.ID] = s
	return s
}

// Sweep closes the stale streams, and returns the others by their ids.
func (all *Streams) Sweep() map[uint64]*Stream { return all.closeIf((*Stream).Stale) }

// Close closes all streams.
func (all *Streams) Close() { all.closeIf(func(*Stream) bool { return true }) }

func (all *Streams) closeIf(over func(*Stream) bool) map[uint64]*Stream {
	all.mu.Lock()
	closing := all.stale
	all.stale = nil
	for id, s := range all.open {
		if over(s) {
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
