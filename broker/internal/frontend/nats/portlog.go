package nats

import (
	"context"
	"fmt"
	"time"

	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/broker/internal/upkeep"
)

// natsLog is a partition as package nats sees it (Log).
type natsLog struct {
	upkeep.Log
	np *Port
	p  *replica.Partition
}

func (l natsLog) Follow(wake func()) (stop func()) { return l.p.Followers.Add(wake) }

// Confirm implements Log.
func (l natsLog) Confirm(ctx context.Context) error { return l.p.Confirm(ctx) }

// CatchUp lets package nats wait for the newest settings of the stream.
func (l natsLog) CatchUp(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, peer.StatusTime)
	defer cancel()
	return l.np.replicas.CatchUp(ctx, l.p.Stream().ID)
}

// CommittedBefore is replica.Commits.Before.
func (l natsLog) CommittedBefore(t time.Time) uint64 { return l.p.Commits.Before(t) }

// ExpiryTime implements Log.
func (l natsLog) ExpiryTime() int64 { return l.p.ExpiryTime() }

// Log implements Node.
func (a natsNode) Log(stream uint64, partition uint32) (Log, error) {
	p, err := a.np.replicas.Find(stream, partition)
	if replica.IsStarting(err) {
		return nil, fmt.Errorf("%w: %w", ErrStarting, err)
	}
	if err != nil {
		return nil, err
	}
	return natsLog{a.np.engine.Jobs().LogOf(p), a.np, p}, nil
}
