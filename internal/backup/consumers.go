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

// Consumers returns the names of the consumers that the backup has of the stream, in order.
func (s *Stream) Consumers() (names []string) {
	for i := range s.Partitions {
		for _, c := range s.Partitions[i].Consumers {
			names = append(names, c.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// EndsBefore reports whether the broker has received all records of the backup before a time.
func (m *Manifest) EndsBefore(t time.Time) bool {
	return !slices.ContainsFunc(m.parts(), func(p part) bool { return int64(p.chunk.LastTime) >= t.UnixMilli() })
}

// AcksBefore returns the newest backup with consumers from before a time for each of the streams, by its name. It
// leaves out the streams that have none.
//
// A restore up to a time cannot use later acks, because it leaves out the records that these jobs have produced.
func (m *Manifest) AcksBefore(ctx context.Context, store objects.Store, streams []Stream, t time.Time) (map[string]*Manifest, error) {
	ids, err := IDs(ctx, store)
	if err != nil {
		return nil, err
	}
	found := make(map[string]*Manifest)
	open := slices.DeleteFunc(slices.Clone(streams), func(st Stream) bool { return len(st.Consumers()) == 0 })
	for _, id := range slices.Backward(ids) {
		if id >= m.ID || len(open) == 0 {
			continue
		}
		old, err := Load(ctx, store, id)
		switch {
		case errors.Is(err, ErrDamaged), errors.Is(err, ErrNoBackup):
		case err != nil:
			return nil, err
		case old.Cluster == m.Cluster && old.Began.Before(t) && old.EndsBefore(t):
			open = slices.DeleteFunc(open, func(st Stream) bool {
				if was := old.Stream(st.Name); was != nil && was.ID == st.ID && was.Created == st.Created && len(was.Consumers()) > 0 {
					found[st.Name] = old
				}
				return found[st.Name] != nil
			})
		}
	}
	return found, nil
}

// mostRounds is the longest chain of work queues that readConsumed follows.
const mostRounds = 8

// readConsumed reads the streams that remove acked records, before all others.
//
// If a worker acks a job before the backup has read it, the backup lacks the job, so it needs the results of that job.
// It therefore moves the marks of all streams. A result can be a job in the next such stream, so each of them allows
// one more round.
func (b *creator) readConsumed(ctx context.Context, jobs []*job) error {
	consumed := slices.DeleteFunc(slices.Clone(jobs), func(j *job) bool { return !j.stream.Consumed })
	for range min(len(consumed), mostRounds) {
		if err := each(ctx, b.Parallel, consumed, (*job).readChecked); err != nil {
			return err
		}
		if b.Marks == nil {
			break
		}
		marks, err := b.Marks(ctx)
		if err != nil || marks == nil {
			return err
		}
		for _, j := range jobs {
			if now := marks[j.stream.ID]; j.number < len(now) && now[j.number].End > j.part.End {
				j.part.End = now[j.number].End
				j.estimate(j.from)
			}
		}
	}
	return nil
}
