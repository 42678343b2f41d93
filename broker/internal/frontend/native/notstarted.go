package native

import (
	"context"
	"fmt"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// A replica that is not open can neither say where a subscription begins nor deliver records. So a new subscription
// waits until it has started. If the start fails, the clients go to other nodes.

func errNotStarted(st *catalog.Stream) error {
	return &wire.Error{
		Code:    wire.CodeNotLeader,
		Bits:    wire.ErrorRetriable,
		Message: fmt.Sprintf("this node could not start its replicas of stream %q: ask another node, or see `tidewire why`", st.Name),
	}
}

// notStarted returns the streams that match a subscription and have a local replica that is not open.
func (srv *Server) notStarted(q *wire.Subscribe) (found []*catalog.Stream) {
	if len(q.Partitions) > 0 { // candidatePartitions refuses those that are not open
		return nil
	}
	for _, st := range srv.Catalog.State().Living() {
		if srv.replicas.Lacks(st) && env.Overlaps(st, q.Filter) {
			found = append(found, st)
		}
	}
	return found
}

// startStreams returns when each of the streams has started here, or is deleted.
func (srv *Server) startStreams(ctx context.Context, streams []*catalog.Stream) error {
	for _, st := range streams {
		_ = srv.replicas.StartStream(ctx, st) // StartMissing logs why it fails
		if now := srv.Catalog.State().Streams[st.ID]; now != nil && now.Deleted == 0 && srv.replicas.Lacks(now) {
			return errNotStarted(st)
		}
	}
	return nil
}

// endSubscriptionsTo ends the subscriptions that match a stream which this node could not start.
// Subscriptions that name their partitions continue.
func (s *session) endSubscriptionsTo(st *catalog.Stream) {
	for sub := range s.subscriptions {
		if !sub.namedPartitions && env.Overlaps(st, sub.pattern) {
			s.finish(sub.corr)
			s.refuseRequest(sub.corr, errNotStarted(st))
		}
	}
}
