package records

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/broker/internal/frontend/inside"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/auth"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

const (
	// LongestWait is how long Consume waits for a record, at most.
	LongestWait = 30 * time.Second
	// responseBytes is about how large a response is, at most. Many gRPC clients take 4 MiB.
	responseBytes = 1 << 20
)

// startOf converts the start position of a request. It returns fallback if the request has none.
func startOf(s *logv1.Start, fallback client.Start) (client.Start, error) {
	switch from := s.GetFrom().(type) {
	case *logv1.Start_First:
		return client.FromFirst(), nil
	case *logv1.Start_Next:
		return client.FromNext(), nil
	case *logv1.Start_Offset:
		return client.FromOffset(from.Offset), nil
	case *logv1.Start_Last:
		return client.FromLastN(int(from.Last)), nil
	case *logv1.Start_Time:
		if err := from.Time.CheckValid(); err != nil {
			return fallback, calls.BadField("start.time", err.Error())
		}
		return client.FromTime(from.Time.AsTime()), nil
	}
	return fallback, nil
}

// RecordOf converts a record. Its key and value are those of r, not copies.
func RecordOf(r *client.Record) *logv1.Record {
	out := &logv1.Record{
		Stream:     r.Stream,
		StreamId:   r.StreamID(),
		Partition:  r.Partition,
		Offset:     r.Offset,
		Epoch:      r.Epoch,
		Subject:    r.Subject,
		Key:        r.Key,
		Value:      r.Value,
		Time:       timestamppb.New(r.Time()),
		StoredTime: timestamppb.New(r.Stored()),
	}
	for name, value := range r.Headers() {
		out.Headers = append(out.Headers, &logv1.Header{Name: name, Value: value})
	}
	return out
}

// Consume reads records of one partition. The caller passes what it sends of them to Call.ChargeAnswer.
func (s *Service) Consume(ctx context.Context, r *logv1.ConsumeRequest) (out *logv1.ConsumeResponse, err error) {
	if err := wire.ValidStreamName(r.Stream); err != nil {
		return nil, calls.InField("stream", err)
	}
	start, err := startOf(r.Start, client.FromFirst())
	if err != nil {
		return nil, err
	}
	options := []client.FetchOption{start}
	if r.MaxBytes > 0 {
		options = append(options, client.MaxBytes(int(min(r.MaxBytes, responseBytes))))
	}
	if wait := r.MaxWait.AsDuration(); wait < 0 || wait > LongestWait {
		return nil, calls.BadField("max_wait", fmt.Sprintf("%s is not between 0 and %s", wait, LongestWait))
	} else if wait > 0 {
		options = append(options, client.MaxWait(wait))
	}
	switch {
	case r.Linearizable:
		options = append(options, client.Linearizable())
	case r.MinHighWatermark > 0:
		options = append(options, client.ReadYourWrites(client.Ack{Offset: r.MinHighWatermark - 1}))
	}
	err = s.WithClient(ctx, inside.Requests, auth.Read, func(c *client.Client) (err error) {
		ticket := s.shares.ticket(auth.Read, 0)
		defer func() { ticket.leave(err == nil) }()
		if err := ticket.enter(r.Stream, r.Partition); err != nil {
			return err
		}
		out, err = fetch(ctx, c, r, options)
		return err
	})
	return out, err
}

// fetch reads the records for Consume, and cuts the response to the size limit and the client's quota. It returns an
// error if the request's stream ID belongs to a deleted stream whose name is in use again.
func fetch(
	ctx context.Context, c *client.Client, r *logv1.ConsumeRequest, options []client.FetchOption,
) (*logv1.ConsumeResponse, error) {
	got, err := c.Fetch(ctx, r.Stream, r.Partition, options...)
	id := r.StreamId // of the stream that has the name
	if err == nil {
		id = got.StreamID
	} else if id != 0 && mayBeOtherStream(err) {
		current, _ := c.Stream(ctx, r.Stream)
		id = cmp.Or(current.ID, id)
	}
	if r.StreamId != 0 && id != r.StreamId {
		return nil, &wire.Error{
			Code:   wire.CodeUnknownStream,
			Stream: r.Stream,
			Message: fmt.Sprintf(
				"the stream %s with the id %d was deleted, and another stream has its name: read that one from its beginning, without stream_id",
				r.Stream, r.StreamId),
		}
	}
	if err != nil {
		return nil, err
	}
	out := &logv1.ConsumeResponse{
		StreamId:      id,
		NextOffset:    got.Next,
		HighWatermark: got.HighWatermark,
		LogStart:      got.LogStart,
	}
	size := 0
	meter := calls.Of(ctx).Meter()
	for i := range got.Records {
		rec := RecordOf(&got.Records[i])
		size += proto.Size(rec) + 4 // with its tag and length
		if i > 0 && (size > responseBytes || meter.Part(i+1, size) < 1) {
			out.NextOffset = rec.Offset
			break
		}
		out.Records = append(out.Records, rec)
	}
	// With a quota, the answer may have to wait. A copy does not keep the memory of the whole fetch meanwhile.
	if len(meter.Tabs()) > 0 {
		out = proto.CloneOf(out)
	}
	return out, nil
}

// mayBeOtherStream reports whether a fetch could have failed because another stream has got the name.
func mayBeOtherStream(err error) bool {
	return errors.Is(err, client.ErrOffsetRange) ||
		errors.Is(err, client.ErrUnknownPartition) ||
		errors.Is(err, client.ErrDataLoss)
}
