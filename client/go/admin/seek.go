package admin

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// Target is where SeekConsumer moves a consumer. The zero value is invalid.
type Target struct {
	request *adminv1.SeekConsumerRequest
	stream  *string // nil: all streams
}

// ToFirst is the oldest record of each partition.
func ToFirst() Target {
	return Target{request: &adminv1.SeekConsumerRequest{To: &adminv1.SeekConsumerRequest_First{First: true}}}
}

// ToNext is the end of each partition, at some time during the call. The consumer skips all its lag.
func ToNext() Target {
	return Target{request: &adminv1.SeekConsumerRequest{To: &adminv1.SeekConsumerRequest_Next{Next: true}}}
}

// ToTime is the first record of each partition that was stored at t or later. The zero time is invalid.
func ToTime(t time.Time) Target {
	if t.IsZero() {
		return Target{}
	}
	return Target{request: &adminv1.SeekConsumerRequest{To: &adminv1.SeekConsumerRequest_Time{Time: timestamppb.New(t)}}}
}

// ToOffset is an offset in one partition. The consumer stays where it is in the others.
func ToOffset(stream string, partition uint32, offset uint64) Target {
	to := &adminv1.SeekConsumerRequest_Offset{Offset: offset}
	return Target{request: &adminv1.SeekConsumerRequest{To: to, Partition: &partition}, stream: &stream}
}

// InStream limits the target to one stream. The result is invalid if the target names another one.
func (t Target) InStream(name string) Target {
	if t.stream != nil && *t.stream != name {
		return Target{}
	}
	return Target{request: t.request, stream: &name}
}

// SeekConsumer moves a consumer, also while members run. If a queue moves forward, its acked records stay acked. After
// any other move, all records from the target on are redelivered. If consumers in different streams share the name, it
// moves all that the caller may use, unless the target names a stream.
//
// Errors: ErrUnknownConsumer; client.ErrOffsetRange; client.ErrMalformed for an invalid target, or for a stream or
// partition that the consumer does not read.
func (a *Admin) SeekConsumer(ctx context.Context, name string, to Target) error {
	if to.request == nil {
		return invalid("SeekConsumer needs a target: ToFirst, ToNext, ToOffset, or ToTime with a time that is not zero, " +
			"in at most one stream")
	}
	r := proto.CloneOf(to.request)
	r.Consumer = name
	if to.stream != nil {
		r.Stream = *to.stream
		if r.Stream == "" { // it would move the consumer in all streams
			return invalid("the target of SeekConsumer has an empty stream name")
		}
	}
	return a.call(ctx, adminv1.ConsumerService_SeekConsumer_FullMethodName, r, new(adminv1.SeekConsumerResponse))
}
