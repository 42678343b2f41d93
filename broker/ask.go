package broker

import (
	"context"
	"errors"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"github.com/tidewire/tidewire/broker/latest"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// replicasRequest asks for the state of a node's replicas.
type replicasRequest struct {
	Groups  []uint64 `json:"groups"`
	Confirm bool     `json:"confirm,omitempty"` // the replicas first apply all that was acknowledged before
}

// replicaState is the state of one replica of a partition.
type replicaState struct {
	Group  uint64        `json:"group"`
	Leader raft.ServerID `json:"leader"` // as this replica knows it; empty if the leader was asked to confirm the rest and did not
	Term   uint64        `json:"term"`
	Start  uint64        `json:"start"`
	High   uint64        `json:"high"`
	End    uint64        `json:"end"` // offset after the last record on its disk, committed or not
	Bytes  uint64        `json:"bytes"`
	Votes  bool          `json:"votes,omitempty"` // only in nodeStatus; a new replica does not vote before it has caught up
	Rate   uint64        `json:"rate,omitempty"`  // bytes a second that a new replica gets
	Moved  uint64        `json:"moved,omitempty"` // size of the records in the object store
}

// confirmTime bounds the wait for a leader's confirmation. An election takes less.
const confirmTime = 4 * time.Second

// replicaStates describes replicas of this node. With confirm they first apply all that was acknowledged before the call.
func replicaStates(ctx context.Context, parts []*partition, confirm bool) []replicaState {
	ctx, cancel := context.WithTimeout(ctx, confirmTime)
	defer cancel()
	states := make([]replicaState, len(parts))
	var all errgroup.Group
	all.SetLimit(confirmParallel)
	for i, p := range parts {
		all.Go(func() error {
			confirmed := !confirm || p.raft.Group().Confirm(ctx) == nil
			if states[i] = p.state(); !confirmed {
				states[i].Leader = ""
			}
			return nil
		})
	}
	_ = all.Wait()
	return states
}

func (p *partition) state() replicaState {
	leader, term := p.raft.Leader()
	b := p.raft.Log().Bounds()
	return replicaState{Group: p.group, Leader: leader, Term: uint64(term), Start: uint64(p.raft.LogStart()),
		High: uint64(p.raft.HighWatermark()), End: uint64(b.End), Bytes: uint64(b.Bytes), Rate: p.arriving.Load(), Moved: uint64(p.tier.State().Bytes())}
}

// confirmParallel is how many partitions are confirmed at a time for one request.
const confirmParallel = 64

// confirm waits until replicas of this node have applied all that was acknowledged before the call.
func (n *Node) confirm(ctx context.Context, parts []*partition) error {
	ctx, cancel := context.WithTimeout(ctx, confirmTime)
	defer cancel()
	var all errgroup.Group
	all.SetLimit(confirmParallel)
	for _, p := range parts {
		all.Go(func() error { return p.raft.Group().Confirm(ctx) })
	}
	err := all.Wait()
	if err != nil && ctx.Err() != nil || errors.Is(err, raft.ErrNotLeader) {
		return &wire.Error{Code: wire.CodeNotLeader, Bits: wire.ErrorRetriable, RetryAfter: 100 * time.Millisecond,
			Message: "no leader confirms what is committed: is a majority of the replicas running? " + err.Error()}
	}
	return err
}

// mostClockSpread is how far the clocks of the nodes may differ. Beyond that, nothing is deleted for its age.
const mostClockSpread = time.Minute

// clocksAgree reports whether the clocks of the nodes that answer agree with this one's. The leading node stamps records and deletions with
// its clock. A node whose clock is days ahead would take all of them for old.
func (n *Node) clocksAgree() bool {
	ctx, cancel := context.WithTimeout(n.ctx, time.Second)
	defer cancel()
	agree := true
	for r := range askAll[int64](ctx, n.peers, n.peers.linkedServers(), askClock, nil) {
		if apart := n.config().Clock().Sub(time.UnixMilli(r.Reply)).Abs(); r.Err == nil && apart > mostClockSpread {
			n.log.Warn("clocks differ: nothing is deleted for its age until they agree", zap.String("node", string(r.From)), zap.Duration("apart", apart.Round(time.Second)))
			agree = false
		}
	}
	return agree
}

// answerForReplicas has the node answer what other nodes ask about its replicas.
func (n *Node) answerForReplicas() {
	n.partitions.init()
	n.moveRate, n.latestCache = raft.NewThrottle(n.config().MoveRate), latest.NewCache(latestMemory)
	n.sealed, n.damaged = make(chan *partition, mostSealed), make(chan struct{}, 1)
	n.sweepSoon, n.endSoon = make(chan struct{}, 1), make(chan struct{}, 1)

	handle(n.peers, askReplicas, n.answerReplicas)
	handle(n.peers, askUpdate, n.answerUpdate)
	handle(n.peers, askReadable, n.answerReadable)
	handle(n.peers, askErased, n.answerErased)
	handle(n.peers, askSees, n.answerSees)
	handle(n.peers, askChunks, n.answerChunks)
	handle(n.peers, askRestore, n.answerRestore)
	handle(n.peers, askPublish, func(ctx context.Context, r publishRequest) (nothing, error) { return nothing{}, n.publishHere(ctx, r) })
}

// answerReplicas answers askReplicas. It leaves out the groups that this node does not have.
func (n *Node) answerReplicas(ctx context.Context, r replicasRequest) ([]replicaState, error) {
	var parts []*partition
	for _, group := range r.Groups {
		if p := n.partitions.group(group); p != nil {
			parts = append(parts, p)
		}
	}
	return replicaStates(ctx, parts, r.Confirm), nil
}
