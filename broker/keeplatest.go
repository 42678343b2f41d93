package broker

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/broker/latest"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/storage"
)

// passInterval is how often the node looks for records that are no longer among the newest of their key.
const passInterval = 5 * time.Second

// latestMemory is how much memory the node has for the newest records of keys, in bytes.
const latestMemory = 32 << 20

// newKeeper returns the directory of keys of a partition whose stream keeps only the newest records of each key.
func (n *Node) newKeeper(p *partition, st *cluster.Stream) (*latest.Keeper, error) {
	return latest.New(p.raft, latest.Config{Keep: int(st.KeepLatest), Cache: n.latestCache, Now: p.expiredBy, Pause: n.halfTime(),
		Fetch: func(from, to storage.Offset) ([]storage.Entry, error) {
			ctx, cancel := context.WithTimeout(n.ctx, fetchRecordsTime)
			defer cancel()
			return p.raft.Group().Records(ctx, from, to)
		},
		Damaged: func(c *storage.CorruptError) bool {
			n.foundDamage(p, c)
			return p.replicated() && p.damage.repairable()
		},
	})
}

// halfTime returns a function for work in the background that reads and writes much. The work calls it from time to time. It waits so that the
// work goes on half of the time, however fast the disk is. The rest is for publishers.
func (n *Node) halfTime() (pause func(int64) error) {
	began := time.Now()
	return func(int64) error {
		n.pause(min(time.Since(began), time.Second))
		began = time.Now()
		return n.ctx.Err()
	}
}

// fetchRecordsTime bounds how long the records of a damaged range may take to arrive from another node.
const fetchRecordsTime = time.Minute

// keepLatest removes older records from streams that keep only the newest of each key, and expired records from all streams, until the node stops.
func (n *Node) keepLatest() {
	lowerPriority()
	for range n.every(passInterval) {
		for _, p := range n.partitions.all() {
			if now := n.trusted.Load(); now != nil && n.ctx.Err() == nil {
				n.expireRecords(p, *now)
			}
			if p.latest != nil && n.ctx.Err() == nil {
				n.passOver(p)
			}
		}
	}
}

// passOver looks at one partition.
func (n *Node) passOver(p *partition) {
	if !n.mayDelete() || n.space.full.Load() {
		return
	}
	var done latest.Result
	err := n.settleBeyondLimits(p)
	if err == nil {
		done, err = p.latest.Pass()
	}
	log := n.log.With(zap.String("stream", p.stream().Name), zap.Uint32("partition", p.number))
	if done.Segments > 0 {
		log.Debug("removed records that are not among the newest of their key", zap.Uint64("records", done.Removed), zap.Int64("bytes", done.Bytes))
	}
	if err != nil && n.ctx.Err() == nil && !errors.Is(err, storage.ErrClosed) {
		log.Warn("records that are not among the newest of their key could not be removed", zap.Error(err))
	}
}

// leastSettled is how many bytes of new records are worth sealing a segment for.
const leastSettled = 1 << 20

// settleBeyondLimits applies the limits by size and number to a stream that keeps the newest records of each key. A pass leaves the last
// segments alone, which may have hundreds of MiB. If these exceed a limit, the next pass removes the replaced records from them too.
func (n *Node) settleBeyondLimits(p *partition) error {
	limit, b := p.stream().Retention, p.raft.Log().Bounds()
	for _, s := range p.raft.Log().Settled() {
		b.Bytes -= s.Bytes
	}
	beyond := limit.MaxBytes > 0 && uint64(b.Bytes) > limit.MaxBytes || limit.MaxRecords > 0 && uint64(b.End-b.Settled) > limit.MaxRecords
	if !beyond || b.Bytes < min(leastSettled, n.config().SegmentBytes) {
		return nil
	}
	_, err := p.raft.SettleBelow(p.raft.HighWatermark(), true) // if it has to wait, the next pass tries again
	return err
}

