package records

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/broker/internal/env"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cluster"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// A stream that is restored from a backup keeps its id, and its new records reuse the offsets that the backup lacks. It
// gets a new creation time, so a position with an earlier valid_time may point past records that its reader never had.

// ValidTime returns the valid_time for positions in a stream that a reader begins to read now. The reader must keep it:
// a later one could hide a restore. It is nil while the cluster may have nodes that refuse an event id with a time.
func (s *Service) ValidTime(stream uint64) *timestamppb.Timestamp {
	state, now := s.node.State(), time.Now().UnixMilli()
	if state.AllRead(cluster.FormatBackups) != nil {
		return nil
	}
	if st := state.Streams[stream]; st != nil { // another clock may have set its time
		now = max(now, st.Created)
	}
	return timestamppb.New(time.UnixMilli(now))
}

// rewindRestored moves a position back to the first record after a restore that its reader has missed, and adds a
// problem to f.
func (s *Service) rewindRestored(ctx context.Context, c *client.Client, filter string, p *client.Position, valid *timestamppb.Timestamp, f *feed) error {
	st := s.node.State().Streams[p.StreamID]
	if valid == nil || st == nil || st.Deleted != 0 || st.Created <= valid.AsTime().UnixMilli() ||
		int(p.Partition) >= len(st.Partitions) || !env.Overlaps(st, filter) {
		return nil
	}
	if st.FromBackup() {
		return &wire.Error{Code: wire.CodeOverloaded, Bits: wire.ErrorRetriable, RetryAfter: time.Second,
			Message: "stream " + st.Name + " is being restored from a backup: try again"}
	}
	if st.Mirror != nil { // it has only the records of its source
		return nil
	}
	got, err := c.Fetch(ctx, st.Name, p.Partition, client.FromTime(time.UnixMilli(st.Created)), client.Matching(filter),
		client.MaxBytes(1), client.Linearizable())
	if err != nil {
		return openError(err)
	}
	first := got.Next
	if len(got.Records) > 0 {
		first = got.Records[0].Offset
	}
	if first < p.Offset {
		f.add(&logv1.ConsumeStreamResponse{Problem: problemOf(&wire.Error{Code: wire.CodeOffsetRange, Value: first, Message: fmt.Sprintf(
			"stream %s was restored from a backup that ends before offset %d of partition %d: reading continues with the new records, at offset %d",
			st.Name, p.Offset, p.Partition, first)})})
		p.Offset = first
	}
	return nil
}
