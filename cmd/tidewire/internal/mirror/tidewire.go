package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog/streamsettings"
	"github.com/tidewire/tidewire/internal/network/link"
	"github.com/tidewire/tidewire/internal/record/offsets"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// requestTime is how long a request of a native client may take. Without a limit, the client would wait silently
// for a cluster that is down.
const requestTime = 30 * time.Second

// registerTime is how long register may hold up a round.
const registerTime = 3 * time.Second

var errNoStream = errors.New("there is no such stream")

// tidewireSource is a stream of a Tidewire cluster.
type tidewireSource struct {
	Cluster
	name string
	note func(key, format string, args ...any)
}

// FromTidewire returns the mirror's stream in a cluster as a source.
func (m *Mirror) FromTidewire(c Cluster) Source {
	return &tidewireSource{Cluster: c, name: m.Name, note: m.note}
}

func (s *tidewireSource) get(ctx context.Context) (*adminv1.Stream, error) {
	got, err := adminv1.NewStreamServiceClient(s.Admin).GetStream(ctx, &adminv1.GetStreamRequest{Name: s.name})
	if status.Code(err) == codes.NotFound { // not a permanent error, because the stream may be undeleted
		return nil, errNoStream
	}
	return got.GetStream(), err
}

func (s *tidewireSource) Describe(ctx context.Context) (*Stream, error) {
	st, err := s.get(ctx)
	if err != nil {
		return nil, err
	}
	return s.describe(ctx, st, nil)
}

// describe builds the description of a stream whose settings st are known. It takes the offsets from an earlier answer
// of the leaders, and asks them again if that is nil or incomplete.
func (s *tidewireSource) describe(ctx context.Context, st *adminv1.Stream, fromLeaders *client.Stream) (*Stream, error) {
	ranges, epochs, err := s.rangesOf(st, fromLeaders)
	if err != nil {
		ranges, epochs, err = s.ranges(ctx, st)
	}
	if err != nil {
		return nil, err
	}
	settings := &adminv1.Stream{
		Id:                 st.Id,
		Subjects:           st.Subjects,
		FormerSubjects:     st.FormerSubjects,
		NatsSettings:       st.NatsSettings,
		KafkaCompactDelete: st.KafkaCompactDelete,
		KafkaSettings:      st.KafkaSettings,
	}
	for _, setting := range streamsettings.All {
		if !setting.Local {
			setting.Set(settings, setting.Get(st))
		}
	}
	skipped := make(map[int]offsets.Skipped)
	for _, p := range st.PartitionStates {
		skipped[int(p.Number)] = offsets.SkippedOf(p.SkippedRanges)
	}
	return &Stream{
		Origin:     originOf(s.clusterOrigin(), st),
		Session:    fmt.Sprint(epochs),
		Ranges:     ranges,
		Skipped:    skipped,
		Settings:   settings,
		mirror:     st.Mirror,
		generation: generationOf(st),
	}, nil
}

// register tells a Tidewire source where its records are copied to. After a failure, the next round tries again.
func (m *Mirror) register(ctx context.Context) {
	source, ok := m.Source.(*tidewireSource)
	if !ok || m.registered {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, registerTime)
	defer cancel()
	_, err := adminv1.NewBackupServiceClient(source.Admin).AddCopy(ctx, &adminv1.AddCopyRequest{
		Id:   m.sourceStream.Settings.Id,
		Copy: &adminv1.Copy{Kind: "mirror", Place: m.TargetAddress},
	})
	m.registered = err == nil || isPermanent(err)
	if err != nil {
		m.note("register", "an erasure at the source may not name this mirror: %s", textOf(err))
	}
}

// ranges asks the leaders of a stream for the offsets of their partitions, and for their epochs.
func (c *Cluster) ranges(ctx context.Context, st *adminv1.Stream) (ranges []Range, epochs []uint64, err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTime)
	defer cancel()
	fromLeaders, err := c.Client.Stream(ctx, st.Name)
	if err != nil {
		return nil, nil, err
	}
	return c.rangesOf(st, &fromLeaders)
}

