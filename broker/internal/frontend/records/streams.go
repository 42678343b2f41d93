package records

import (
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/tidewire/tidewire/broker/internal/env"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cluster"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// streams are those that the filter of a subscription matches. The notices of the nodes do not reach a subscription
// that pauses or gives way, so it compares these with the catalog.
type streams struct {
	node   Node
	filter string
	feed   *feed

	mu    sync.Mutex        // guards the fields below
	names map[uint64]string // of those that lived at the last look
	next  uint64            // streams from this id on are newer than that look
}

func newStreams(node Node, filter string, f *feed) *streams {
	s := &streams{node: node, filter: filter, feed: f, names: make(map[uint64]string), next: math.MaxUint64}
	s.look()
	return s
}

// look tells the client of the streams that were deleted since the last look.
func (s *streams) look() {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.node.State()
	for id, st := range now.Streams {
		if (st.Deleted == 0 || id >= s.next) && env.Overlaps(st, s.filter) {
			s.names[id] = st.Name
		}
	}
	s.next = now.NextStream
	for id, name := range s.names {
		if isDeleted(now.Streams[id]) {
			tellDeleted(now, []*logv1.Position{{Stream: name, StreamId: id}}, s.feed)
			delete(s.names, id)
		}
	}
}

func isDeleted(st *cluster.Stream) bool { return st == nil || st.Deleted != 0 }

// told notes a problem that the client gets from a node, so that look does not repeat it. Only its text names the stream.
func (s *streams) told(p *logv1.Problem) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if p.Reason == wire.CodeUnknownStream.String() {
		now := s.node.State()
		maps.DeleteFunc(s.names, func(id uint64, name string) bool { // a new stream may have the name by now
			return isDeleted(now.Streams[id]) && strings.Contains(p.Message, strconv.Quote(name))
		})
	}
}

// rewound returns where a subscription continues that has not sent its last record. A partition without a position is
// newer than the subscription. It gets offset 0, so that the client learns if retention has passed that.
func (s *streams) rewound(positions []client.Position, unsent client.Position) []client.Position {
	all := make(map[place]client.Position)
	for _, st := range s.node.State().Living() {
		if env.Overlaps(st, s.filter) {
			for i := range uint32(len(st.Partitions)) {
				all[place{st.ID, i}] = client.Position{Stream: st.Name, StreamID: st.ID, Partition: i}
			}
		}
	}
	for _, p := range append(positions, unsent) {
		p.Seen, p.SeenTime = 0, 0
		all[place{p.StreamID, p.Partition}] = p
	}
	return slices.Collect(maps.Values(all))
}
