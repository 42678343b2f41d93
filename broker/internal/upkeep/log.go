package upkeep

import (
	"fmt"
	"time"

	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/broker/internal/replica/streamrules"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/record/offsets"
	"github.com/tidewire/tidewire/proto/wire"
)

// Log adapts a partition to streamrules.Store, whose methods are documented there. Package streamrules applies the
// stream rules of NATS, such as limits per subject, through this interface.
type Log struct {
	jobs *Jobs
	p    *replica.Partition
}

// LogOf returns the Log of a partition.
func (jb *Jobs) LogOf(p *replica.Partition) Log { return Log{jobs: jb, p: p} }

// Rules returns the state that package streamrules keeps for the stream, which must have one partition.
func (l Log) Rules() *streamrules.Stream { return l.jobs.rules.Of(l) }

func (l Log) Stream() *catalog.Stream { return l.p.Stream() }

func (l Log) Gone() bool { return l.p.Gone.Load() }

func (l Log) Leads() bool { return l.p.Leads() }

func (l Log) Bounds() (start, end uint64, bytes int64) {
	end = l.p.High()
	return min(l.p.Start(), end), end, l.p.Bytes()
}

func (l Log) OffsetAt(ms int64) (uint64, error) {
	return l.p.Resolve(wire.Start{From: wire.FromTime, Value: uint64(max(ms, 0))})
}

func (l Log) At(offset uint64, visit func(*streamrules.Record)) (found bool, err error) {
	return l.AtWithin(offset, 0, visit)
}

// AtWithin does what At does, and limits the size of the entry to largest; see storage.Reader.Largest.
func (l Log) AtWithin(offset uint64, largest int, visit func(*streamrules.Record)) (found bool, err error) {
	found, err = l.p.AtWithin(offset, largest, func(r *replica.Record) {
		visit(&streamrules.Record{Record: r.Record, Offset: r.Offset, Stored: r.Stored})
	})
	if replica.AsReadError(err).Why == replica.Deleted {
		return false, nil
	}
	return found, l.readError(err)
}

// readError converts the error of a read for package streamrules. If the records are corrupt only here, it also
// transfers the leadership, because only the leader serves NATS clients.
func (l Log) readError(err error) error {
	l.p.YieldIfDamaged(err)
	if replica.AsReadError(err).Why == replica.Lost {
		return fmt.Errorf("%w: %w", streamrules.ErrLost, err)
	}
	return err
}

func (l Log) Erasures() uint64 { return l.p.Erasures.Changes() }

func (l Log) Reader(from uint64) streamrules.Reader {
	return &reader{Reader: l.p.Reader(from), log: l}
}

// reader implements streamrules.Reader.
type reader struct {
	*replica.Reader
	log Log
}

func (r *reader) Next(visit func(*streamrules.Record)) (next uint64, err error) {
	p := r.log.p
	from := r.Position()
	chunk, err := r.Reader.Next(p.High(), replica.ChunkBytes)
	if gap := replica.AsReadError(err); gap.Final() && gap.End > from {
		r.Seek(gap.End)
		if gap.Why == replica.Deleted { // the caller sees that from the bounds of the log
			err = nil
		}
	}
	if err != nil {
		return r.Position(), r.log.readError(err)
	}
	out := new(streamrules.Record)
	err = chunk.Records(func(rec *replica.Record) {
		*out = streamrules.Record{
			Record: rec.Record,
			Offset: rec.Offset,
			Stored: rec.Stored,
			Own:    rec.Epoch == p.CommitWatchers.LedTerm.Load(), // this node stored it in its last term as the leader
		}
		visit(out)
	})
	if err != nil {
		r.Seek(from)
	}
	return r.Position(), err
}

func (l Log) Term() uint64 { return l.p.CommitWatchers.LedTerm.Load() }

func (l Log) Now() (now time.Time, trusted bool) { return l.jobs.Now() }

func (l Log) StoredAt(offset uint64, stamp, now int64) int64 {
	return l.p.StoredBy(offset, stamp, now)
}

func (l Log) AgedBelow(age time.Duration) uint64 { return l.p.AgedBelow(age) }

func (l Log) FollowRemovals(notify func(offsets.Set)) (stop func()) {
	return l.p.FollowRemovals(notify)
}

func (l Log) Removes() bool { return !l.p.Tiered() }

func (l Log) Remove(records offsets.Set) error {
	const consumed = false
	return l.p.Drop(records, consumed)
}

func (l Log) Consume(records offsets.Set) error {
	const consumed = true
	return l.p.Drop(records, consumed)
}

func (l Log) MoveStart(to uint64) error { return l.jobs.MoveStart(l.p, to) }

func (l Log) Free(removedFrom, oldestKept uint64) error {
	return l.jobs.Free(l.p, removedFrom, oldestKept)
}

func (l Log) Consumers() []streamrules.Consumer { return consume.Of(l.p).Needs() }

func (l Log) InStore(offset uint64) bool { return l.p.InStore(offset) }

func (l Log) Skipped() offsets.Skipped { return l.p.Skipped() }

func (l Log) Missed(start, end uint64) uint64 { return l.p.Missed(start, end) }

func (l Log) HasGaps() bool { return l.p.HasRemovals() }
