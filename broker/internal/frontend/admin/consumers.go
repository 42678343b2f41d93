package admin

import (
	"cmp"
	"context"
	"slices"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// byPartition orders states by consumer name, stream name and partition.
func byPartition(a, b api.ConsumerState) int {
	return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Stream.Name, b.Stream.Name),
		cmp.Compare(a.Partition, b.Partition))
}

// unanswered groups the partitions that did not answer by stream, without duplicates. It leaves out the streams that
// the caller may not see.
func unanswered(silent []api.SilentPartition, sees func(*catalog.Stream) bool) (out []*adminv1.UnansweredPartitions) {
	byStream := make(map[uint64]*adminv1.UnansweredPartitions)
	for _, p := range silent {
		if !sees(p.Stream) {
			continue
		}
		one := byStream[p.Stream.ID]
		if one == nil {
			one = &adminv1.UnansweredPartitions{Stream: p.Stream.Name}
			byStream[p.Stream.ID] = one
			out = append(out, one)
		}
		one.Partitions = append(one.Partitions, p.Partition)
	}
	for _, one := range out {
		slices.Sort(one.Partitions)
		one.Partitions = slices.Compact(one.Partitions)
	}
	slices.SortFunc(out, func(a, b *adminv1.UnansweredPartitions) int { return cmp.Compare(a.Stream, b.Stream) })
	return out
}

// GetConsumer implements adminv1.ConsumerServiceServer.
func (s *Server) GetConsumer(ctx context.Context, r *adminv1.GetConsumerRequest) (*adminv1.GetConsumerResponse, error) {
	n, err := s.find(ctx, r.Consumer, r.Stream, toView)
	if err != nil {
		return nil, err
	}
	if st := s.state().Stream(r.Stream); st != nil {
		for _, one := range n.split() {
			if !one.inStream(st).empty() {
				n = one
			}
		}
	}
	return &adminv1.GetConsumerResponse{Consumer: n.describe(withPartitions)}, nil
}
