package backup

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/backup/objects"
)

// Consumer is a consumer group, a queue or a NATS consumer in one partition.
type Consumer struct {
	Name string `json:"name"`
	Data []byte `json:"data"` // from SavePartition of the admin API
}

// Consumers returns the sorted names of the stream's consumers in this backup.
func (s *Stream) Consumers() (names []string) {
	for i := range s.Partitions {
		for _, c := range s.Partitions[i].Consumers {
			names = append(names, c.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// EndsBefore reports whether the broker received every record of the backup before t.
func (m *Manifest) EndsBefore(t time.Time) bool {
	return !slices.ContainsFunc(m.parts(), func(p part) bool { return int64(p.chunk.LastTime) >= t.UnixMilli() })
}

// AcksBefore finds, for each stream, the newest earlier backup that has its consumers and dates from before t. The
// result is keyed by stream name, and lacks the streams without such a backup.
//
// A restore up to a time needs these. It omits the records that were produced after t, so it must not count the
// jobs that produced them as acked.
func (m *Manifest) AcksBefore(
	ctx context.Context, store objects.Store, streams []Stream, t time.Time,
) (map[string]*Manifest, error) {
	ids, err := IDs(ctx, store)
	if err != nil {
		return nil, err
	}
	found := make(map[string]*Manifest)
	pending := slices.DeleteFunc(slices.Clone(streams), func(st Stream) bool { return len(st.Consumers()) == 0 })
	for _, id := range slices.Backward(ids) {
		if id >= m.ID || len(pending) == 0 {
			continue
		}
		old, err := Load(ctx, store, id)
		switch {
		case errors.Is(err, ErrDamaged), errors.Is(err, ErrNoBackup): // try the next older backup
		case err != nil:
			return nil, err
		case old.Cluster == m.Cluster && old.Began.Before(t) && old.EndsBefore(t):
			pending = slices.DeleteFunc(pending, func(st Stream) bool {
				earlier := old.Stream(st.Name)
				sameStream := earlier != nil && earlier.ID == st.ID && earlier.Created == st.Created
				if sameStream && len(earlier.Consumers()) > 0 {
					found[st.Name] = old
				}
				return found[st.Name] != nil
			})
		}
	}
	return found, nil
}

// maxRounds is the longest chain of work queues that readConsumed follows.
const maxRounds = 8

// readConsumed reads the streams that delete acked records, such as work queues. It runs before the other streams
// are read.
//
// If a worker acks a job before the backup has read it, the backup lacks the job, so it needs the records that the
// job produced. After each round, readConsumed therefore raises the end offset up to which every partition is read
// (its mark). A produced record can be a job in another work queue, so there is one round for each such stream.
func (c *creator) readConsumed(ctx context.Context, jobs []*job) error {
	consumed := slices.DeleteFunc(slices.Clone(jobs), func(j *job) bool { return !j.stream.Consumed })
	for range min(len(consumed), maxRounds) {
		if err := each(ctx, c.Parallel, consumed, (*job).readChecked); err != nil {
			return err
		}
		if c.Marks == nil {
			break
		}
		marks, err := c.Marks(ctx)
		// Without new marks, no acked record was removed during this round, so no job is missing.
		if err != nil || marks == nil {
			return err
		}
		for _, j := range jobs {
			if ranges := marks[j.stream.ID]; j.number < len(ranges) && ranges[j.number].End > j.part.End {
				j.part.End = ranges[j.number].End
				j.estimate(j.from)
			}
		}
	}
	return nil
}
