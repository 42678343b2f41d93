package records

import (
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"sync"
	"weak"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/pacing/backoff"
	"github.com/tidewire/tidewire/proto/wire"
)

// streams are those that the filter of a subscription matches. The notices of the nodes do not reach a subscription
// that pauses or gives way, so it compares these with the catalog.
type streams struct {
	state  func() *catalog.State
	filter string
	feed   *feed

	mu     sync.Mutex                  // guards the fields below
	living map[uint64]*catalog.Stream  // at the last look
	next   uint64                      // streams from this id on are newer than that look
	looked weak.Pointer[catalog.State] // an idle reader must not keep an old catalog alive
}

func newStreams(state func() *catalog.State, filter string, f *feed) *streams {
	s := &streams{state: state, filter: filter, feed: f, living: make(map[uint64]*catalog.Stream), next: math.MaxUint64}
	s.look()
	return s
}

// look tells the client of the streams that were deleted since the last look.
func (s *streams) look() {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.state()
	if now == s.looked.Value() {
		return
	}
	for id, st := range s.living {
		if wasDeleted(now, st) {
			s.feed.deleted(st.Name)
			delete(s.living, id)
		}
	}
	for id, st := range now.Streams {
		switch {
		case !env.Overlaps(st, s.filter):
		case st.Deleted == 0:
			s.living[id] = st
		case id >= s.next:
			s.feed.deleted(st.Name)
		}
	}
	s.next = now.NextStream
	s.looked = weak.Make(now)
}

// wasDeleted is also true if a restored stream has got the same id.
func wasDeleted(now *catalog.State, before *catalog.Stream) bool {
	st := now.Streams[before.ID]
	return st == nil || st.Deleted != 0 || st.Created != before.Created
}

// told notes a problem that the client gets from a node, so that look does not repeat it.
func (s *streams) told(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if e, ok := errors.AsType[*client.Error](err); ok && e.Code == wire.CodeUnknownStream {
		now := s.state()
		maps.DeleteFunc(s.living, func(_ uint64, st *catalog.Stream) bool { // a new stream may have the name by now
			return wasDeleted(now, st) && st.Name == e.Stream
		})
	}
}

// watch looks at each turn until ctx ends. The catalog forgets a stream that is created and purged between two looks.
func (s *streams) watch(ctx context.Context) {
	for {
		if !backoff.Sleep(ctx, turn) {
			return
		}
		s.look()
	}
}

// rewound returns where a subscription continues that has not sent its last record. A partition without a position is
// newer than the subscription. It gets offset 0, so that the client learns if retention has passed that.
func (s *streams) rewound(positions []client.Position, unsent client.Position) []client.Position {
	all := make(map[place]client.Position)
	now := s.state()
	for _, st := range now.Living() {
		if env.Overlaps(st, s.filter) {
			for i := range uint32(len(st.Partitions)) {
				all[place{st.ID, i}] = client.Position{Stream: st.Name, StreamID: st.ID, Partition: i}
			}
		}
	}
	for _, p := range positions {
		if p.StreamID == unsent.StreamID && p.Partition == unsent.Partition {
			p.Offset = unsent.Offset
		}
		if st := now.Streams[p.StreamID]; st != nil && st.Created == p.StreamCreated { // only a restored stream needs the check
			p.Seen = 0
			p.SeenTime = 0
			p.StreamCreated = 0
		}
		all[place{p.StreamID, p.Partition}] = p
	}
	return slices.Collect(maps.Values(all))
}
