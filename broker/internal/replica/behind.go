package replica

import (
	"context"
	"math"
	"sync"
	"time"

	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// A follower is "behind" if it lacks records that its leader had committed behindAfter ago. It then sends its readers
// to other replicas, as a replica that is cut off does. The follower has to ask the leader for the high watermark,
// because on a slow link the commit index in an append is as old as the append.

const (
	behindAfter      = ConfirmTime // a linearizable read would fail anyway
	lagCheckInterval = 2 * time.Second
	// readRecently is how long a follower measures its lag after its last reader.
	readRecently = time.Minute
)

var errBehind = &wire.Error{
	Code:       wire.CodeNotLeader,
	Bits:       wire.ErrorRetriable,
	RetryAfter: 100 * time.Millisecond,
	Message:    "this replica is several seconds behind its leader: ask another node",
}

// behind reports whether this replica is a follower that lags by more than behindAfter.
func (p *Partition) behind() bool { return p.High() < p.dueWatermark.Load() && !p.Raft.IsLeader() }

// follows reports whether this replica knows that another one leads.
func (p *Partition) follows() bool {
	leader := p.Raft.Group().Leader()
	return leader != "" && leader != p.replicas.Self
}

// Stale reports whether readers should not wait for records here, because the replica is cut off or behind.
func (p *Partition) Stale() bool { return p.CutOff() || p.behind() }

// WatchLag regularly measures the lag of followers that have readers or are behind, until the node stops.
func (rs *Replicas) WatchLag() {
	var measuring sync.WaitGroup
	defer measuring.Wait()
	for range rs.Every(lagCheckInterval) {
		byLeader := make(map[raft.ServerID][]*Partition)
		for _, p := range rs.Partitions.All() {
			if !p.behind() && !p.Traffic.ReadWithin(readRecently) {
				continue
			}
			if g := p.Raft.Group(); !p.follows() || g.FollowerRests() { // a follower of an idle group lacks nothing
				p.dueWatermark.Store(0)
			} else {
				byLeader[g.Leader()] = append(byLeader[g.Leader()], p)
			}
		}
		for leader, parts := range byLeader {
			measuring.Go(func() { rs.measureLag(leader, parts) })
		}
	}
}

// measureLag asks a leader for the high watermarks of parts, and waits until behindAfter has passed. Each of these
// followers is then behind until it reaches that watermark.
func (rs *Replicas) measureLag(leader raft.ServerID, parts []*Partition) {
	ctx, cancel := context.WithTimeout(rs.Ctx, behindAfter)
	defer cancel()
	var request replicasRequest
	for _, p := range parts {
		request.Groups = append(request.Groups, p.Group)
	}
	var states []State
	timedOut := rs.peers.Ask(ctx, leader, peer.AskReplicas, request, &states) != nil && ctx.Err() != nil
	high := make(map[uint64]uint64, len(states))
	for _, s := range states {
		high[s.Group] = s.High
	}
	<-ctx.Done() // the followers have until then to reach the watermarks
	if rs.Ctx.Err() != nil {
		return
	}
	anyBehind := false
	for _, p := range parts {
		if timedOut && p.Raft.Group().Leader() == leader { // records take at least as long as the answer
			high[p.Group] = math.MaxUint64
		}
		p.dueWatermark.Store(high[p.Group])
		anyBehind = anyBehind || p.behind()
	}
	if anyBehind {
		rs.Hooks.Listener.Stranded()
	}
}
