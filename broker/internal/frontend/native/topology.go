package native

import (
	"context"
	"fmt"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// metadata serves METADATA.
func (s *session) metadata(corr uint32, m *wire.Metadata) error {
	srv := s.server
	state := srv.Catalog.State()
	backlog := int64(s.backlog())
	overloaded := backlog > min(readAhead, srv.Config().Backlog()) ||
		(backlog > env.LargeUnsent/2 && srv.Outbound.Load() > srv.Config().OutboundMemory)
	if overloaded {
		return &wire.Error{
			Code:       wire.CodeOverloaded,
			Bits:       wire.ErrorRetriable,
			RetryAfter: 10 * time.Millisecond,
			Message:    fmt.Sprintf("%d bytes of answers wait for this client: read them before asking for more", backlog),
		}
	}
	const confirmed, unconfirmed = true, false
	switch m.Select {
	case wire.SelectAll:
		if err := s.authorize(auth.Describe, ""); err != nil {
			return err
		}
		return s.sendMatching(corr, state, unconfirmed, srv.guard.Sees(&s.identity))
	case wire.SelectFilter:
		if err := wire.ValidFilter(m.Name); err != nil {
			return err
		}
		if err := s.authorize(auth.Read, "", m.Name); err != nil {
			return err
		}
		return s.sendMatching(corr, state, confirmed, func(st *catalog.Stream) bool { return env.Overlaps(st, m.Name) })
	case wire.SelectStream:
		st, err := s.caller.Stream(state, m.Name)
		if err != nil {
			return err
		}
		return s.sendMatching(corr, state, confirmed, func(other *catalog.Stream) bool { return other == st })
	}
	if err := wire.ValidSubject(m.Name); err != nil {
		return err
	}
	if err := s.authorize(auth.Publish, "", m.Name); err != nil {
		return err
	}
	st := state.StreamOf(m.Name) // the remaining case: the stream that captures a subject, for a publisher
	if st != nil && srv.replicas.Serves(st) {
		s.sendTopology(corr, state, []*catalog.Stream{st})
		return nil
	}
	if st == nil && (!m.Create || !srv.Config().Dev) {
		return &wire.Error{
			Code:    wire.CodeUnknownStream,
			Subject: m.Name,
			Message: fmt.Sprintf("no stream captures subject %q: create one, or run the node in dev mode", m.Name),
		}
	}
	return s.runOffLoop(corr, func(ctx context.Context) (err error) {
		if st != nil {
			err = srv.replicas.StartStream(ctx, st)
		} else {
			st, err = s.callerOffLoop().StreamFor(ctx, m.Name)
		}
		if err != nil && st != nil && env.ToWire(err) == nil { // the disk has failed, which StartMissing logs
			return errNotStarted(st)
		}
		return err
	}, func() {
		state := srv.Catalog.State()
		// Describe the stream as it is in state, because the frame carries the version of state.
		if current := state.Streams[st.ID]; current != nil && current.Deleted == 0 {
			st = current
		}
		s.sendTopology(corr, state, []*catalog.Stream{st})
	})
}

// sendTopology answers with what the node knows of the streams, in as many frames as that takes.
func (s *session) sendTopology(corr uint32, state *catalog.State, streams []*catalog.Stream) {
	s.out = s.topologyWith(state, streams, nil).AppendFrames(s.output(), corr)
}

// topologyWith describes streams for this client. partitionStates goes to Replicas.Describe, and may be nil.
// Any goroutine may call topologyWith.
func (s *session) topologyWith(state *catalog.State, streams []*catalog.Stream,
	partitionStates map[uint64]replica.State) *wire.Topology {
	return s.server.topologyWith(s.side, s.topologyVersion(), s.features, state, streams, partitionStates)
}

const newestTopology = 5

// topologyVersion is the version of the TOPOLOGY frames that the client gets.
func (s *session) topologyVersion() uint8 {
	switch {
	case !s.knowsReplicas():
		return 0
	case s.features&wire.FeatureSkipped == 0:
		return 1
	case s.features&wire.FeatureZones == 0:
		return 2
	case s.features&wire.FeatureLastTime == 0:
		return 3
	case !s.knowsLarge():
		return 4
	}
	return newestTopology
}

func (srv *Server) topologyWith(side env.Side, version uint8, features wire.Features,
	state *catalog.State, streams []*catalog.Stream, partitionStates map[uint64]replica.State) *wire.Topology {
	t := wire.Topology{
		Version:    version,
		MapVersion: state.MapVersion,
		Nodes:      srv.Nodes(side, state),
		Streams:    make([]wire.StreamInfo, 0, len(streams)),
	}
	for _, st := range streams {
		info := srv.replicas.Describe(st, partitionStates)
		info.RecordLimit = st.RecordLimit
		if version > 2 && features&wire.FeatureScattered != 0 && replica.Scattered(st) {
			info.Bits |= wire.StreamScattered
		}
		if version > 2 && features&wire.FeatureCompacted != 0 && st.KeepLatest > 0 {
			info.Bits |= wire.StreamCompacted
		}
		t.Streams = append(t.Streams, info)
	}
	for i, n := range t.Nodes {
		if m := state.Nodes[n.ID]; m != nil {
			t.Nodes[i].Zone = m.Zone
		}
	}
	if srv.replicas.OutOfDate(t.Streams) {
		t.Nodes[0].Bits |= wire.NodeDraining // the first is this node
	}
	return &t
}

// maxDescribedOnLoop is how many streams, subjects and partitions the loop describes by itself, in less than a turn.
const maxDescribedOnLoop = 512

// sendMatching answers with the streams that match. If there are many, or other nodes have to be asked, another
// goroutine does the work.
//
// With confirm, the answer is at least as new as the request, unless it is marked as out of date. So a reader can begin
// at the end offsets in it, and an empty answer means that no stream matched when the request arrived.
func (s *session) sendMatching(corr uint32, state *catalog.State, confirm bool, match func(*catalog.Stream) bool) error {
	size := len(state.Living())
	for i := 0; i < len(state.Living()) && size <= maxDescribedOnLoop; i++ {
		st := state.Living()[i]
		size += len(st.Partitions) + len(st.Subjects)
	}
	large := size > maxDescribedOnLoop
	switch {
	case !large && !s.server.Clustered:
		s.sendTopology(corr, state, env.Matching(state, match))
		return nil
	case large && s.buildingTopology && !s.gateway:
		return errTopologyBusy
	}
	s.buildingTopology = s.buildingTopology || large
	var frames []byte
	err := s.runOffLoop(corr, func(ctx context.Context) error {
		if large {
			defer s.loop.post(func() { s.buildingTopology = false })
		}
		state, streams, unconfirmed := s.server.replicas.FindStreams(ctx, state, confirm && s.server.Clustered, match)
		partitionStates := s.server.replicas.LookAt(ctx, streams, confirm)
		if large {
			select { // one at a time, as an answer may take megabytes
			case s.server.largeTopologySlot <- struct{}{}:
			case <-ctx.Done():
				return ctx.Err()
			}
			defer func() { <-s.server.largeTopologySlot }()
		}
		t := s.topologyWith(state, streams, partitionStates)
		if unconfirmed { // mark the answer as out of date; the first node is this one
			t.Nodes[0].Bits |= wire.NodeDraining
		}
		frames = t.AppendFrames(nil, corr)
		return nil
	}, func() { s.write(frames) })
	if err != nil && large {
		s.buildingTopology = false
	}
	return err
}

// errTopologyBusy refuses a request for many streams while the same connection waits for the answer to another one.
var errTopologyBusy = &wire.Error{
	Code:       wire.CodeOverloaded,
	Bits:       wire.ErrorRetriable,
	RetryAfter: 10 * time.Millisecond,
	Message:    "a list of many streams is being made for this connection: wait for it",
}
