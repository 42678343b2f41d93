package admin

import (
	"context"
	"maps"
	"math"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/fieldmaskpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// Consumer has the settings of a consumer group or a work queue. Members that pass no settings use them.
type Consumer struct {
	Name        string
	Filters     []string      // the subjects that it gets; required for a new consumer
	ExpireAfter time.Duration // the cluster removes it after this time without members; default None

	// Only CreateConsumer uses these. By default it creates a consumer group that begins with the oldest record.
	Queue    bool
	FromNext bool
	FromTime time.Time

	// Only a queue has these. See the options of the same names in package client.
	AckWait       time.Duration   // default 30 s
	MaxDeliveries int             // default None
	Backoff       []time.Duration // default 1 s
	DeadLetter    string          // a subject, or NoDeadLetter, which is the default

	// DiscardFailed makes a queue without DeadLetter drop a job that has failed for good. By default the queue keeps it
	// until it is redriven or discarded. nil leaves the setting as it is.
	DiscardFailed *bool
}

// NoDeadLetter is the value of Consumer.DeadLetter for a queue that publishes no dead letters.
const NoDeadLetter = "no dead letter" // a subject has no blanks

// settings returns the settings for the admin API, and the paths of those that are not zero.
func (c *Consumer) settings() (s *adminv1.ConsumerSettings, paths []string, _ error) {
	tooLow := c.AckWait < 0 || c.ExpireAfter < None || c.MaxDeliveries < None
	if tooLow || int64(c.MaxDeliveries) > math.MaxUint32 {
		return nil, nil, invalid("AckWait %v, ExpireAfter %v or MaxDeliveries %d is out of range",
			c.AckWait, c.ExpireAfter, c.MaxDeliveries)
	}
	s = &adminv1.ConsumerSettings{
		Filters:       c.Filters,
		AckWait:       durationpb.New(c.AckWait),
		MaxDeliveries: uint32(max(c.MaxDeliveries, 0)),
		Expire:        durationpb.New(max(c.ExpireAfter, 0)),
		DiscardFailed: c.DiscardFailed != nil && *c.DiscardFailed,
	}
	if c.DeadLetter != NoDeadLetter {
		s.DeadLetter = c.DeadLetter
	}
	for _, delay := range c.Backoff {
		s.Backoff = append(s.Backoff, durationpb.New(delay))
	}
	given := map[string]bool{
		"filters":        len(c.Filters) > 0,
		"ack_wait":       c.AckWait != 0,
		"max_deliveries": c.MaxDeliveries != 0,
		"backoff":        len(c.Backoff) > 0,
		"dead_letter":    c.DeadLetter != "",
		"discard_failed": c.DiscardFailed != nil,
		"expire":         c.ExpireAfter != 0,
	}
	maps.DeleteFunc(given, func(_ string, is bool) bool { return !is })
	return s, slices.Sorted(maps.Keys(given)), nil
}

// CreateConsumer creates a consumer group or a queue without joining it. It also succeeds if the consumer exists with
// these settings, so an application can call it at each start.
//
// Errors: client.ErrConsumerExists if it exists with others; client.ErrUnknownStream if the filters match no stream;
// client.ErrNoDeadLetters.
func (a *Admin) CreateConsumer(ctx context.Context, c Consumer) (err error) {
	r := &adminv1.CreateConsumerRequest{Consumer: c.Name, Kind: "positions", FromNext: c.FromNext}
	r.Settings, _, err = c.settings()
	if err != nil {
		return err
	}
	if c.Queue {
		r.Kind = "queue"
	}
	if !c.FromTime.IsZero() {
		r.FromTime = timestamppb.New(c.FromTime)
	}
	return a.call(ctx, adminv1.ConsumerAdminService_CreateConsumer_FullMethodName, r, new(adminv1.CreateConsumerResponse))
}

// UpdateConsumer changes the settings that are not zero. Running members follow them.
//
// New Filters must include those that running members have passed. The consumer keeps its offsets, so in its streams
// the new filters apply from there on. It reads newly matched streams from their first record, and leaves those that no
// filter matches.
//
// Errors: ErrUnknownConsumer; client.ErrConsumerExists if members use other filters; client.ErrNoDeadLetters.
func (a *Admin) UpdateConsumer(ctx context.Context, c Consumer) (err error) {
	r := &adminv1.UpdateConsumerRequest{Consumer: c.Name, UpdateMask: new(fieldmaskpb.FieldMask)}
	r.Settings, r.UpdateMask.Paths, err = c.settings()
	if err != nil {
		return err
	}
	if len(r.UpdateMask.Paths) == 0 {
		return invalid("UpdateConsumer needs at least one setting that is not zero")
	}
	return a.call(ctx, adminv1.ConsumerAdminService_UpdateConsumer_FullMethodName, r, new(adminv1.UpdateConsumerResponse))
}

// PauseConsumer stops the delivery to all members until ResumeConsumer. The cluster stores the pause. The members of a
// group hand their partitions back, and the workers of a queue complete the records that they have or have prefetched.
//
// Errors: ErrUnknownConsumer; client.ErrUnsupported for a Kafka group.
func (a *Admin) PauseConsumer(ctx context.Context, name string) error { return a.pause(ctx, name, nil) }

// PauseConsumerFor does what PauseConsumer does, but the consumer resumes by itself after d.
func (a *Admin) PauseConsumerFor(ctx context.Context, name string, d time.Duration) error {
	return a.pause(ctx, name, durationpb.New(d))
}

func (a *Admin) pause(ctx context.Context, name string, d *durationpb.Duration) error {
	return a.call(ctx, adminv1.ConsumerAdminService_PauseConsumer_FullMethodName,
		&adminv1.PauseConsumerRequest{Consumer: name, Duration: d}, new(adminv1.PauseConsumerResponse))
}

// ResumeConsumer ends a pause, if there is one. Error: ErrUnknownConsumer.
func (a *Admin) ResumeConsumer(ctx context.Context, name string) error {
	return a.call(ctx, adminv1.ConsumerAdminService_ResumeConsumer_FullMethodName,
		&adminv1.ResumeConsumerRequest{Consumer: name}, new(adminv1.ResumeConsumerResponse))
}

// DeleteConsumer removes the consumer with its offsets from all streams in which the caller may use it. The records stay.
// Running members get client.ErrFenced. Error: ErrUnknownConsumer, which can also follow a lost answer.
func (a *Admin) DeleteConsumer(ctx context.Context, name string) error {
	return a.call(ctx, adminv1.ConsumerService_DeleteConsumer_FullMethodName,
		&adminv1.DeleteConsumerRequest{Consumer: name}, new(adminv1.DeleteConsumerResponse))
}

// ConsumerInfo has the settings and the state of a consumer. A setting is zero if the consumer has no such limit.
type ConsumerInfo struct {
	Consumer
	Members     []string
	Lag         uint64 // as in client.Lag.Records
	Failed      uint64 // the failed jobs that a queue keeps
	Paused      bool
	PausedUntil time.Time // zero unless the pause ends by itself

	UnknownPartitions int      // have no leader at the moment, so Lag leaves them out
	LagAtMost         bool     // as in client.Lag.AtMost
	Streams           []string // that it reads
}

// ConsumerInfo describes a consumer. Error: ErrUnknownConsumer.
func (a *Admin) ConsumerInfo(ctx context.Context, name string) (ConsumerInfo, error) {
	c, err := a.getConsumer(ctx, name)
	if err != nil {
		return ConsumerInfo{}, err
	}
	return infoOf(c), nil
}

func (a *Admin) getConsumer(ctx context.Context, name string) (*adminv1.Consumer, error) {
	var got adminv1.GetConsumerResponse
	err := a.call(ctx, adminv1.ConsumerService_GetConsumer_FullMethodName, &adminv1.GetConsumerRequest{Consumer: name},
		&got)
	return got.Consumer, err
}

func infoOf(c *adminv1.Consumer) ConsumerInfo {
	q := c.GetQueue()
	info := ConsumerInfo{
		Members:           c.Members,
		Lag:               c.Lag.GetRecords(),
		Failed:            c.Failed,
		Paused:            c.PausedUntil != nil,
		UnknownPartitions: int(c.UnknownPartitions),
		LagAtMost:         c.Lag.GetAtMost(),
		Streams:           c.Streams,
		Consumer: Consumer{
			Name:          c.Name,
			Filters:       c.Filters,
			ExpireAfter:   c.Expire.AsDuration(),
			Queue:         q != nil,
			AckWait:       q.GetAckWait().AsDuration(),
			MaxDeliveries: int(q.GetMaxDeliveries()),
			DeadLetter:    q.GetDeadLetter(),
		},
	}
	if q.GetDiscardFailed() {
		info.DiscardFailed = new(true)
	}
	for _, delay := range q.GetBackoff() {
		info.Backoff = append(info.Backoff, delay.AsDuration())
	}
	if until := c.PausedUntil.AsTime(); info.Paused && until.UnixMilli() < wire.PausedUntilResumed {
		info.PausedUntil = until
	}
	return info
}
