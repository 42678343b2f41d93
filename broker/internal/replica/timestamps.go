package replica

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/replica/streamnotes"
	"github.com/tidewire/tidewire/broker/internal/replica/timeindex"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// Timestamps is a partition's index of the timestamps that producers gave their records. Each replica builds its own in
// the background, so writes do no work for it, and a new leader already has it.
type Timestamps struct {
	Scanned atomic.Int64 // bytes of the log that indexing and seeks have read

	index timeindex.Index
	mu    sync.Mutex // held by Partition.IndexTimestamps; guards the field below
	due   int64      // the value of Partition.Written at which there are enough new records to index
}

// indexInterval is how often the node indexes new records. Most are still in the page cache then.
const indexInterval = 5 * time.Second

// loadTimestamps reads the saved index. It must run before the log grows.
func (p *Partition) loadTimestamps(log *storage.Log) error {
	saved := log.LogHints()
	if saved == nil {
		return nil
	}
	if valid := p.Times.index.Load(saved, uint64(p.opened.Generation), uint64(log.Bounds().End)); !valid {
		// Delete the invalid index. Once the log has grown past its end, a later start could take it for valid.
		return log.SaveLogHints(nil)
	}
	return nil
}

// IndexTimestamps keeps the indexes of all replicas up to date, until the node stops.
func (rs *Replicas) IndexTimestamps() {
	rs.LowerPriority()
	for range rs.Every(indexInterval) {
		for _, p := range rs.Partitions.All() {
			if err := p.IndexTimestamps(); err != nil {
				rs.Log.Debug("timestamps are indexed later", zap.Stringer("partition", p), zap.Error(err))
			}
		}
	}
}

// IndexTimestamps indexes the records on this disk, and saves the index. It ends after indexInterval, so that a long
// log does not hold up the others. It skips topics with LogAppendTime; if that setting changes, seeks index what they
// need.
func (p *Partition) IndexTimestamps() (err error) {
	rs := p.replicas
	t := &p.Times
	t.mu.Lock()
	defer t.mu.Unlock()
	if written := p.Written.Load(); written >= t.due && !streamnotes.UsesLogAppendTime(p.Stream().Notes) {
		ctx, cancel := context.WithTimeout(rs.Ctx, indexInterval)
		defer cancel()
		high := p.High()
		// A replica that starts may not know yet what is committed.
		complete := high >= uint64(p.Raft.Log().Bounds().End)
		_, err = t.index.Cover(ctx, measurer{part: p, pause: rs.Yield}, uint64(p.Raft.LocalStart()), high)
		if err == nil && complete {
			t.due = written + timeindex.SpanBytes
		}
		t.index.Trim(p.Start())
	}
	if rs.disk.Space.Full.Load() {
		return err
	}
	if b := t.index.Unsaved(uint64(p.opened.Generation)); b != nil {
		err = errors.Join(err, p.Raft.Log().SaveLogHints(b))
	}
	return err
}

// NewestTimestamp returns the newest timestamp in [from, limit), or 0 if it is unknown, as tier.Chunk.Newest stores it.
// The records must still be on this disk.
func (p *Partition) NewestTimestamp(from, limit uint64) int64 {
	newest, err := p.Times.index.Cover(p.replicas.Ctx, measurer{part: p}, from, limit)
	if err != nil || newest == timeindex.Unknown {
		return 0
	}
	// 0 stands for unknown, so a known result is at least 1.
	return max(newest, 1)
}

// Stamped is the offset of a record, and the record's own timestamp in Unix ms.
type Stamped struct {
	Offset uint64
	Time   int64
}

// FindTimestamp returns the first record that readers get whose own timestamp is ms or later, or nil. Lost records that
// may have such a timestamp are an error, until an operator dismisses the loss. Errors: those of Reader.Next and of
// ctx.
func (p *Partition) FindTimestamp(ctx context.Context, ms int64) (found *Stamped, _ error) {
	for from, high := p.Start(), p.High(); from < high && found == nil; {
		limit, err := p.limitBeforeLoss(from, high) // the index takes skipped offsets for an ordinary gap
		if err != nil {
			return nil, err
		}
		if c := p.Tier.State().Find(storage.Offset(from)); c != nil {
			limit = min(limit, uint64(c.End))
			if c.Newest != 0 && c.Newest < ms { // all records of this object are older
				from = limit
				continue
			}
		}
		err = p.Times.index.Search(ctx, measurer{part: p}, from, limit, ms,
			func(s timeindex.Span) (done bool, err error) {
				found, err = p.firstSince(s, ms)
				return found != nil, err
			})
		if gap := AsReadError(err); gap.End > from && (gap.Why == Deleted || p.dismissed(gap)) {
			// Retention has deleted these records during the search, or their loss is dismissed. Continue after them.
			limit = gap.End
		} else if err != nil {
			return nil, err
		}
		from = limit
	}
	return found, nil
}

// dismissed reports whether the records of gap are lost, and an operator has accepted that.
func (p *Partition) dismissed(gap ReadError) bool {
	l := p.placed().LossOf(gap.Start, gap.End)
	return gap.Why == Lost && l != nil && l.Dismissed
}

// firstSince reads one span, and returns its first record whose own timestamp is ms or later, or nil.
func (p *Partition) firstSince(s timeindex.Span, ms int64) (found *Stamped, err error) {
	reader := p.Reader(s.Start)
	defer reader.Close()
	for found == nil && err == nil && reader.Position() < s.End {
		var chunk Chunk
		chunk, err = reader.Next(s.End, ChunkBytes)
		if err == nil {
			err = chunk.While(func(r *Record) bool {
				if r.Time >= ms {
					found = &Stamped{Offset: r.Offset, Time: r.Time}
				}
				return found == nil
			})
		}
	}
	p.Times.Scanned.Add(reader.Scanned())
	return found, err
}

// measurer reads the log for the index of timestamps; it implements timeindex.Log. It includes erased and expired
// records, so that the index does not depend on a clock.
type measurer struct {
	part  *Partition
	pause func(bytes int64) error // may be nil
}

// Measure reads about timeindex.SpanBytes of [from, limit), and returns their span with its newest timestamp.
func (m measurer) Measure(from, limit uint64) (s timeindex.Span, err error) {
	p := m.part
	reader := p.Raft.Reader(storage.Offset(from))
	defer reader.Close()
	s = timeindex.Span{Start: from, End: from, Newest: timeindex.Empty}
	for s.End < limit && s.Bytes < timeindex.SpanBytes {
		entries, err := reader.Next(storage.Offset(limit), ChunkBytes)
		if damage := p.NoteDamage(err); damage != nil && uint64(damage.End) > s.End {
			// The corrupt records may have any timestamp. Unknown makes every search read this span.
			s.End = min(uint64(damage.End), limit)
			s.Newest = timeindex.Unknown
			break
		}
		for i := 0; i < len(entries) && err == nil; i++ {
			s.Bytes += int64(len(entries[i].Payload))
			err = raft.Records(entries[i], func(_ storage.Offset, r *wire.Record) { s.Newest = max(s.Newest, r.Time) })
		}
		if err != nil {
			return s, p.ReadError(s.End, err)
		}
		if uint64(reader.Position()) <= s.End { // the log is being replaced by that of the leader
			return s, p.NotLeader()
		}
		s.End = min(uint64(reader.Position()), limit)
	}
	p.Times.Scanned.Add(s.Bytes)
	if m.pause != nil {
		err = m.pause(s.Bytes)
	}
	return s, err
}
