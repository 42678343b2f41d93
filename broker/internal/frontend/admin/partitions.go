package admin

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// Recoverer recovers partitions. A Cluster may implement it.
type Recoverer interface {
	// PlanRecovery asks the replicas of a partition, and has the best one repaired from the others. It refuses a
	// partition that can elect a leader.
	PlanRecovery(ctx context.Context, group uint64) (*api.RecoveryPlan, error)
	// Recover carries out a plan, and returns the partition after it.
	Recover(ctx context.Context, plan *api.RecoveryPlan) (*catalog.Partition, error)
	// DismissLosses is cluster.Catalog.DismissLosses.
	DismissLosses(ctx context.Context, group uint64, losses []catalog.Loss) error
}

// recoverer returns the Recoverer, and the stream that a request names.
func (s *Server) recoverer(ctx context.Context, stream string) (Recoverer, *catalog.Stream, error) {
	to, err := s.node.Recoverer()
	state := s.node.State()
	switch st := state.Stream(stream); {
	case err != nil:
		return nil, nil, err
	case stream == "":
		return nil, nil, badField("stream", "is missing: give the name of a stream")
	case st == nil || !s.sees(ctx)(st):
		return nil, nil, catalog.UnknownStream(stream, "does not exist")
	default:
		return to, st, nil
	}
}

func checkPartition(st *catalog.Stream, number uint32) error {
	if int(number) >= len(st.Partitions) {
		return badField("partition", "stream %s has no partition %d: it has %d, from 0 on", st.Name, number, len(st.Partitions))
	}
	return nil
}

// RecoverPartition implements adminv1.PartitionServiceServer.
func (s *Server) RecoverPartition(ctx context.Context, r *adminv1.RecoverPartitionRequest) (*adminv1.RecoverPartitionResponse, error) {
	to, st, err := s.recoverer(ctx, r.Stream)
	if err == nil {
		err = checkPartition(st, r.Partition)
	}
	if err != nil {
		return nil, err
	}
	plan, err := to.PlanRecovery(ctx, st.Partitions[r.Partition].Group)
	if err != nil {
		return nil, err
	}
	out := planToProto(plan, st)
	switch {
	case r.ValidateOnly:
		return out, nil
	case r.Etag == "":
		return nil, badField("etag", "is missing: get a preview with validate_only first, until it has no checking")
	case r.Etag != out.Etag:
		return nil, fmt.Errorf("%w: the replicas differ from the preview, so get a new one", catalog.ErrChanged)
	}
	at, err := to.Recover(ctx, plan)
	if err != nil {
		return nil, err
	}
	if l := at.LossOf(out.NextOffset-1, out.NextOffset); l != nil && out.NextOffset > out.EndOffset {
		out.EndOffset, out.NextOffset = l.Start, l.End
	}
	return out, nil
}

// ListLosses implements adminv1.PartitionServiceServer.
func (s *Server) ListLosses(ctx context.Context, r *adminv1.ListLossesRequest) (*adminv1.ListLossesResponse, error) {
	_, st, err := s.recoverer(ctx, r.Stream)
	if err != nil {
		return nil, err
	}
	out := new(adminv1.ListLossesResponse)
	for i := range st.Partitions {
		for _, l := range st.Partitions[i].Losses {
			out.Losses = append(out.Losses, &adminv1.Loss{Partition: uint32(i), StartOffset: l.Start, EndOffset: l.End,
				Cause: string(l.Cause), Time: timestamppb.New(time.UnixMilli(l.At)), Dismissed: l.Dismissed})
		}
	}
	return out, nil
}

// DismissLosses implements adminv1.PartitionServiceServer.
func (s *Server) DismissLosses(ctx context.Context, r *adminv1.DismissLossesRequest) (*adminv1.DismissLossesResponse, error) {
	to, st, err := s.recoverer(ctx, r.Stream)
	if err != nil {
		return nil, err
	}
	if len(r.Losses) == 0 {
		return nil, badField("losses", "is empty: name at least one, as ListLosses returns it")
	}
	byGroup := make(map[uint64][]catalog.Loss)
	for _, l := range r.Losses {
		if err := checkPartition(st, l.Partition); err != nil {
			return nil, err
		}
		at := &st.Partitions[l.Partition]
		if at.LossOf(l.StartOffset, l.EndOffset) == nil {
			return nil, badField("losses", "partition %d has no loss of the offsets [%d, %d)", l.Partition, l.StartOffset, l.EndOffset)
		}
		byGroup[at.Group] = append(byGroup[at.Group], catalog.Loss{Start: l.StartOffset, End: l.EndOffset})
	}
	for _, group := range slices.Sorted(maps.Keys(byGroup)) {
		if err := to.DismissLosses(ctx, group, byGroup[group]); err != nil {
			return nil, err
		}
	}
	return &adminv1.DismissLossesResponse{}, nil
}

func planToProto(p *api.RecoveryPlan, st *catalog.Stream) *adminv1.RecoverPartitionResponse {
	at := p.Partition
	r := p.Recovery
	out := &adminv1.RecoverPartitionResponse{Survivor: r.Node, Absent: p.Absent, EndOffset: p.End, NextOffset: p.End,
		CorruptRanges: uint32(p.Damaged)}
	out.Discarded = slices.DeleteFunc(slices.Sorted(slices.Values(at.Nodes)), func(id uint64) bool { return id == r.Node })
	if r.Cause != "" && !st.Restoring {
		out.NextOffset = at.ResumeOffset(r.Used, r.Cause)
	}
	if !p.Last.IsZero() {
		out.LastTime = timestamppb.New(p.Last)
	}
	out.Checking = p.Checking
	if p.Checking {
		return out
	}
	out.Etag = fmt.Sprintf("%x-%x-%s-%x-%x-%x", at.Group, at.Generation, r.Server, p.End, out.NextOffset, p.Damaged)
	return out
}
