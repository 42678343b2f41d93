package gateway

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"

	"github.com/tidewire/tidewire/broker/admin"
	"github.com/tidewire/tidewire/broker/erase"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/broker/nats"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/consumers"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// natsLog is a partition as package nats sees it (nats.Log).
type natsLog struct {
	gateways *Gateways
	p        *replica.Partition
}

func (l natsLog) Stream() *cluster.Stream { return l.p.Stream() }

func (l natsLog) Gone() bool { return l.p.Gone.Load() }

func (l natsLog) Leads() bool { return l.p.Raft.IsLeader() }

func (l natsLog) Follow(wake func()) (stop func()) { return l.p.Followers.Add(wake) }

func (l natsLog) DeleteBelow(offset uint64) error {
	return l.p.Raft.DeleteBelow(storage.Offset(offset))
}

// Confirm implements nats.Log.
func (l natsLog) Confirm(ctx context.Context) error { return l.p.Raft.Group().Confirm(ctx) }

// Bounds implements nats.Log.
func (l natsLog) Bounds() (start, end uint64, bytes int64) {
	end = uint64(l.p.Raft.HighWatermark())
	return min(uint64(l.p.Raft.LogStart()), end), end, l.p.Raft.Log().Bounds().Bytes + l.p.Tier.State().Bytes()
}

// OffsetAt implements nats.Log.
func (l natsLog) OffsetAt(ms int64) (uint64, error) {
	return l.p.Resolve(wire.Start{From: wire.FromTime, Value: uint64(max(ms, 0))})
}

// At implements nats.Log.
func (l natsLog) At(offset uint64, visit func(*nats.Record)) (found bool, err error) {
	start, end, _ := l.Bounds()
	if offset < start || offset >= end {
		return false, nil
	}
	erased, now := l.erased(storage.Offset(offset)), l.p.ExpiredBy()
	err = l.p.Raft.Log().EntryAt(storage.Offset(offset), func(e storage.Entry) error {
		return raft.Records(e, func(o storage.Offset, record *wire.Record) {
			if uint64(o) != offset || erased != nil && erased.Match(o, record) {
				return
			}
			if record = l.p.AsRead(record, e.Time, now); record != nil {
				found = true
				visit(&nats.Record{Record: record, Offset: offset, Stored: e.Time})
			}
		})
	})
	if damage, ok := errors.AsType[*storage.CorruptError](err); ok {
		l.gateways.Metrics.DamagedForReader()
		l.gateways.replicas.FoundDamage(l.p, damage)
		return false, nil
	}
	if errors.Is(err, storage.ErrOutOfRange) {
		return false, nil
	}
	return found, err
}

// Erase implements nats.Log.
func (l natsLog) Erase(filter string, below uint64) error {
	_, err := l.gateways.keeper.EraseIn(l.gateways.Ctx, l.p, &admin.Erase{ID: rand.Text(), Subject: filter, Before: &wire.Start{From: wire.FromOffset, Value: below}}, 0)
	return err
}

// Reader implements nats.Log.
func (l natsLog) Reader(from uint64) nats.Reader {
	return &natsReader{Reader: l.p.Raft.Reader(storage.Offset(from)), log: l}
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
	high, from := p.Raft.HighWatermark(), r.Position()
	entries, err := r.Reader.Next(high, replica.ChunkBytes)
	switch damage, corrupt := errors.AsType[*storage.CorruptError](err); {
	case corrupt && damage.End > from:
		r.log.gateways.Metrics.DamagedForReader()
		r.log.gateways.replicas.FoundDamage(p, damage)
		r.Reader.Seek(damage.End)
		return uint64(damage.End), nil
	case errors.Is(err, storage.ErrOutOfRange) && p.Raft.LogStart() > from:
		r.Reader.Seek(p.Raft.LogStart())
		return uint64(r.Position()), nil
	case err != nil:
		return uint64(from), err
	}
	erased, now := r.log.erased(from), p.ExpiredBy()
	rec := new(nats.Record)
	for _, e := range entries {
		rec.Stored, rec.Own = e.Time, uint64(e.Term) == p.Followers.Led.Load()
		err := raft.Records(e, func(o storage.Offset, record *wire.Record) {
			if o < from || o >= high || erased != nil && erased.Match(o, record) {
				return
			}
			if record = p.AsRead(record, e.Time, now); record != nil {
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
	all := l.p.Erasures.All()
	if !slices.ContainsFunc(all, func(e erase.Erasure) bool { return e.Below > from }) {
		return nil
	}
	return erase.NewMatcher(all)
}

// Log implements nats.Node.
func (a natsNode) Log(stream uint64, partition uint32) (nats.Log, error) {
	p, err := a.gateways.replicas.Find(stream, partition)
	if elsewhere, ok := errors.AsType[*raft.NotLeaderError](err); ok && elsewhere.Leader == "" {
		return nil, fmt.Errorf("%w: %w", nats.ErrStarting, err)
	}
	if err != nil {
		return nil, err
	}
	return natsLog{a.gateways, p}, nil
}

// Consumer implements nats.Log.
func (l natsLog) Consumer(name string) (nats.ConsumerState, bool) {
	s, ok := consume.Of(l.p).Stored(name)
	return nats.ConsumerState{ID: s.ID, From: s.From, To: s.To, Open: s.Open, Untold: nats.Loss{Start: s.Untold.Start, End: s.Untold.End}}, ok
}

// KeepConsumer implements nats.Log.
func (l natsLog) KeepConsumer(name string, from uint64, config wire.ConsumerConfig) (id uint64, err error) {
	if err := l.gateways.AllRead(cluster.FormatConsumers); err != nil {
		return 0, err
	}
	if err := consume.Of(l.p).Command(func(c *consumers.Commands) { c.Configure(name, from, &config) }); err != nil {
		return 0, err
	}
	s, ok := l.Consumer(name)
	if !ok {
		return 0, nats.ErrMoved
	}
	return s.ID, nil
}

// Finish implements nats.Log.
func (l natsLog) Finish(name string, id, floor uint64, offsets []uint64) error {
	if s, ok := l.Consumer(name); !ok || s.ID != id {
		return nats.ErrMoved
	}
	return consume.Of(l.p).Command(func(c *consumers.Commands) {
		c.Done(id, consumers.Range{Start: 0, End: floor})
		for _, offset := range offsets {
			if offset >= floor {
				c.Done(id, consumers.Range{Start: offset, End: offset + 1})
			}
		}
	})
}

// Lose implements nats.LossLog.
func (l natsLog) Lose(name string, id uint64, lost nats.Loss, told uint64) error {
	return consume.Of(l.p).StoreLoss(name, id, consumers.Range{Start: lost.Start, End: lost.End}, lost.Count, told)
}

// ForgetConsumer implements nats.Log.
func (l natsLog) ForgetConsumer(name string) error {
	s, ok := l.Consumer(name)
	if !ok {
		return nil
	}
	return consume.Of(l.p).Command(func(c *consumers.Commands) { c.Remove(s.ID) })
}
