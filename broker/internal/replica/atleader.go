package replica

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/pacing/atleader"
	"github.com/tidewire/tidewire/raft"
)

// AtLeader asks the leader of a partition an idempotent question. The leader may be this node. During an election it
// tries again for up to ConfirmTime.
func (rs *Replicas) AtLeader(
	ctx context.Context, st *catalog.Stream, number uint32, q peer.Question, request, reply any,
) error {
	return rs.atLeader(ctx, Key{st.ID, number}, atleader.Unanswered, q, request, reply)
}

// OnceAtLeader does what AtLeader does, for a change that must not be made twice. It retries only if no leader has
// accepted the request, and returns raft.ErrUnknownOutcome if a leader may have made the change.
func (rs *Replicas) OnceAtLeader(
	ctx context.Context, st *catalog.Stream, number uint32, q peer.Question, request, reply any,
) error {
	return rs.atLeader(ctx, Key{st.ID, number}, atleader.NotTaken, q, request, reply)
}

// atLeader sends a question to the partition's leader, and retries for up to ConfirmTime while retriable accepts the
// error.
func (rs *Replicas) atLeader(
	ctx context.Context, key Key, retriable func(error) bool, q peer.Question, request, reply any,
) error {
	var giveUp time.Time
	current := func(ctx context.Context) raft.ServerID { return rs.Leaders(ctx, key)[key] }
	return atleader.Retry(ctx, func() (bool, error) {
		leader := rs.Self
		_, err := rs.FindLed(key.Stream, key.Number)
		if errors.Is(err, raft.ErrNotLeader) {
			leader = current(ctx)
		} else if err != nil {
			return false, err
		}
		if leader != "" {
			err = atleader.Await(ctx, leader, retriable, current, func(ctx context.Context) error {
				return rs.peers.Ask(ctx, leader, q, request, reply)
			})
		}
		if giveUp.IsZero() {
			giveUp = time.Now().Add(ConfirmTime)
		}
		return retriable(err) && time.Now().Before(giveUp) && rs.expectsLeader(key), err
	})
}

// expectsLeader reports whether a partition is likely to get a leader that this node can reach.
func (rs *Replicas) expectsLeader(key Key) bool {
	if p := rs.Partitions.Get(key); p != nil {
		return !p.CutOff() && rs.Ctx.Err() == nil
	}
	_, servers := rs.replicasOf(key)
	up := rs.peers.ConnectedServers()
	return slices.ContainsFunc(servers, func(s raft.ServerID) bool { return slices.Contains(up, s) })
}

// replicasOf returns the group of a partition, and the servers with a replica. An unknown partition has no servers.
func (rs *Replicas) replicasOf(key Key) (group uint64, servers []raft.ServerID) {
	state := rs.Catalog.State()
	st := state.Streams[key.Stream]
	if st == nil || int(key.Number) >= len(st.Partitions) {
		return 0, nil
	}
	at := &st.Partitions[key.Number]
	for _, id := range at.Nodes {
		if n := state.Nodes[id]; n != nil {
			servers = append(servers, n.Server())
		}
	}
	return at.Group, servers
}

// Leaders returns the leaders of partitions, or "" if none is known. If this node has no replica of one, it asks a
// majority of the replicas, because a leader with a hung disk does not know that it was deposed.
func (rs *Replicas) Leaders(ctx context.Context, keys ...Key) map[Key]raft.ServerID {
	type poll struct {
		key     Key
		missing int    // how many more replicas must answer for a majority
		term    uint64 // the term of the newest leader reported so far
	}
	leaders := make(map[Key]raft.ServerID)
	polls := make(map[uint64]*poll)
	groups := make(map[raft.ServerID][]uint64)
	for _, key := range keys {
		if p := rs.Partitions.Get(key); p != nil && !p.Gone.Load() && !p.Joining.Load() {
			leaders[key], _ = p.Raft.Leader()
		} else if group, servers := rs.replicasOf(key); len(servers) > 0 && polls[group] == nil {
			polls[group] = &poll{key: key, missing: len(servers)/2 + 1}
			for _, server := range servers {
				groups[server] = append(groups[server], group)
			}
		}
	}
	if len(polls) == 0 {
		return leaders
	}
	ctx, cancel := context.WithTimeout(ctx, peer.StatusTime)
	defer cancel()
	const confirm = false
	for r := range rs.askReplicas(ctx, groups, confirm) {
		for _, s := range r.Reply {
			p := polls[s.Group]
			if p == nil {
				continue
			}
			if s.Leader != "" && s.Term >= p.term {
				leaders[p.key] = s.Leader
				p.term = s.Term
			}
			p.missing--
			if p.missing <= 0 && leaders[p.key] != "" {
				delete(polls, s.Group)
			}
		}
		if len(polls) == 0 {
			break
		}
	}
	return leaders
}
