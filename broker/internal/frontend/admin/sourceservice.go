package admin

import (
	"context"

	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// maxHoldIDBytes is the size of the longest hold_id.
const maxHoldIDBytes = 64

// HoldSources implements adminv1.SourceServiceServer.
func (s *Server) HoldSources(ctx context.Context, r *adminv1.HoldSourcesRequest) (*adminv1.HoldSourcesResponse, error) {
	if r.HoldId == "" || len(r.HoldId) > maxHoldIDBytes {
		return nil, badField("hold_id", "has %d bytes, not 1 to %d", len(r.HoldId), maxHoldIDBytes)
	}
	broken, err := s.engineFor(ctx).HoldSources(ctx, r.HoldId, r.Streams, r.End)
	return &adminv1.HoldSourcesResponse{Broken: broken}, err
}

// SaveSources implements adminv1.SourceServiceServer.
func (s *Server) SaveSources(ctx context.Context, r *adminv1.SaveSourcesRequest) (*adminv1.SaveSourcesResponse, error) {
	got, err := s.engineFor(ctx).SaveSources(ctx, r.Id, r.Partition, r.PageToken)
	return &adminv1.SaveSourcesResponse{
		Sources:       got.Page.Encode(),
		NextPageToken: got.Next,
		EndOffset:     got.End,
		Withheld:      got.Withheld,
	}, err
}

// RestoreSources implements adminv1.SourceServiceServer.
func (s *Server) RestoreSources(
	ctx context.Context, r *adminv1.RestoreSourcesRequest,
) (*adminv1.RestoreSourcesResponse, error) {
	leftOut, err := s.engineFor(ctx).RestoreSources(ctx, r.Id, r.Partition, r.Sources)
	return &adminv1.RestoreSourcesResponse{LeftOut: leftOut}, err
}

// unfinishedWork returns the work that has stored records in a stream, and may be repeated.
func (s *Server) unfinishedWork(ctx context.Context, st *catalog.Stream) *adminv1.UnfinishedWork {
	work := s.engineFor(ctx).UnfinishedWork(ctx, st)
	return &adminv1.UnfinishedWork{
		Consumers:       work.Consumers,
		HiddenConsumers: uint32(work.HiddenConsumers),
		Imports:         uint32(work.Imports),
		Partial:         work.Partial,
	}
}
