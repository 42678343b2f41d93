package broker

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/tidewire/tidewire/broker/admin"
	"github.com/tidewire/tidewire/broker/erase"
	"github.com/tidewire/tidewire/broker/nats"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// followers are called when the high watermark of a partition has risen.
type followers struct {
	led   atomic.Uint64 // the last term in which this node led the partition
	count atomic.Int32
	mu    sync.Mutex
	next  uint64
	wakes map[uint64]func()
}

func (f *followers) add(wake func()) (stop func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.wakes == nil {
		f.wakes = make(map[uint64]func())
	}
	f.next++
	id := f.next
	f.wakes[id] = wake
	f.count.Add(1)
	return sync.OnceFunc(func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		delete(f.wakes, id)
		f.count.Add(-1)
	})
}

// lead is called when this node begins to lead the partition, before it takes records, and when it stops.
func (f *followers) lead(leads bool, term storage.Term) {
	if leads {
		f.led.Store(uint64(term))
	}
}

// wake calls all. The goroutine of the state machine calls it after each commit.
func (f *followers) wake() {
	if f.count.Load() == 0 {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, wake := range f.wakes {
		wake()
	}
}

// natsLog is a partition as package nats sees it (nats.Log).
type natsLog struct {
	n *Node
	p *partition
}

func (l natsLog) Stream() *cluster.Stream          { return l.p.stream() }
func (l natsLog) Gone() bool                       { return l.p.gone.Load() }
func (l natsLog) Leads() bool                      { return l.p.raft.IsLeader() }
func (l natsLog) Follow(wake func()) (stop func()) { return l.p.followers.add(wake) }
func (l natsLog) DeleteBelow(offset uint64) error {
	return l.p.raft.DeleteBelow(storage.Offset(offset))
}

// Confirm implements nats.Log.
func (l natsLog) Confirm(ctx context.Context) error { return l.p.raft.Group().Confirm(ctx) }

// Bounds implements nats.Log.
func (l natsLog) Bounds() (start, end uint64, bytes int64) {
	end = uint64(l.p.raft.HighWatermark())
	return min(uint64(l.p.raft.LogStart()), end), end, l.p.raft.Log().Bounds().Bytes + l.p.tier.State().Bytes()
}

// OffsetAt implements nats.Log.
func (l natsLog) OffsetAt(ms int64) (uint64, error) {
	return l.p.resolve(wire.Start{From: wire.FromTime, Value: uint64(max(ms, 0))})
}

// At implements nats.Log.
func (l natsLog) At(offset uint64, visit func(*nats.Record)) (found bool, err error) {
	start, end, _ := l.Bounds()
	if offset < start || offset >= end {
		return false, nil
	}
	erased, now := l.erased(storage.Offset(offset)), l.p.expiredBy()
	err = l.p.raft.Log().EntryAt(storage.Offset(offset), func(e storage.Entry) error {
		return raft.Records(e, func(o storage.Offset, record *wire.Record) {
			if uint64(o) != offset || erased != nil && erased.Match(o, record) {
				return
			}
			if record = l.p.asRead(record, e.Time, now); record != nil {
				found = true
				visit(&nats.Record{Record: record, Offset: offset, Stored: e.Time})
			}
		})
	})
	if damage, ok := errors.AsType[*storage.CorruptError](err); ok {
		l.n.metrics.DamagedForReader()
		l.n.foundDamage(l.p, damage)
		return false, nil
	}
	if errors.Is(err, storage.ErrOutOfRange) {
		return false, nil
	}
	return found, err
}

// Erase implements nats.Log.
func (l natsLog) Erase(filter string, below uint64) error {
	_, err := l.n.eraseIn(l.n.ctx, l.p, &admin.Erase{ID: rand.Text(), Subject: filter, Before: &wire.Start{From: wire.FromOffset, Value: below}}, 0)
	return err
}

// Reader implements nats.Log.
func (l natsLog) Reader(from uint64) nats.Reader {
	return &natsReader{Reader: l.p.raft.Reader(storage.Offset(from)), log: l}
}

// natsReader reads a partition for clients of NATS (nats.Reader).
type natsReader struct {
	*storage.Reader
	log natsLog
}

// Seek implements nats.Reader.
func (r *natsReader) Seek(offset uint64) { r.Reader.Seek(storage.Offset(offset)) }

// Next implements nats.Reader.
func (r *natsReader) Next(visit func(*nats.Record)) (next uint64, err error) {
	p := r.log.p
	high, from := p.raft.HighWatermark(), r.Position()
	entries, err := r.Reader.Next(high, chunkBytes)
	switch damage, corrupt := errors.AsType[*storage.CorruptError](err); {
	case corrupt && damage.End > from:
		r.log.n.metrics.DamagedForReader()
		r.log.n.foundDamage(p, damage)
		r.Reader.Seek(damage.End)
		return uint64(damage.End), nil
	case errors.Is(err, storage.ErrOutOfRange) && p.raft.LogStart() > from:
		r.Reader.Seek(p.raft.LogStart())
		return uint64(r.Position()), nil
	case err != nil:
		return uint64(from), err
	}
	erased, now := r.log.erased(from), p.expiredBy()
	rec := new(nats.Record)
	for _, e := range entries {
		rec.Stored, rec.Own = e.Time, uint64(e.Term) == p.followers.led.Load()
		err := raft.Records(e, func(o storage.Offset, record *wire.Record) {
			if o < from || o >= high || erased != nil && erased.Match(o, record) {
				return
			}
			if record = p.asRead(record, e.Time, now); record != nil {
				rec.Record, rec.Offset = record, uint64(o)
				visit(rec)
			}
		})
		if err != nil {
			return uint64(from), err
		}
	}
	return min(uint64(r.Position()), uint64(high)), nil
}

// erased finds the records from an offset on that are about to be erased; nil if there are none.
func (l natsLog) erased(from storage.Offset) *erase.Matcher {
	all := l.p.erasures.all()
	if !slices.ContainsFunc(all, func(e erase.Erasure) bool { return e.Below > from }) {
		return nil
	}
	return erase.NewMatcher(all)
}

// Log implements nats.Node.
func (a natsNode) Log(stream uint64, partition uint32) (nats.Log, error) {
	p, err := a.n.find(stream, partition)
	if elsewhere, ok := errors.AsType[*raft.NotLeaderError](err); ok && elsewhere.Leader == "" {
		return nil, fmt.Errorf("%w: %w", nats.ErrStarting, err)
	}
	if err != nil {
		return nil, err
	}
	return natsLog{a.n, p}, nil
}
