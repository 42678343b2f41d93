package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/catalog/definitions"
	"github.com/tidewire/tidewire/internal/text/explain"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// SeekConsumer implements adminv1.ConsumerServiceServer. It moves nothing if the target position does not exist in a
// partition. consumerSet explains local consumers.
func (s *Server) SeekConsumer(ctx context.Context, r *adminv1.SeekConsumerRequest) (*adminv1.SeekConsumerResponse, error) {
	start, err := startOf(r)
	if err != nil {
		return nil, err
	}
	n, err := s.find(ctx, r.Consumer, r.Stream, toChange)
	if err == nil {
		err = s.requireAllAnswer(ctx, n.local())
	}
	if err != nil {
		return nil, err
	}
	state := s.state()
	change := api.ConsumerChange{Name: r.Consumer, Start: start, Check: true, Partition: r.Partition}
	if st := state.Stream(r.Stream); r.Stream != "" {
		n = n.inStream(st)
		if st != nil {
			change.Streams = []uint64{st.ID}
		}
	}
	if change.IsLocal() { // the seek concerns a single partition
		if err := s.choosePartition(ctx, n, r); err != nil {
			return nil, err
		}
	} else if n.empty() {
		return nil, s.errNotRead(r)
	}
	// Each partition moves a local consumer by itself, so all of them first check the change (Check is a dry run).
	if local := n.local(); !r.ValidateOnly && !local.empty() {
		if _, err := s.changeInPartitions(ctx, change, local.states); err != nil {
			return nil, err
		}
	}
	change.Check = r.ValidateOnly
	moved, err := s.changeSet(ctx, n, change)
	if err != nil {
		return nil, err
	}
	silent := n.partitionsMissingFrom(moved, state, r.Stream)
	if r.ValidateOnly && !r.PartialPreview && len(silent) > 0 { // the caller would take the preview for complete
		return nil, errSilent("nothing was changed, because these partitions do not answer", silent,
			s.streamVisibility(ctx))
	}
	if r.Stream == "" {
		silent = append(silent, n.deletedPartitions(state)...)
	}
	out := &adminv1.SeekConsumerResponse{Unanswered: unanswered(silent, s.streamVisibility(ctx))}
	for i := range moved {
		out.Seeks = append(out.Seeks, seekOf(&moved[i]))
	}
	return out, nil
}

// errNotRead returns the error for a seek in a stream or partition that the consumer does not read.
func (s *Server) errNotRead(r *adminv1.SeekConsumerRequest) error {
	place := fmt.Sprintf("stream %q", r.Stream)
	if r.Partition != nil {
		place = fmt.Sprintf("partition %d of %s", *r.Partition, place)
	} else if r.Stream == "" {
		place = "any stream"
	}
	return badField("stream", "the consumer does not read %s", place)
}

// choosePartition reduces n to the one partition that a seek concerns. That partition's leader performs the seek,
// without the catalog.
func (s *Server) choosePartition(ctx context.Context, n *consumerSet, r *adminv1.SeekConsumerRequest) error {
	if r.Partition != nil {
		if r.Stream == "" {
			return badField("partition", "needs a stream")
		}
		n.states = slices.DeleteFunc(n.states, func(c api.ConsumerState) bool { return c.Partition != *r.Partition })
		n.silent = slices.DeleteFunc(n.silent, func(p api.SilentPartition) bool { return p.Partition != *r.Partition })
	}
	if err := s.requireAllAnswer(ctx, n); err != nil {
		return err
	}
	n.defined = nil
	switch {
	case n.empty():
		return s.errNotRead(r)
	case r.Partition == nil && len(n.states) > 1:
		return badField("offset",
			"the consumer reads %d partitions, and each has offsets of its own: name one with stream and partition",
			len(n.states))
	case r.GetOffset() > n.states[0].High: // checked here, because another node's refusal would lose its code
		return &wire.Error{
			Code:    wire.CodeOffsetRange,
			Value:   n.states[0].High,
			Detail:  wire.DetailBeyondEnd,
			Message: fmt.Sprintf("offset %d is above the high watermark %d", r.GetOffset(), n.states[0].High),
		}
	}
	return nil
}

// partitionsMissingFrom returns the partitions that the consumers in n.defined read, but that have no entry in states.
// It checks only the given stream, or all streams if stream is "".
func (n *consumerSet) partitionsMissingFrom(
	states []api.ConsumerState, state *catalog.State, stream string,
) (silent []api.SilentPartition) {
	has := make(map[wire.PartitionRef]bool)
	for i := range states {
		has[wire.PartitionRef{Stream: states[i].Stream.ID, Partition: states[i].Partition}] = true
	}
	for _, st := range state.Living() {
		asked := stream == "" || st.Name == stream
		if !asked || n.definedIn(st) == nil {
			continue
		}
		for i := range uint32(len(st.Partitions)) {
			if !has[wire.PartitionRef{Stream: st.ID, Partition: i}] {
				silent = append(silent, api.SilentPartition{Stream: st, Partition: i})
			}
		}
	}
	return silent
}

// deletedPartitions returns the partitions of deleted streams that the consumers would read again after an undelete.
func (n *consumerSet) deletedPartitions(state *catalog.State) (all []api.SilentPartition) {
	for _, c := range n.defined {
		for _, st := range api.DeletedOf(state, c) {
			for i := range uint32(len(st.Partitions)) {
				all = append(all, api.SilentPartition{Stream: st, Partition: i})
			}
		}
	}
	return all
}

