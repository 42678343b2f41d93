package records

import (
	"context"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/broker/internal/env"
	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cluster"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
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

const (
	checksAtOnce = 32
	checkTime    = 5 * time.Second // for one partition
)

// checkPositions returns where a reader continues. It moves a position back to the first record that the reader has
// missed, and then adds a problem to f.
func (s *Service) checkPositions(ctx context.Context, c *client.Client, filter string, saved []*logv1.Position, f *feed) ([]client.Position, error) {
	saved = slices.DeleteFunc(slices.Clone(saved), func(p *logv1.Position) bool { // a mirror numbers its streams itself
		st := s.node.State().Streams[p.StreamId]
		return p.ValidTime != nil && p.Stream != "" && st != nil && st.Name != p.Stream
	})
	out := make([]client.Position, len(saved))
	for i, p := range saved {
		out[i] = client.Position{Stream: p.Stream, StreamID: p.StreamId, Partition: p.Partition, Offset: p.Offset}
		if p.StreamId == 0 {
			st, err := c.Stream(ctx, p.Stream)
			if err != nil {
				return nil, calls.InField("positions", wireError(err))
			}
			out[i].StreamID = st.ID
		}
	}
	checks, ctx := errgroup.WithContext(ctx)
	checks.SetLimit(checksAtOnce)
	for i, p := range saved {
		if p.ValidTime != nil && p.Offset > 0 {
			checks.Go(func() error { return s.rewind(ctx, c, filter, &out[i], p.ValidTime.AsTime()) })
		}
	}
	if err := checks.Wait(); err != nil {
		return nil, err
	}
	for i, p := range out {
		if p.Offset != saved[i].Offset {
			f.add(&logv1.ConsumeStreamResponse{Problem: problemOf(&wire.Error{Code: wire.CodeOffsetRange, Value: p.Offset, Message: fmt.Sprintf(
				"stream %s was restored from a copy that ends before offset %d of partition %d: reading continues with the new records, at offset %d",
				p.Stream, saved[i].Offset, p.Partition, p.Offset)})})
		}
	}
	return out, nil
}

// rewind checks one position. A partition that is down must not stop the others, so its position counts unless the
// catalog shows a restore.
func (s *Service) rewind(ctx context.Context, c *client.Client, filter string, p *client.Position, valid time.Time) error {
	st := s.node.State().Streams[p.StreamID]
	if st == nil || st.Deleted != 0 || int(p.Partition) >= len(st.Partitions) || !env.Overlaps(st, filter) {
		return nil
	}
	restored := st.Created > valid.UnixMilli()
	switch {
	case restored && st.FromBackup():
		return &wire.Error{Code: wire.CodeOverloaded, Bits: wire.ErrorRetriable, RetryAfter: time.Second,
			Message: "stream " + st.Name + " is being restored from a backup: try again"}
	case st.Mirror != nil: // it has only the records of its source
		return nil
	case !restored:
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, checkTime)
		defer cancel()
	}
	p.Stream = st.Name
	first, err := firstAfter(ctx, c, p, valid, client.Matching(filter))
	if err == nil && first < p.Offset { // the replica may only lag
		first, err = firstAfter(ctx, c, p, valid, client.Matching(filter), client.Linearizable())
	}
	if err == nil {
		p.Offset = min(p.Offset, first)
	} else if restored {
		return openError(err)
	}
	return nil
}

// firstAfter returns the offset of the first matching record stored after t, or the end of the partition. It stops
// looking at the position.
func firstAfter(ctx context.Context, c *client.Client, p *client.Position, t time.Time, options ...client.FetchOption) (uint64, error) {
	for from := client.FromTime(t.Add(time.Millisecond)); ; {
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
