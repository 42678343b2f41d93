package admin

import (
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/fieldmaskpb"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog/streamsettings"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// Stream has the settings of a stream. Only Name is required. To read a stream, use client.Client.Stream.
type Stream struct {
	Name       string
	Subjects   []string // filters for the subjects that it captures; default: Name and Name.>
	Partitions int      // default 1. It can only grow, which moves keys to other partitions
	Replicas   int      // default 3, or all nodes if there are fewer
	KeepLatest int      // compaction: records kept per key, at most 64. It cannot be turned off

	// Each of these may be None, which is the default.
	MaxAge     time.Duration
	MaxBytes   int64         // per partition
	MaxRecords int64         // per partition
	IDWindow   time.Duration // the deduplication window, if it is above two minutes
	TierAfter  time.Duration // older records move to tiered storage
	TierBytes  int64         // the oldest records move there if a partition has more on disk

	// MaxRecordBytes is the largest size of a record's key, value and headers: at most 16 MiB. None means the default,
	// 1 MiB.
	MaxRecordBytes int64
	// MaxPublishRate is how many bytes a second all clients together may publish: at least 1 KiB. Faster ones are
	// throttled.
	MaxPublishRate int64

	// RemoveSubjects allows Subjects to lack some that the stream captures. Without it, that is an error.
	RemoveSubjects bool
	// AllowMorePartitions makes Partitions a minimum, so an application still starts after an operator has added some.
	// Without it, a stream that has more is an error.
	AllowMorePartitions bool
}

// CreateOrUpdateStream creates the stream, or changes the settings that are not zero. Several instances of an
// application can call it at each start. A lower retention limit deletes records, without a question.
func (a *Admin) CreateOrUpdateStream(ctx context.Context, s Stream) error {
	if err := wire.ValidStreamName(s.Name); err != nil {
		return &client.Error{Code: wire.CodeBadName, Err: err}
	}
	for attempt := 0; ; attempt++ {
		var got adminv1.GetStreamResponse
		err := a.call(ctx, adminv1.StreamService_GetStream_FullMethodName, &adminv1.GetStreamRequest{Name: s.Name}, &got)
		switch {
		case err == nil:
			err = a.updateStream(ctx, &s, got.Stream)
		case errors.Is(err, client.ErrUnknownStream):
			err = a.createStream(ctx, &s)
		case errors.Is(err, client.ErrDenied): // the caller may have the permissions for Subjects, but not for the name
			if created := a.createStream(ctx, &s); attempt == 0 || !errors.Is(created, client.ErrStreamExists) {
				err = created
			}
		}
		if !errors.Is(err, client.ErrStreamExists) && !errors.Is(err, errChanged) { // otherwise another caller was faster
			return err
		}
		if ended := a.access.Backoff(ctx, attempt); ended != nil {
			return endedBy(ended, err)
		}
	}
}

func (a *Admin) createStream(ctx context.Context, s *Stream) error {
	r := &adminv1.CreateStreamRequest{Stream: &adminv1.Stream{Name: s.Name}, RequestId: rand.Text()}
	if _, err := s.applyTo(r.Stream); err != nil {
		return err
	}
	return a.call(ctx, adminv1.StreamService_CreateStream_FullMethodName, r, new(adminv1.CreateStreamResponse))
}

func (a *Admin) updateStream(ctx context.Context, s *Stream, current *adminv1.Stream) error {
	paths, err := s.applyTo(current)
	if err != nil || len(paths) == 0 {
		return err
	}
	current.PartitionStates = nil
	r := &adminv1.UpdateStreamRequest{
		Stream:         current,
		UpdateMask:     &fieldmaskpb.FieldMask{Paths: paths},
		RemoveSubjects: s.RemoveSubjects,
		RequestId:      rand.Text(),
	}
	return a.call(ctx, adminv1.StreamService_UpdateStream_FullMethodName, r, new(adminv1.UpdateStreamResponse))
}

// applyTo gives st the settings that are not zero. It returns the paths of those that have changed.
func (s *Stream) applyTo(st *adminv1.Stream) (paths []string, _ error) {
	sorted := func(all []string) []string { return slices.Sorted(slices.Values(all)) }
	if len(s.Subjects) > 0 && !slices.Equal(sorted(s.Subjects), sorted(st.Subjects)) {
		st.Subjects = s.Subjects
		paths = []string{"subjects"}
	}
	if min(s.Partitions, s.Replicas, s.KeepLatest) < 0 {
		return nil, invalid("Partitions, Replicas and KeepLatest cannot be negative or None")
	}
	values := map[string]int64{
		"partitions":       int64(s.Partitions),
		"replicas":         int64(s.Replicas),
		"keep_latest":      int64(s.KeepLatest),
		"max_age":          int64(s.MaxAge),
		"max_bytes":        s.MaxBytes,
		"max_records":      s.MaxRecords,
		"id_window":        int64(s.IDWindow),
		"tier_after":       int64(s.TierAfter),
		"tier_bytes":       s.TierBytes,
		"max_record_bytes": s.MaxRecordBytes,
		"max_publish_rate": s.MaxPublishRate,
	}
	if s.AllowMorePartitions {
		values["partitions"] = max(values["partitions"], int64(st.Partitions))
	}
	for _, setting := range streamsettings.All {
		value := values[setting.Key]
		switch {
		case value < None:
			return nil, invalid("%s is negative: to remove it, use admin.None", setting.Key)
		case value != 0 && uint64(max(value, 0)) != setting.Get(st):
			setting.Set(st, uint64(max(value, 0)))
			paths = append(paths, setting.Mask())
		}
	}
	return slices.Compact(paths), nil
}
