package logapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/broker/internal/frontend/admin"
	client "github.com/tidewire/tidewire/client/go"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

const (
	// LongestWait is how long Consume waits for a record, at most.
	LongestWait = 30 * time.Second
	// responseBytes is about how large a response is, at most. Many gRPC clients take 4 MiB.
	responseBytes = 1 << 20
)

// startOf converts a Start; usual is for one that is absent.
func startOf(s *logv1.Start, usual client.Start) (client.Start, error) {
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
			return usual, badField("start.time", err.Error())
		}
		return client.FromTime(from.Time.AsTime()), nil
	}
	return usual, nil
}

// recordOf converts a record. Its key and value are those of r, not copies.
func recordOf(r *client.Record) *logv1.Record {
	out := &logv1.Record{Stream: r.Stream, StreamId: r.StreamID(), Partition: r.Partition, Offset: r.Offset, Epoch: r.Epoch, Subject: r.Subject, Key: r.Key, Value: r.Value,
		Time: timestamppb.New(r.Time()), StoredTime: timestamppb.New(r.Stored())}
	for name, value := range r.Headers() {
		out.Headers = append(out.Headers, &logv1.Header{Name: name, Value: value})
	}
	return out
}

// Consume implements logv1.LogServiceServer.
func (s *Service) Consume(ctx context.Context, r *logv1.ConsumeRequest) (*logv1.ConsumeResponse, error) {
	if s.stopping() {
		return nil, errDraining
	}
	if err := wire.ValidStreamName(r.Stream); err != nil {
		return nil, &requestError{error: err, field: "stream"}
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
		return nil, badField("max_wait", fmt.Sprintf("%s is not between 0 and %s", wait, LongestWait))
	} else if wait > 0 {
		options = append(options, client.MaxWait(wait))
	}
	switch {
	case r.Linearizable:
		options = append(options, client.Linearizable())
	case r.MinHighWatermark > 0:
		options = append(options, client.ReadYourWrites(client.Ack{Offset: r.MinHighWatermark - 1}))
	}
	c, release, err := s.clients.acquire(ctx, admin.Caller(ctx))
	if err != nil {
		return nil, err
	}
	defer release()
	got, err := c.Fetch(ctx, r.Stream, r.Partition, options...)
	id := r.StreamId // of the stream that has the name
	if err == nil {
		id = got.StreamID
	} else if id != 0 && (errors.Is(err, client.ErrOffsetRange) || errors.Is(err, client.ErrUnknownPartition) || errors.Is(err, client.ErrDataLoss)) {
		now, _ := c.Stream(ctx, r.Stream)
		id = cmp.Or(now.ID, id)
	}
	if r.StreamId != 0 && id != r.StreamId {
		return nil, &wire.Error{Code: wire.CodeUnknownStream, Message: fmt.Sprintf(
			"the stream %s with the id %d was deleted, and another stream has its name: read that one from its beginning, without stream_id", r.Stream, r.StreamId)}
	}
	if err != nil {
		return nil, wireError(err)
	}
	out := &logv1.ConsumeResponse{StreamId: id, NextOffset: got.Next, HighWatermark: got.HighWatermark, LogStart: got.LogStart}
	size := 0
	for i := range got.Records {
		rec := recordOf(&got.Records[i])
		if size += proto.Size(rec) + 4; size > responseBytes && i > 0 {
			out.NextOffset = rec.Offset
			break
		}
		out.Records = append(out.Records, rec)
	}
	return out, nil
}
