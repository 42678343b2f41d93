package admin

import (
	"context"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/internal/network/link"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// windowShare limits how much a restoring client may have in flight: 1/windowShare of the memory for messages in
// transit. So that many restores at full speed use up this memory.
const windowShare = 4

// RestoreRecords implements adminv1.StreamServiceServer.
func (s *Server) RestoreRecords(
	ctx context.Context, r *adminv1.RestoreRecordsRequest,
) (*adminv1.RestoreRecordsResponse, error) {
	restore := api.Restore{
		Stream:    r.Id,
		Partition: r.Partition,
		Runs:      r.Runs,
		End:       r.EndOffset,
		Start:     r.StartOffset,
		LostStart: r.LostStartOffset,
		LostEnd:   r.LostEndOffset,
	}
	switch {
	case r.Id == 0:
		return nil, badField("id", "is missing")
	case r.LostStartOffset > 0 && r.LostEndOffset <= r.LostStartOffset:
		return nil, badField("lost_end_offset", "must be above lost_start_offset")
	case r.Ahead == nil:
	case len(r.Runs) > 0 || max(r.EndOffset, r.StartOffset, r.LostEndOffset) > 0:
		return nil, badField("ahead", "excludes the other runs and offsets")
	case r.Ahead.AfterOffset == 0:
		return nil, badField("ahead.after_offset", "is missing")
	default:
		restore.After = r.Ahead.AfterOffset
		restore.Runs = r.Ahead.Runs
		restore.End = r.Ahead.EndOffset
	}
	end, err := s.engineFor(ctx).Restore(ctx, restore)
	if err != nil {
		return nil, err
	}
	window := min(s.env.Memory.Transit.Largest()/windowShare, link.MaxWindow)
	return &adminv1.RestoreRecordsResponse{EndOffset: end, WindowBytes: uint64(window)}, nil
}
