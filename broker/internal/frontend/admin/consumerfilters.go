package admin

import (
	"context"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// CheckConsumerFilters implements adminv1.ConsumerAdminServiceServer. It counts the records that a consumer would skip
// if it got new filters. To count them, it previews a seek to the end that leaves out the records that the new filters
// match.
func (s *Server) CheckConsumerFilters(
	ctx context.Context, r *adminv1.CheckConsumerFiltersRequest,
) (*adminv1.CheckConsumerFiltersResponse, error) {
	n, err := s.findOne(ctx, r.Consumer, r.Stream)
	if err != nil {
		return nil, err
	}
	config, err := configOf(n.config().Kind, &adminv1.ConsumerSettings{Filters: r.Filters})
	if err != nil {
		return nil, err
	}
	if _, err := s.streamsFor(ctx, &wire.Consume{Consumer: r.Consumer, Config: config}); err != nil {
		return nil, err
	}
	catalog := s.state()
	seek := api.ConsumerChange{
		Name:   r.Consumer,
		Start:  wire.Start{From: wire.FromNext},
		Check:  true,
		Except: config.Filters,
	}
	moved, err := s.changeSet(ctx, n, seek)
	if err != nil {
		return nil, err
	}
	silent := append(n.partitionsMissingFrom(moved, catalog, ""), n.deletedPartitions(catalog)...)
	out := &adminv1.CheckConsumerFiltersResponse{Unanswered: unanswered(silent, s.streamVisibility(ctx))}
	for i := range moved {
		counts := seekOf(&moved[i])
		if counts.Skipped == 0 {
			continue
		}
		exact := !counts.AtMost && moved[i].Moved.Excepted
		out.Skipped = append(out.Skipped,
			&adminv1.SkippedRecords{
				Stream:    counts.Stream,
				Partition: counts.Partition,
				Records:   counts.Skipped,
				AtMost:    !exact,
			})
	}
	return out, nil
}
