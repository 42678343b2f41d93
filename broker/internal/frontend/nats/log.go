package nats

import (
	"context"
	"time"

	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/broker/internal/upkeep"
)

// partitionLog is this node's replica of a partition. Its methods are safe for concurrent use, and may read the disk.
type partitionLog struct {
	upkeep.Log
	part *replica.Partition
}

// logOf returns this node's replica of a partition. Errors: those of replica.Replicas.Find.
func (s *Server) logOf(stream uint64, partition uint32) (partitionLog, error) {
	p, err := s.replicas.Find(stream, partition)
	if err != nil {
		return partitionLog{}, err
	}
	return partitionLog{Log: s.engine.Jobs().LogOf(p), part: p}, nil
}

// Confirm implements messages.Log.
func (l partitionLog) Confirm(ctx context.Context) error { return l.part.Confirm(ctx) }

// CommittedBefore implements messages.Log.
func (l partitionLog) CommittedBefore(t time.Time) uint64 { return l.part.Commits.Before(t) }

// awaitSettings waits for a moment until the stream has all changes that were acknowledged before the call.
func (s *stream) awaitSettings(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, peer.StatusTime)
	defer cancel()
	return s.server.replicas.CatchUp(ctx, s.log.Stream().ID)
}
