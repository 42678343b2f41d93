package client

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// Lag says how far a consumer group or a queue is behind. It has the numbers that `tidewire consumer show` prints.
type Lag struct {
	Records    uint64         // that match the filters, and are not committed or acked
	AtMost     bool           // Records is an upper bound, because a node has not counted all matches yet
	Oldest     time.Time      // when the oldest of them was stored, or became due; zero if there is none
	Partitions []PartitionLag // in order
}

// PartitionLag is the lag in one partition.
type PartitionLag struct {
	Stream        string
	Partition     uint32
	Records       uint64
	Committed     uint64 // all records below this offset are committed or acked
	HighWatermark uint64 // the offset that the next record will get
}

// Lag asks the leaders for the lag of the group in all its partitions, also those of other members. It first sends the
// auto-commits that are due. It waits for partitions without a leader until ctx ends. Any goroutine may call it.
//
// Errors: the error that has ended the consumer, and that of ctx.
func (c *Consumer) Lag(ctx context.Context) (Lag, error) { return c.m.lag(ctx, c.commitLocked) }

// Lag does for a queue what Consumer.Lag does. It counts the records that workers have not acked yet, but not those
// that are not due.
func (q *Queue) Lag(ctx context.Context) (Lag, error) { return q.m.lag(ctx, q.flushLocked) }

// lag sends the pending commits or acks with flushLocked, and then adds up the lag of all partitions.
func (m *member) lag(ctx context.Context, flushLocked func()) (Lag, error) {
	m.mu.Lock()
	flushLocked()
	parts := slices.Collect(maps.Values(m.parts))
	err := m.err
	m.mu.Unlock()
	if err != nil {
		return Lag{}, err
	}
	slices.SortFunc(parts, func(a, b *memberPart) int { return a.id().compare(b.id()) })
	backlogs := make([]wire.Backlog, len(parts))
	err = inParallel(ctx, len(parts), func(ctx context.Context, i int) error { return parts[i].askLag(ctx, &backlogs[i]) })
	if err != nil {
		return Lag{}, err
	}
	var lag Lag
	for i, b := range backlogs {
		lag.Records += b.Records
		lag.AtMost = lag.AtMost || b.AtMost
		if b.Oldest != 0 {
			lag.Oldest = earlier(lag.Oldest, time.UnixMilli(int64(b.Oldest)))
		}
		lag.Partitions = append(lag.Partitions, PartitionLag{
			Stream:        parts[i].stream.name,
			Partition:     parts[i].number,
			Records:       b.Records,
			Committed:     b.Committed,
			HighWatermark: b.HighWatermark,
		})
	}
	return lag, nil
}

// askLag asks the leader. It leaves b as it is if the stream is deleted meanwhile.
func (p *memberPart) askLag(ctx context.Context, b *wire.Backlog) error {
	for attempt := 0; ; attempt++ {
		s, err := p.settledSession(ctx)
		if s == nil {
			return err
		}
		frames, err := s.cn.call(ctx, wire.Lag{Member: s.corr}.AppendTo)
		if err == nil {
			err = expect(frames, wire.OpBacklog)
		}
		if err == nil {
			return publicError(b.Decode(frames[0].Body))
		}
		if err = p.m.c.retry(ctx, attempt, repeatable, err); err != nil {
			return err
		}
	}
}

// settledSession waits for a session whose leader has stored the commits and acks that were sent so far. It returns nil
// if the partition is gone.
func (p *memberPart) settledSession(ctx context.Context) (*memberSession, error) {
	var s *memberSession
	var sent uint64
	m := p.m
	for {
		m.mu.Lock()
		if p.session != s && p.session != nil {
			s = p.session
			sent = p.session.sent
		}
		joined := s != nil && s.live && s.ready
		settled := joined && s.answered >= sent
		gone := p.gone
		changed := m.changed
		err := m.err
		m.mu.Unlock()
		switch {
		case gone || err != nil:
			return nil, err
		case settled:
			return s, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, fmt.Errorf("tidewire: the leader of %s does not answer: %w", p, m.c.cause(ctx))
		}
	}
}
