package admin

import (
	"context"

	"github.com/tidewire/tidewire/broker/internal/api"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// RestoreRecords implements adminv1.StreamServiceServer.
func (s *Server) RestoreRecords(ctx context.Context, r *adminv1.RestoreRecordsRequest) (*adminv1.RestoreRecordsResponse, error) {
	switch {
	case r.Id == 0:
		return nil, badField("id", "is missing")
	case r.LostStartOffset > 0 && r.LostEndOffset <= r.LostStartOffset:
		return nil, badField("lost_end_offset", "must be above lost_start_offset")
	}
	end, err := s.node.Restore(ctx, api.Restore{Stream: r.Id, Partition: r.Partition, Runs: r.Runs, End: r.EndOffset, Start: r.StartOffset,
		LostStart: r.LostStartOffset, LostEnd: r.LostEndOffset})
	if err != nil {
		return nil, err
	}
	return &adminv1.RestoreRecordsResponse{EndOffset: end}, nil
}
