package records

import (
	"context"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/broker/internal/streamrules"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cluster"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

// An older copy of a stream reuses the offsets that it lacks: a restored backup, a copy of a data directory, or a promoted
// mirror. All records before a position were stored by its valid_time. So if a partition has a later record before the
// position, the reader never had that record.

// ValidTime returns the valid_time of a reader in a stream, after it has passed the records stored up to a time. before
// is the previous value, and nil at first. The result is nil while the cluster may have nodes that refuse an event id
// with a time.
func (s *Service) ValidTime(stream uint64, before *timestamppb.Timestamp, passed time.Time) *timestamppb.Timestamp {
	state, ms := s.node.State(), passed.UnixMilli()
	var created int64
	if st := state.Streams[stream]; st != nil {
		created = st.Created
	}
	switch was := before.AsTime().UnixMilli(); {
	case before == nil && state.AllRead(cluster.FormatBackups) != nil:
		return nil
	case before == nil:
		ms = max(ms, created, time.Now().UnixMilli())
	case ms <= was, created > was: // if the stream was restored meanwhile, a later time would hide that in its other partitions
		return before
	}
	return timestamppb.New(time.UnixMilli(ms))
}

// CreateTime returns the stream_create_time of positions in a stream, or nil if this node does not know the stream.
func (s *Service) CreateTime(stream uint64) *timestamppb.Timestamp {
	if st := s.node.State().Streams[stream]; st != nil {
		return timestamppb.New(time.UnixMilli(st.Created))
	}
	return nil
}

// ValidHere returns the valid_time that a saved position has in this cluster. The reader may have stayed at the original
// of a stream while this copy took its own records. It has had none of those, however late its time is.
func (s *Service) ValidHere(p *logv1.Position) *timestamppb.Timestamp {
	st, created := s.node.State().Stream(p.Stream), p.StreamCreateTime.AsTime().UnixMilli()
	if st == nil || p.StreamCreateTime == nil || created == st.Created {
		return p.ValidTime
	}
	diverged := max(st.Created, streamrules.Promoted(st)) // a stream that was created later is not the original
	if diverged < created || diverged >= p.ValidTime.AsTime().UnixMilli() {
		return p.ValidTime
	}
	return timestamppb.New(time.UnixMilli(diverged))
}

// firstUnread returns the offset of a position, or that of the first record before it that its reader never had. It
// waits while the partition is down. After a final error the position counts, and the subscription reports that error.
func firstUnread(ctx context.Context, c *client.Client, filter string, p *logv1.Position) uint64 {
	first, err := firstAfter(ctx, c, p, client.Matching(filter))
	if err == nil && first < p.Offset { // the replica may only lag
		first, err = firstAfter(ctx, c, p, client.Matching(filter), client.Linearizable())
	}
	if err != nil {
		return p.Offset
	}
	return min(first, p.Offset)
}

// firstAfter returns the offset of the first matching record stored after the valid_time, or the end of the partition.
// It stops looking at the position.
func firstAfter(ctx context.Context, c *client.Client, p *logv1.Position, options ...client.FetchOption) (uint64, error) {
	for from := client.FromTime(p.ValidTime.AsTime().Add(time.Millisecond)); ; {
		got, err := c.Fetch(ctx, p.Stream, p.Partition, append(options, from, client.MaxBytes(1))...)
		switch {
		case err != nil:
			return 0, err
		case len(got.Records) > 0:
			return got.Records[0].Offset, nil
		case got.Next >= min(p.Offset, got.HighWatermark):
			return got.Next, nil
		}
		from = client.FromOffset(got.Next)
	}
}
