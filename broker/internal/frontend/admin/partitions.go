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

// visibleStream returns the stream that a request names.
func (s *Server) visibleStream(ctx context.Context, name string) (*catalog.Stream, error) {
	if name == "" {
		return nil, badField("stream", "is missing: give the name of a stream")
	}
	st := s.state().Stream(name)
	if st == nil || !s.streamVisibility(ctx)(st) {
		return nil, catalog.UnknownStream(name, "does not exist")
	}
	return st, nil
}

func checkPartition(st *catalog.Stream, number uint32) error {
	if int(number) >= len(st.Partitions) {
		return badField("partition",
			"stream %s has no partition %d: it has %d, from 0 on", st.Name, number, len(st.Partitions))
	}
	return nil
}

// RecoverPartition implements adminv1.PartitionServiceServer.
func (s *Server) RecoverPartition(
	ctx context.Context, r *adminv1.RecoverPartitionRequest,
) (*adminv1.RecoverPartitionResponse, error) {
	st, err := s.visibleStream(ctx, r.Stream)
	if err == nil {
		err = checkPartition(st, r.Partition)
	}
	if err != nil {
		return nil, err
	}
	plan, err := s.placer.PlanRecovery(ctx, st.Partitions[r.Partition].Group)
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
	recovered, err := s.placer.Recover(ctx, plan)
	if err != nil {
		return nil, err
	}
	// Report the range that the catalog has recorded as lost.
	if l := recovered.LossOf(out.NextOffset-1, out.NextOffset); l != nil && out.NextOffset > out.EndOffset {
		out.EndOffset, out.NextOffset = l.Start, l.End
	}
	return out, nil
}

// ListLosses implements adminv1.PartitionServiceServer.
func (s *Server) ListLosses(ctx context.Context, r *adminv1.ListLossesRequest) (*adminv1.ListLossesResponse, error) {
	st, err := s.visibleStream(ctx, r.Stream)
	if err != nil {
		return nil, err
	}
	out := new(adminv1.ListLossesResponse)
	for i := range st.Partitions {
		for _, l := range st.Partitions[i].Losses {
			out.Losses = append(out.Losses, &adminv1.Loss{
				Partition:   uint32(i),
				StartOffset: l.Start,
				EndOffset:   l.End,
				Cause:       string(l.Cause),
				Time:        timestamppb.New(time.UnixMilli(l.At)),
				Dismissed:   l.Dismissed,
			})
		}
	}
	return out, nil
}

// DismissLosses implements adminv1.PartitionServiceServer.
func (s *Server) DismissLosses(
	ctx context.Context, r *adminv1.DismissLossesRequest,
) (*adminv1.DismissLossesResponse, error) {
	st, err := s.visibleStream(ctx, r.Stream)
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
		partition := &st.Partitions[l.Partition]
		if partition.LossOf(l.StartOffset, l.EndOffset) == nil {
			return nil, badField("losses",
				"partition %d has no loss of the offsets [%d, %d)", l.Partition, l.StartOffset, l.EndOffset)
		}
		byGroup[partition.Group] = append(byGroup[partition.Group], catalog.Loss{Start: l.StartOffset, End: l.EndOffset})
	}
	for _, group := range slices.Sorted(maps.Keys(byGroup)) {
		if err := s.placer.DismissLosses(ctx, group, byGroup[group]); err != nil {
			return nil, err
		}
	}
	return &adminv1.DismissLossesResponse{}, nil
}

// planToProto converts a recovery plan to its preview. Once the plan is complete, the preview has an etag, which the
// caller must send back to run exactly this plan.
func planToProto(p *api.RecoveryPlan, st *catalog.Stream) *adminv1.RecoverPartitionResponse {
	partition := p.Partition
	r := p.Recovery
	out := &adminv1.RecoverPartitionResponse{
		Survivor:      r.Node,
		Absent:        p.Absent,
		EndOffset:     p.End,
		NextOffset:    p.End,
		CorruptRanges: uint32(p.Damaged),
	}
	out.Discarded = slices.DeleteFunc(slices.Sorted(slices.Values(partition.Nodes)), func(id uint64) bool {
		return id == r.Node
	})
	if r.Cause != "" && !st.Restoring {
		out.NextOffset = partition.ResumeOffset(r.Used, r.Cause)
	}
	if !p.Last.IsZero() {
		out.LastTime = timestamppb.New(p.Last)
	}
	out.Checking = p.Checking
	if p.Checking {
		return out
	}
	out.Etag = fmt.Sprintf("%x-%x-%s-%x-%x-%x", partition.Group, partition.Generation, r.Server, p.End, out.NextOffset,
		p.Damaged)
	return out
}
