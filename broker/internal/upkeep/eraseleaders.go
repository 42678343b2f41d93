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

// concerned returns the partitions that a request is about.
func (jb *Jobs) concerned(r eraseRequest) (keys []replica.Key) {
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

// askLeaders asks the leaders of partitions. It stops waiting for a node when others lead all of its partitions. A deposed
// leader may not know that, so an answer has only the partitions for which the node was asked.
func (jb *Jobs) askLeaders(ctx context.Context, keys []replica.Key, request eraseRequest) iter.Seq[peer.Response[eraseAnswer]] {
	leaders := jb.replicas.Leaders(ctx, keys...)
	led := make(map[raft.ServerID][]replica.Key)
	for key, leader := range leaders {
		if leader != "" {
			led[leader] = append(led[leader], key)
		}
	}
	return peer.AskEach(ctx, jb.peers, slices.Collect(maps.Keys(led)), func(ctx context.Context, to raft.ServerID) (a eraseAnswer, err error) {
		current := func(ctx context.Context) raft.ServerID {
			return atleader.Successor(to, jb.replicas.Leaders(ctx, led[to]...))
		}
		err = atleader.Await(ctx, to, atleader.Unanswered, current, func(ctx context.Context) error {
			return jb.peers.Ask(ctx, to, peer.AskErase, request, &a)
		})
		notAsked := func(number uint32) bool { return leaders[replica.Key{Stream: request.Stream, Number: number}] != to }
		a.Led = slices.DeleteFunc(a.Led, notAsked)
		a.Erasures = slices.DeleteFunc(a.Erasures, func(e api.Erasure) bool { return notAsked(e.Partition) })
		if err == nil && a.Refused != nil {
			err = a.Refused
		}
		return a, err
	})
}

// atLeaders joins the answers of askLeaders. The error says what went wrong on some nodes; the answers of the others are valid.
func (jb *Jobs) atLeaders(ctx context.Context, keys []replica.Key, request eraseRequest) (all eraseAnswer, err error) {
	for r := range jb.askLeaders(ctx, keys, request) {
		all.Led = append(all.Led, r.Reply.Led...)
		all.Erasures = append(all.Erasures, r.Reply.Erasures...)
		if r.Err != nil && !atleader.Unanswered(r.Err) { // otherwise its partitions are missing
			err = errors.Join(err, fmt.Errorf("node %d: %w", r.Node, r.Err))
		}
	}
	return all, err
}

// eraseEverywhere begins or checks an erasure in each partition that it concerns, or returns an error. It follows a change
// of leader, because a partition may get the same erasure twice.
func (jb *Jobs) eraseEverywhere(ctx context.Context, request eraseRequest) (begun []api.Erasure, err error) {
	var giveUp time.Time
	open := jb.concerned(request)
	err = atleader.Retry(ctx, func() (again bool, err error) {
		all, err := jb.atLeaders(ctx, open, request)
		begun = append(begun, all.Erasures...)
		open = slices.DeleteFunc(open, func(key replica.Key) bool { return slices.Contains(all.Led, key.Number) })
		switch {
		case len(open) == 0:
			return false, nil
		case err != nil:
			return false, err
		case giveUp.IsZero():
			giveUp = time.Now().Add(electionTime)
		}
		return time.Now().Before(giveUp), &wire.Error{Code: wire.CodeNotLeader, Bits: wire.ErrorRetriable, RetryAfter: time.Second,
			Message: "a partition has no leader right now"}
	})
	return begun, err
}