// fetchLatest serves a FETCH for the newest records of a key.
func (s *session) fetchLatest(corr uint32, q *wire.Fetch, p *partition) error {
	if p.latest == nil {
		return &wire.Error{Code: wire.CodeUnsupported, Message: fmt.Sprintf("stream %q keeps all records: only a stream that keeps the newest records "+
			"of each key can find them by key", p.stream().Name)}
	}
	wanted, least := q.Read, q.MinOffset
	if waits := int64(s.backlog()) + s.held; waits > s.node.config().backlog() {
		return s.unreadAnswers(waits)
	}
	count, below, room := int(min(q.Latest, wire.MaxKeepLatest)), storage.Offset(q.Below), s.frameLimit-frameHead
	behind := func() bool {
		return wanted == wire.ReadLinearizable && p.replicated() || wanted == wire.ReadMinOffset && uint64(p.raft.HighWatermark()) <= least
	}
	if s.conversations[corr] == nil && !behind() && below == 0 {
		high := p.raft.HighWatermark() // read first, so the answer has all records of the key below it
		if runs, ok := p.latest.GetCached([]byte(q.Key), q.Subject, count); ok && latest.Size(runs...) <= room {
			s.sendLatest(corr, p, high, 0, runs)
			return nil
		}
	}
	key, subject := []byte(q.Key), q.Subject
	var runs []*wire.Run
	var high, next storage.Offset
	return s.later(corr, func(ctx context.Context) (err error) {
		if behind() && p.replicated() {
			if err := s.node.confirm(ctx, []*partition{p}); err != nil {
				return err
			}
		}
		high = p.raft.HighWatermark()
		if wanted == wire.ReadMinOffset && uint64(high) <= least {
			return &wire.Error{Code: wire.CodeOffsetRange, Bits: wire.ErrorRetriable, Value: uint64(high),
				Message: fmt.Sprintf("offset %d was never acknowledged: the high watermark is %d", least, high)}
		}
		if runs, next, err = p.latest.GetPage(key, subject, count, below, room); err != nil {
			return s.node.findGoodCopy(p, err)
		}
		return nil
	}, func() {
		if err := s.authorize(auth.Read, "", p.stream().Subjects...); err != nil { // the rules may have changed
			s.refuseRequest(corr, err)
			return
		}
		s.sendLatest(corr, p, high, next, runs)
	})
}

// sendLatest answers a FETCH for the newest records of a key. next is that of latest.Keeper.GetPage.
func (s *session) sendLatest(corr uint32, p *partition, high, next storage.Offset, runs []*wire.Run) {
	check := s.newReadCheck(p.stream())
	for _, run := range runs {
		if err := check.batches(run.Batches); err != nil {
			s.refuseRequest(corr, err)
			return
		}
	}
	h := wire.RecordsHeader{Stream: p.stream().ID, Partition: p.number, LogStart: uint64(p.raft.LogStart()), HighWatermark: uint64(high), Next: uint64(high)}
	if s.features&wire.FeatureHistory != 0 {
		h.First = uint64(next)
	}
	out, at := wire.BeginRecords(s.output(), corr, &h)
	for _, run := range runs {
		out = run.AppendTo(out)
	}
	s.out = wire.EndRecords(out, at)
}

// fetchNewest serves a FETCH for the newest record of each key.
func (s *session) fetchNewest(corr uint32, q *wire.Fetch, p *partition) error {
	switch {
	case p.latest == nil:
		return &wire.Error{Code: wire.CodeUnsupported, Message: fmt.Sprintf("stream %q keeps all records: only a stream that keeps the newest records "+
			"of each key can find them", p.stream().Name)}
	case q.Start.From != wire.FromFirst && q.Start.From != wire.FromOffset:
		return &wire.Error{Code: wire.CodeUnsupported, Message: "the newest records of all keys are read from the first record or an offset"}
	}
	if waits := int64(s.backlog()) + s.held; waits > s.node.config().backlog() {
		return s.unreadAnswers(waits)
	}
	from, read, least := storage.Offset(q.Start.Value), q.Read, q.MinOffset
	what := latest.Listing{Filter: q.Filter, KeysOnly: q.KeysOnly, MaxBytes: max(1, min(int(min(q.MaxBytes, math.MaxInt32)), s.frameLimit-wire.MaxFilteredBatch-frameHead))}
	var runs []wire.Run
	var next, high storage.Offset
	return s.later(corr, func(ctx context.Context) (err error) {
		if (read == wire.ReadLinearizable || uint64(p.raft.HighWatermark()) <= max(least, uint64(from))) && p.replicated() {
			if err := s.node.confirm(ctx, []*partition{p}); err != nil {
				return err
			}
		}
		runs, next, high, err = p.latest.List(from, what)
		if err != nil {
			return s.node.findGoodCopy(p, err)
		}
		if from > high || read == wire.ReadMinOffset && uint64(high) <= least {
			return &wire.Error{Code: wire.CodeOffsetRange, Value: uint64(high), Message: fmt.Sprintf("offset %d is above the high watermark %d", max(uint64(from), least), high)}
		}
		return nil
	}, func() {
		if err := s.authorize(auth.Read, "", what.Filter); err != nil { // the rules may have changed
			s.refuseRequest(corr, err)
			return
		}
		h := wire.RecordsHeader{Stream: p.stream().ID, Partition: p.number, LogStart: uint64(p.raft.LogStart()), HighWatermark: uint64(high),
			First: uint64(min(from, next)), Next: uint64(next)}
		out, at := wire.BeginRecords(s.output(), corr, &h)
		for i := range runs {
			out = runs[i].AppendTo(out)
		}
		s.out = wire.EndRecords(out, at)
	})
}

// frameHead is more than a RECORDS frame has besides its runs.
const frameHead = 100
