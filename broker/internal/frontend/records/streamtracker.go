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

// streamTracker tells a subscriber, the remote client of a ConsumeStream, when a stream that its filter matches is
// deleted. The nodes send such notices themselves, but those do not reach a subscription that is paused or closed to
// free memory. So the tracker compares the streams that it knew with the current catalog.
type streamTracker struct {
	state  func() *catalog.State
	filter string
	feed   *feed

	mu          sync.Mutex                  // guards the fields below
	known       map[uint64]*catalog.Stream  // the matching streams at the last refresh
	firstNewID  uint64                      // streams with this ID or a higher one were created after that refresh
	lastCatalog weak.Pointer[catalog.State] // an idle reader must not keep an old catalog alive
}

func newStreamTracker(state func() *catalog.State, filter string, f *feed) *streamTracker {
	s := &streamTracker{
		state:      state,
		filter:     filter,
		feed:       f,
		known:      make(map[uint64]*catalog.Stream),
		firstNewID: math.MaxUint64, // the first refresh reports nothing
	}
	s.refresh()
	return s
}

// refresh tells the subscriber about the streams that were deleted since the last refresh.
func (s *streamTracker) refresh() {
	s.mu.Lock()
	defer s.mu.Unlock()
	current := s.state()
	if current == s.lastCatalog.Value() {
		return
	}
	for id, st := range s.known {
		if wasDeleted(current, st) {
			s.feed.addDeletedNotice(st.Name)
			delete(s.known, id)
		}
	}
	for id, st := range current.Streams {
		if !env.Overlaps(st, s.filter) {
			continue
		}
		switch {
		case st.Deleted == 0:
			s.known[id] = st
		case id >= s.firstNewID: // it was both created and deleted since the last refresh
			s.feed.addDeletedNotice(st.Name)
		}
	}
	s.firstNewID = current.NextStream
	s.lastCatalog = weak.Make(current)
}

// wasDeleted reports whether a stream of an earlier catalog is gone from the current one. It is also gone if a restored
// stream has taken its ID.
func wasDeleted(current *catalog.State, before *catalog.Stream) bool {
	st := current.Streams[before.ID]
	return st == nil || st.Deleted != 0 || st.Created != before.Created
}

// noteReported takes an error of the subscription that is passed on to the subscriber. If it is a node's notice of a
// deletion, the tracker forgets that stream, so that refresh does not repeat the notice.
func (s *streamTracker) noteReported(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if e, ok := errors.AsType[*client.Error](err); ok && e.Code == wire.CodeUnknownStream {
		current := s.state()
		maps.DeleteFunc(s.known, func(_ uint64, st *catalog.Stream) bool { // a new stream may have the name by now
			return wasDeleted(current, st) && st.Name == e.Stream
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

// resumePositions returns where to reopen a subscription that was closed to free memory. positions is how far it had
// read. unsent is the position of the first record that it had read but the subscriber did not get: that partition moves
// back to it.
//
// A partition without a position is newer than the subscription. It gets offset 0, so that the subscriber learns if
// retention has deleted records there.
func (s *streamTracker) resumePositions(positions []client.Position, unsent client.Position) []client.Position {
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
			// With these fields, the new subscription would check whether a restore has replaced the records before the
			// position. The stream has the same creation time, so it was not restored.
			p.Seen = 0
			p.SeenTime = 0
			p.StreamCreated = 0
		}
		all[partitionKey{stream: p.StreamID, partition: p.Partition}] = p
	}
	return slices.Collect(maps.Values(all))
}
