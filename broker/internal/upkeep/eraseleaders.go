package upkeep

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/pacing/atleader"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// electionTime is how long an erasure waits for the partitions that had no leader at its first attempt.
const electionTime = time.Second

// partitionsOf returns the partitions that a request is about.
func (jb *Jobs) partitionsOf(r eraseRequest) (keys []replica.Key) {
	if r.Begin != nil && r.Begin.Partition != nil {
		return []replica.Key{{Stream: r.Stream, Number: *r.Begin.Partition}}
	}
	if st := jb.Catalog.State().Streams[r.Stream]; st != nil {
		for i := range st.Partitions {
			keys = append(keys, replica.Key{Stream: r.Stream, Number: uint32(i)})
		}
	}
	return keys
}

// askLeaders sends a request to the leaders of partitions, and yields their answers. It stops waiting for a node when
// other nodes lead all of its partitions. A deposed leader may not know that it is deposed, so each answer is reduced
// to the partitions for which that node was asked.
func (jb *Jobs) askLeaders(
	ctx context.Context, keys []replica.Key, request eraseRequest,
) iter.Seq[peer.Response[eraseAnswer]] {
	leaders := jb.replicas.Leaders(ctx, keys...)
	led := make(map[raft.ServerID][]replica.Key)
	for key, leader := range leaders {
		if leader != "" {
			led[leader] = append(led[leader], key)
		}
	}
	return peer.AskEach(ctx, jb.peers, slices.Collect(maps.Keys(led)),
		func(ctx context.Context, to raft.ServerID) (a eraseAnswer, err error) {
			current := func(ctx context.Context) raft.ServerID {
				return atleader.Successor(to, jb.replicas.Leaders(ctx, led[to]...))
			}
			err = atleader.Await(ctx, to, atleader.Unanswered, current, func(ctx context.Context) error {
				return jb.peers.Ask(ctx, to, peer.AskErase, request, &a)
			})
			notAsked := func(number uint32) bool {
				return leaders[replica.Key{Stream: request.Stream, Number: number}] != to
			}
			a.Led = slices.DeleteFunc(a.Led, notAsked)
			a.Erasures = slices.DeleteFunc(a.Erasures, func(e api.Erasure) bool { return notAsked(e.Partition) })
			if err == nil && a.Refused != nil {
				err = a.Refused
			}
			return a, err
		})
}

// collectAnswers merges the answers of askLeaders. The error says what went wrong on some nodes. The answers of the
// other nodes are still valid.
func (jb *Jobs) collectAnswers(
	ctx context.Context, keys []replica.Key, request eraseRequest,
) (all eraseAnswer, err error) {
	for r := range jb.askLeaders(ctx, keys, request) {
		all.Led = append(all.Led, r.Reply.Led...)
		all.Erasures = append(all.Erasures, r.Reply.Erasures...)
		// If a node does not answer, its partitions are only missing from Led.
		if r.Err != nil && !atleader.Unanswered(r.Err) {
			err = errors.Join(err, fmt.Errorf("node %d: %w", r.Node, r.Err))
		}
	}
	return all, err
}

// eraseEverywhere begins or checks an erasure in each partition that it concerns, or returns an error. It retries at a
// new leader, which is safe because a partition recognizes an erasure that it already has.
func (jb *Jobs) eraseEverywhere(ctx context.Context, request eraseRequest) (begun []api.Erasure, err error) {
	var giveUp time.Time
	pending := jb.partitionsOf(request)
	err = atleader.Retry(ctx, func() (again bool, err error) {
		all, err := jb.collectAnswers(ctx, pending, request)
		begun = append(begun, all.Erasures...)
		pending = slices.DeleteFunc(pending, func(key replica.Key) bool { return slices.Contains(all.Led, key.Number) })
		switch {
		case len(pending) == 0:
			return false, nil
		case err != nil:
			// A node has answered with an error. Only a missing leader is worth a retry.
			return false, err
		case giveUp.IsZero(): // the wait for elections starts after the first attempt, however long that took
			giveUp = time.Now().Add(electionTime)
		}
		return time.Now().Before(giveUp), &wire.Error{
			Code:       wire.CodeNotLeader,
			Bits:       wire.ErrorRetriable,
			RetryAfter: time.Second,
			Message:    "a partition has no leader right now",
		}
	})
	return begun, err
}
