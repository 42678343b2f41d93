package natsport

import (
	"context"
	"fmt"
	"time"

	"github.com/tidewire/tidewire/broker/internal/api"
	"github.com/tidewire/tidewire/broker/internal/env"
	"github.com/tidewire/tidewire/broker/internal/frontend/nats"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/wire"
)

// natsLog is a partition as package nats sees it (nats.Log).
type natsLog struct {
	np *Port
	p  *replica.Partition
}

func (l natsLog) Stream() *cluster.Stream { return l.p.Stream() }

func (l natsLog) Gone() bool { return l.p.Gone.Load() }

func (l natsLog) Leads() bool { return l.p.Leads() }

func (l natsLog) Follow(wake func()) (stop func()) { return l.p.Followers.Add(wake) }

// Confirm implements nats.Log.
func (l natsLog) Confirm(ctx context.Context) error { return l.p.Confirm(ctx) }

// CatchUp lets package nats wait for the newest settings of the stream.
func (l natsLog) CatchUp(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, peer.StatusTime)
	defer cancel()
	return l.np.replicas.CatchUp(ctx, l.p.Stream().ID)
}

// Bounds implements nats.Log.
func (l natsLog) Bounds() (start, end uint64, bytes int64) {
	end = l.p.High()
	return min(l.p.Start(), end), end, l.p.Bytes()
}

// OffsetAt implements nats.Log.
func (l natsLog) OffsetAt(ms int64) (uint64, error) {
	return l.p.Resolve(wire.Start{From: wire.FromTime, Value: uint64(max(ms, 0))})
}

// CommittedBefore is replica.Commits.Before.
func (l natsLog) CommittedBefore(t time.Time) uint64 { return l.p.Commits.Before(t) }

// At implements nats.Log.
func (l natsLog) At(offset uint64, visit func(*nats.Record)) (found bool, err error) {
	found, err = l.p.At(offset, func(r *replica.Record) { visit(&nats.Record{Record: r.Record, Offset: r.Offset, Stored: r.Stored}) })
	if replica.Unread(err).Why == replica.Deleted {
		return false, nil
	}
	return found, l.readError(err)
}

// readError returns an error of reading as package nats gets it. Only the leader serves its clients, so another replica has to lead if it has a good copy.
func (l natsLog) readError(err error) error {
	l.p.YieldIfDamaged(err)
	if replica.Unread(err).Why == replica.Lost {
		return fmt.Errorf("%w: %w", nats.ErrLost, err)
	}
	return err
}

// Erasures implements nats.ErasingLog.
func (l natsLog) Erasures() uint64 { return l.p.Erasures.Changes() }

// ExpiryTime implements nats.ErasingLog.
func (l natsLog) ExpiryTime() int64 { return l.p.ExpiryTime() }

// Erase implements nats.Log. Only the logs of natsCaller erase records.
func (natsLog) Erase(string, uint64) error { return errNoCaller }

// DeleteBelow implements nats.Log, as Erase does.
func (natsLog) DeleteBelow(uint64) error { return errNoCaller }

// Reader implements nats.Log.
func (l natsLog) Reader(from uint64) nats.Reader {
	return &natsReader{Reader: l.p.Reader(from), log: l}
}

// natsReader reads a partition for clients of NATS (nats.Reader).
type natsReader struct {
	*replica.Reader
	log natsLog
}

// Next implements nats.Reader.
func (r *natsReader) Next(visit func(*nats.Record)) (next uint64, err error) {
	p, from := r.log.p, r.Position()
	chunk, err := r.Reader.Next(p.High(), replica.ChunkBytes)
	if gap := replica.Unread(err); gap.Final() && gap.End > from {
		if r.Seek(gap.End); gap.Why == replica.Deleted { // the bounds of the log tell of that
			err = nil
		}
	}
	if err != nil {
		return r.Position(), r.log.readError(err)
	}
	out := new(nats.Record)
	err = chunk.Records(func(rec *replica.Record) {
		*out = nats.Record{Record: rec.Record, Offset: rec.Offset, Stored: rec.Stored, Own: rec.Epoch == p.Followers.Led.Load()}
		visit(out)
	})
	if err != nil {
		r.Seek(from)
	}
	return r.Position(), err
}

// Log implements nats.Node.
func (a natsNode) Log(stream uint64, partition uint32) (nats.Log, error) {
	p, err := a.np.replicas.Find(stream, partition)
	if replica.IsStarting(err) {
		return nil, fmt.Errorf("%w: %w", nats.ErrStarting, err)
	}
	if err != nil {
		return nil, err
	}
	return natsLog{a.np, p}, nil
}

// callerLog is a partition as one client changes it.
type callerLog struct {
	natsLog
	client natsCaller
}

// Log implements nats.Node.
func (a natsCaller) Log(stream uint64, partition uint32) (nats.Log, error) {
	log, err := a.natsNode.Log(stream, partition)
	if err != nil {
		return nil, err
	}
	return callerLog{log.(natsLog), a}, nil
}

// DeleteBelow implements nats.Log.
func (l callerLog) DeleteBelow(offset uint64) error { return l.Erase("", offset) }

// Erase implements nats.Log.
func (l callerLog) Erase(filter string, below uint64) error {
	ctx, cancel := context.WithTimeout(l.np.Ctx, env.RequestTimeout)
	defer cancel()
	begun, err := l.client.caller().Erase(ctx, api.Erase{Stream: l.p.Stream().ID, Partition: new(l.p.Number), Subject: filter,
		Before: &wire.Start{From: wire.FromOffset, Value: below}})
	switch {
	case len(begun) > 0: // a node that does not answer is not the leader
		return nil
	case err == nil:
		return l.p.NotLeader()
	}
	return err
}