// changeSet changes the local consumers in their partitions, and the others in the catalog. It returns sorted states.
func (s *Server) changeSet(
	ctx context.Context, n *consumerSet, change api.ConsumerChange,
) (changed []api.ConsumerState, err error) {
	if n.hasKafkaMembers() && change.PauseUntil == nil {
		return nil, errGroupInUse(n.name)
	}
	if local := n.local(); !local.empty() {
		changed, err = s.changeInPartitions(ctx, change, local.states)
	}
	for i := 0; i < len(n.defined) && err == nil; i++ {
		var more []api.ConsumerState
		change.ID = n.defined[i].ID
		more, err = s.engineFor(ctx).ChangeConsumer(ctx, change)
		changed = append(changed, more...)
	}
	slices.SortFunc(changed, byPartition)
	return changed, err
}

// changeInPartitions changes a consumer in the partitions of found, for which the caller is authorized.
func (s *Server) changeInPartitions(
	ctx context.Context, change api.ConsumerChange, found []api.ConsumerState,
) ([]api.ConsumerState, error) {
	partitions := len(found)
	for _, c := range found {
		if !slices.Contains(change.Streams, c.Stream.ID) {
			change.Streams = append(change.Streams, c.Stream.ID)
		}
		if !slices.ContainsFunc(change.Authorized, c.Scope().Equal) {
			change.Authorized = append(change.Authorized, c.Scope())
		}
	}
	changed, err := s.engineFor(ctx).ChangeConsumer(ctx, change)
	slices.SortFunc(changed, byPartition)
	switch {
	case len(changed) >= partitions: // all have confirmed, so an error is from a node that leads none of them
		return changed, nil
	case err == nil:
		err = &wire.Error{
			Code:       wire.CodeNotLeader,
			Bits:       wire.ErrorRetriable,
			RetryAfter: time.Second,
			Message:    "a partition has changed its leader, or another client has changed the consumer",
		}
	}
	if change.Check || errors.Is(err, auth.ErrDenied) {
		return nil, err
	}
	return nil, fmt.Errorf("%d of %d partitions have confirmed the change; repeat the call: %w", len(changed),
		partitions, err)
}

func errGroupInUse(name string) error {
	return &failure{
		id:      explain.GroupInUse,
		reason:  "GROUP_IN_USE",
		code:    codes.FailedPrecondition,
		message: "Kafka clients are members of the group " + name + ", and their next commit would undo the change",
	}
}

// startOf returns the target position of a seek.
func startOf(r *adminv1.SeekConsumerRequest) (wire.Start, error) {
	switch to := r.To.(type) {
	case *adminv1.SeekConsumerRequest_First:
		return wire.Start{From: wire.FromFirst}, nil
	case *adminv1.SeekConsumerRequest_Next:
		return wire.Start{From: wire.FromNext}, nil
	case *adminv1.SeekConsumerRequest_Offset:
		return wire.Start{From: wire.FromOffset, Value: to.Offset}, nil
	case *adminv1.SeekConsumerRequest_Time:
		if err := to.Time.CheckValid(); err != nil {
			return wire.Start{}, badField("time", "%v", err)
		}
		return wire.Start{From: wire.FromTime, Value: uint64(max(0, to.Time.AsTime().UnixMilli()))}, nil
	}
	return wire.Start{}, badField("to", "give first, next, offset or time")
}

// seekOf describes a seek in one partition: the old and new offsets, and how many records it repeats or skips.
func seekOf(c *api.ConsumerState) *adminv1.Seek {
	return &adminv1.Seek{
		Stream:    c.Stream.Name,
		Partition: c.Partition,
		From:      c.Floor,
		To:        c.To,
		Repeated:  c.Moved.Repeated,
		Skipped:   c.Moved.Skipped,
		AtMost:    c.Moved.AtMost,
	}
}

// DeleteConsumer implements adminv1.ConsumerServiceServer.
func (s *Server) DeleteConsumer(
	ctx context.Context, r *adminv1.DeleteConsumerRequest,
) (*adminv1.DeleteConsumerResponse, error) {
	n, err := s.find(ctx, r.Consumer, "", toChange)
	if err == nil {
		err = s.requireAllAnswer(ctx, n.local())
	}
	if err == nil {
		_, err = s.changeSet(ctx, n, api.ConsumerChange{Name: r.Consumer, Remove: true})
	}
	if err != nil {
		return nil, err
	}
	return new(adminv1.DeleteConsumerResponse), nil
}

// DeleteStreamConsumer implements adminv1.ConsumerServiceServer.
func (s *Server) DeleteStreamConsumer(
	ctx context.Context, r *adminv1.DeleteStreamConsumerRequest,
) (*adminv1.DeleteStreamConsumerResponse, error) {
	n, err := s.find(ctx, r.Consumer, r.Stream, toChange)
	if err != nil {
		return nil, err
	}
	change := api.ConsumerChange{Name: r.Consumer, Remove: true}
	st := s.state().Stream(r.Stream)
	i := slices.IndexFunc(n.defined, func(c *definitions.Consumer) bool { return c.ID == r.ConsumerId })
	switch {
	case r.ConsumerId != 0 && r.Stream != "":
		return nil, badField("consumer_id", "excludes stream")
	case r.ConsumerId != 0 && i < 0:
		return nil, s.notFound(ctx, fmt.Sprintf("%s with the id %d", r.Consumer, r.ConsumerId), "", nil)
	case r.ConsumerId != 0:
		n = n.only(n.defined[i])
	case n.inStream(st).empty():
		return nil, badField("stream", "no partition of this stream that answers has the consumer")
	default:
		n = n.inStream(st)
		change.Streams = []uint64{st.ID}
	}
	if err := s.requireAllAnswer(ctx, n.local()); err != nil {
		return nil, err
	}
	if _, err := s.changeSet(ctx, n, change); err != nil {
		return nil, err
	}
	return new(adminv1.DeleteStreamConsumerResponse), nil
}