// rangesOf extracts the offset ranges and epochs from the leaders' answer. It fails if that is incomplete.
func (c *Cluster) rangesOf(st *adminv1.Stream, fromLeaders *client.Stream) (ranges []Range, epochs []uint64, err error) {
	if fromLeaders == nil || fromLeaders.ID != st.Id || len(fromLeaders.Partitions) < int(st.Partitions) {
		return nil, nil, errors.New("the nodes do not agree on the stream yet")
	}
	for _, p := range fromLeaders.Partitions {
		if p.Leader == 0 {
			return nil, nil, cmp.Or(c.Client.Unreachable(), fmt.Errorf("partition %d has no leader", p.Number))
		}
		ranges = append(ranges, Range{Start: p.LogStart, End: p.HighWatermark})
		epochs = append(epochs, p.Epoch)
	}
	return ranges, epochs, nil
}

func (s *tidewireSource) Read(
	ctx context.Context, st *Stream, partition int, from, end uint64,
) ([]wire.Run, uint64, error) {
	runs, next, err := s.read(ctx, s.name, st.Settings.Id, partition, from, end)
	e, ok := errors.AsType[*client.Error](err)
	lostEverywhere := ok && e.Code == wire.CodeDataLoss && !e.Retriable
	if lostEverywhere && e.Value > from {
		next, err = s.skipLoss(ctx, partition, from, e)
	}
	return runs, min(next, end), err
}

// skipLoss returns the offset after lost records if an operator has dismissed the loss, and otherwise an error.
func (s *tidewireSource) skipLoss(ctx context.Context, partition int, from uint64, lost *client.Error) (uint64, error) {
	got, err := adminv1.NewPartitionServiceClient(s.Admin).ListLosses(ctx, &adminv1.ListLossesRequest{Stream: s.name})
	if err != nil {
		return 0, fmt.Errorf("%w; the mirror cannot see whether that loss is dismissed: %s", lost, textOf(err))
	}
	for _, l := range got.Losses {
		switch {
		case int(l.Partition) != partition || from < l.StartOffset || from >= l.EndOffset: // another loss
		case l.Dismissed:
			s.note(fmt.Sprint("loss ", partition, l.StartOffset), "the source has lost offsets %d to %d of partition %d; "+
				"that loss is dismissed, so the mirror continues after them", l.StartOffset, l.EndOffset-1, partition)
			return min(lost.Value, l.EndOffset), nil
		default:
			return 0, fmt.Errorf("%w; to continue without them, run `tidewire partition dismiss %s %d` there",
				lost, s.name, partition)
		}
	}
	return 0, lost
}

// read does what Source.Read does, in the stream with this name and id.
func (c *Cluster) read(
	ctx context.Context, name string, id uint64, partition int, from, end uint64,
) ([]wire.Run, uint64, error) {
	ctx, cancel := link.WithStallTimeout(ctx, requestTime, context.DeadlineExceeded)
	defer cancel()
	got, err := c.Client.FetchRuns(ctx, name, uint32(partition), from)
	if e, ok := errors.AsType[*client.Error](err); ok && e.Code == wire.CodeOffsetRange && e.Value > from {
		return nil, min(e.Value, end), nil // retention has deleted them
	}
	switch {
	case err != nil:
		return nil, 0, err
	case got.Stream != id:
		return nil, 0, errNoStream
	}
	return got.Runs, min(got.Next, end), nil
}

// consumerNames returns the consumers that read a stream.
func (c *Cluster) consumerNames(ctx context.Context, stream string) (names []string, err error) {
	token := ""
	for {
		request := &adminv1.ListConsumersRequest{Stream: stream, PageSize: 1000, PageToken: token}
		page, err := adminv1.NewConsumerServiceClient(c.Admin).ListConsumers(ctx, request)
		if err != nil {
			return nil, err
		}
		if len(page.Unanswered) > 0 {
			return nil, errors.New("a partition does not tell its consumers: it has no leader")
		}
		if page.Withheld {
			return nil, errWithheld
		}
		for _, one := range page.Consumers {
			names = append(names, one.Name)
		}
		token = page.NextPageToken
		if token == "" {
			return names, nil
		}
	}
}

// consumer returns a consumer with its positions in a stream. It has none if the consumer does not exist.
func (c *Cluster) consumer(ctx context.Context, stream, name string) (Consumer, error) {
	request := &adminv1.GetConsumerRequest{Consumer: name, Stream: stream}
	got, err := adminv1.NewConsumerServiceClient(c.Admin).GetConsumer(ctx, request)
	if err != nil && status.Code(err) != codes.NotFound {
		return Consumer{}, err
	}
	out := Consumer{Name: name, Positions: make(map[int]uint64), state: got.GetConsumer()}
	for _, p := range out.state.GetPartitionStates() {
		if p.Stream == stream {
			out.Positions[int(p.Partition)] = p.Position
		}
	}
	return out, nil
}
