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

// streamTracker tells a subscriber when a stream that its filter matches is deleted. The nodes send such notices
// themselves, but those do not reach a subscription that is paused or closed to free memory. So the tracker compares
// the streams that it knew with the current catalog.
type streamTracker struct {
	state  func() *catalog.State
	filter string
	feed   *feed

	mu          sync.Mutex                  // guards the fields below
	living      map[uint64]*catalog.Stream  // the matching streams at the last refresh
	next        uint64                      // streams from this id on are newer than that refresh
	lastCatalog weak.Pointer[catalog.State] // an idle reader must not keep an old catalog alive
}

func newStreamTracker(state func() *catalog.State, filter string, f *feed) *streamTracker {
	s := &streamTracker{
		state:  state,
		filter: filter,
		feed:   f,
		living: make(map[uint64]*catalog.Stream),
		next:   math.MaxUint64,
	}
	s.refresh()
	return s
}

// refresh tells the client about the streams that were deleted since the last refresh.
func (s *streamTracker) refresh() {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.state()
	if now == s.lastCatalog.Value() {
		return
	}
	for id, st := range s.living {
		if wasDeleted(now, st) {
			s.feed.addDeletedNotice(st.Name)
			delete(s.living, id)
		}
	}
	for id, st := range now.Streams {
		switch {
		case !env.Overlaps(st, s.filter):
		case st.Deleted == 0:
			s.living[id] = st
		case id >= s.next:
			s.feed.addDeletedNotice(st.Name)
		}
	}
	s.next = now.NextStream
	s.lastCatalog = weak.Make(now)
}

// wasDeleted reports whether a stream is gone from the catalog now. That includes a restored stream that has got the
// same ID.
func wasDeleted(now *catalog.State, before *catalog.Stream) bool {
	st := now.Streams[before.ID]
	return st == nil || st.Deleted != 0 || st.Created != before.Created
}

// noteReported notes a deletion that the client has learned from a node, so that refresh does not repeat it.
func (s *streamTracker) noteReported(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if e, ok := errors.AsType[*client.Error](err); ok && e.Code == wire.CodeUnknownStream {
		now := s.state()
		maps.DeleteFunc(s.living, func(_ uint64, st *catalog.Stream) bool { // a new stream may have the name by now
			return wasDeleted(now, st) && st.Name == e.Stream
		})
	}
}

// watch refreshes once per timeSlice until ctx ends. Otherwise it would miss a stream that is created and purged during
// a long pause, because the catalog forgets such a stream.
func (s *streamTracker) watch(ctx context.Context) {
	for {
		if !backoff.Sleep(ctx, timeSlice) {
			return
		}
		s.refresh()
	}
}

// rewound returns the positions at which a subscription continues, moved back to the record unsent, which the client
// did not get. A partition without a position is newer than the subscription. It gets offset 0, so that the client
// learns if retention has deleted records there.
func (s *streamTracker) rewound(positions []client.Position, unsent client.Position) []client.Position {
	all := make(map[partitionKey]client.Position)
	now := s.state()
	for _, st := range now.Living() {
		if env.Overlaps(st, s.filter) {
			for i := range uint32(len(st.Partitions)) {
				all[partitionKey{stream: st.ID, partition: i}] = client.Position{
					Stream:    st.Name,
					StreamID:  st.ID,
					Partition: i,
				}
			}
		}
	}
	for _, p := range positions {
		if p.StreamID == unsent.StreamID && p.Partition == unsent.Partition {
			p.Offset = unsent.Offset
		}
		if st := now.Streams[p.StreamID]; st != nil && st.Created == p.StreamCreated {
			// only a restored stream needs the check
			p.Seen = 0
			p.SeenTime = 0
			p.StreamCreated = 0
		}
		all[partitionKey{stream: p.StreamID, partition: p.Partition}] = p
	}
	return slices.Collect(maps.Values(all))
}
