package admin

import (
	"cmp"
	"context"
	"slices"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// RejectRecord implements adminv1.QueueServiceServer. Like a worker, the caller must be allowed to read what the queue
// reads, and to publish its dead letters.
func (s *Server) RejectRecord(ctx context.Context, r *adminv1.RejectRecordRequest) (*adminv1.RejectRecordResponse, error) {
	if len(r.Reason) > wire.MaxReason {
		return nil, badField("reason", "has %d bytes, limit %d", len(r.Reason), wire.MaxReason)
	}
	n, err := s.find(ctx, r.Consumer, r.Stream, toChange)
	if err != nil {
		return nil, err
	}
	if r.Stream == "" || r.Partition == nil { // otherwise the other partitions do not matter
		if err := s.requireAllAnswer(ctx, n); err != nil {
			return nil, err
		}
	}
	found := slices.DeleteFunc(n.states, func(c api.ConsumerState) bool {
		otherStream := r.Stream != "" && c.Stream.Name != r.Stream
		otherPartition := r.Partition != nil && c.Partition != *r.Partition
		return otherStream || otherPartition
	})
	switch {
	case len(found) == 0:
		return nil, badField("stream", "the queue does not read this stream or partition, or the partition does not answer")
	case found[0].Config.Kind != wire.KindQueue:
		return nil, badField("consumer",
			"%s is no queue and has no dead letters: to skip a record, move the consumer", r.Consumer)
	case len(found) > 1:
		return nil, badField("offset",
			"the queue reads %d partitions, and each has offsets of its own: name one with stream and partition",
			len(found))
	}
	target := &found[0]
	reject := &api.Reject{Offset: r.Offset, Reason: cmp.Or(r.Reason, "rejected by an operator")}
	change := api.ConsumerChange{Name: r.Consumer, Reject: reject, Check: r.ValidateOnly, Partition: &target.Partition}
	changed, err := s.changeInPartitions(ctx, change, found)
	if err != nil {
		return nil, err
	}
	record := changed[0].Rejected
	if record == nil {
		return nil, badField("offset",
			"the queue has no unacked record at offset %d of %s/%d", r.Offset, target.Stream.Name, target.Partition)
	}
	return &adminv1.RejectRecordResponse{
		Stream:     target.Stream.Name,
		Partition:  target.Partition,
		Subject:    record.Subject,
		Deliveries: record.Deliveries,
		DeadLetter: changed[0].Config.DeadLetter,
		Kept:       record.Kept,
	}, nil
}

// CheckQueue implements adminv1.QueueServiceServer.
func (s *Server) CheckQueue(ctx context.Context, r *adminv1.CheckQueueRequest) (*adminv1.CheckQueueResponse, error) {
	if err := wire.ValidFilter(r.Filter); err != nil {
		return nil, badField("filter", "%v", err)
	}
	if err := wire.ValidSubject(r.DeadLetter); err != nil && r.DeadLetter != "" {
		return nil, badField("dead_letter", "%v", err)
	}
	wanted := &scope.Consumer{Reads: []string{r.Filter}, DeadLetter: r.DeadLetter}
	if err := scope.Authorize(s.rightsOf(calls.Caller(ctx)), "", nil, wanted); err != nil {
		return nil, err
	}
	return new(adminv1.CheckQueueResponse), nil
}
