package broker

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"github.com/tidewire/tidewire/broker/admin"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// The questions that nodes ask each other beside Raft (Mux.Ask): what each sends, and the answer. Numbers are never used again.
const (
	askSuspects uint8 = 1 // a server's name; 1 if this node has lost it too, else 0
	askReplicas uint8 = 2 // replicasRequest; []replicaState
	askStatus   uint8 = 3 // statusRequest; nodeStatus
	askTransfer uint8 = 4 // transferRequest; nothing
	askClock    uint8 = 5 // nothing; its clock, Unix ms
	askUpdate   uint8 = 6 // a stream's id; nothing, when the node serves the stream as it is at present
	askReadable uint8 = 7 // readableRequest; whether the replica can read these records
	askPublish  uint8 = 8 // publishRequest; nothing, when the record is stored

	askErase  uint8 = 15 // eraseRequest; eraseAnswer, for the partitions that this node leads
	askErased uint8 = 16 // the number of a group; replicaErasures

	askConsumers uint8 = 9 // consumersRequest; []consumerState, for the partitions that this node leads

	askSees   uint8 = 17 // seeRequest; why the store of this node lacks the object, or ""
	askChunks uint8 = 18 // the number of a group; []tier.Chunk

	askRedrive uint8 = 20 // admin.Redrive; redriveAnswer

	askRestore uint8 = 25 // admin.Restore; restoreAnswer

	askPulse uint8 = 30 // nothing; pulseAnswer

	askReached uint8 = 35 // nothing; the servers that this node reaches
)

// answer answers a question of another node.
func (p *peers) answer(ctx context.Context, _ raft.ServerID, kind uint8, request []byte) ([]byte, error) {
	n := p.node
	switch kind {
	case askSuspects:
		if p.detector.suspectsSoon(ctx, raft.ServerID(request)) {
			return []byte{1}, nil
		}
		return []byte{0}, nil
	case askReplicas:
		var r replicasRequest
		if err := json.Unmarshal(request, &r); err != nil {
			return nil, err
		}
		var parts []*partition
		for _, group := range r.Groups { // groups that this node does not have are left out
			if p := n.partitions.group(group); p != nil {
				parts = append(parts, p)
			}
		}
		return json.Marshal(replicaStates(ctx, parts, r.Confirm))
	case askStatus:
		var r statusRequest
		if err := json.Unmarshal(request, &r); err != nil {
			return nil, err
		}
		return json.Marshal(n.status(r))
	case askTransfer:
		var r transferRequest
		if err := json.Unmarshal(request, &r); err != nil {
			return nil, err
		}
		return nil, n.transferHere(ctx, r)
	case askUpdate:
		var id uint64
		if err := json.Unmarshal(request, &id); err != nil {
			return nil, err
		}
		if err := n.catalog.Confirm(ctx); err != nil {
			return nil, err
		}
		if st := n.catalog.State().Streams[id]; st != nil {
			n.streamUpdated(st)
		}
		return nil, nil
	case askReadable:
		var r readableRequest
		if err := json.Unmarshal(request, &r); err != nil {
			return nil, err
		}
		return json.Marshal(n.readableHere(r))
	case askConsumers:
		var r consumersRequest
		if err := json.Unmarshal(request, &r); err != nil {
			return nil, err
		}
		states, err := n.consumersAndLeads(r)
		if err != nil {
			return nil, err
		}
		return json.Marshal(states)
	case askErase:
		var r eraseRequest
		if err := json.Unmarshal(request, &r); err != nil {
			return nil, err
		}
		a, err := n.eraseHere(ctx, r)
		if err != nil {
			a.Refused = n.wireError(err)
		}
		return json.Marshal(a)
	case askErased:
		var group uint64
		if err := json.Unmarshal(request, &group); err != nil {
			return nil, err
		}
		p := n.partitions.group(group)
		if p == nil { // its files may be here nevertheless
			return json.Marshal(replicaErasures{Why: "the replica is starting, or has moved and is not removed yet"})
		}
		return json.Marshal(n.erasuresHere(p))
	case askSees:
		return n.answerSees(ctx, request)
	case askChunks:
		return n.answerChunks(request)
	case askPublish:
		var r publishRequest
		if err := json.Unmarshal(request, &r); err != nil {
			return nil, err
		}
		return nil, n.publishHere(ctx, r)
	case askRedrive:
		var r admin.Redrive
		if err := json.Unmarshal(request, &r); err != nil {
			return nil, err
		}
		return json.Marshal(n.redriveHere(ctx, &r))
	case askRestore:
		return n.answerRestore(ctx, request)
	case askPulse:
		return n.answerPulse()
	case askReached:
		return json.Marshal(p.reached())
	case askClock:
		return json.Marshal(n.config().Clock().UnixMilli())
	}
	return nil, fmt.Errorf("%w: this version does not know question %d", raft.ErrRefused, kind)
}

// ask asks another node a question and decodes the answer.
func (p *peers) ask(ctx context.Context, to raft.ServerID, kind uint8, request, answer any) error {
	b, err := json.Marshal(request)
	if err != nil {
		return err
	}
	b, err = p.mux.Ask(ctx, to, kind, b)
	if err != nil || answer == nil {
		return err
	}
	return json.Unmarshal(b, answer)
}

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
	if n.peers == nil {
		return true
	}
	ctx, cancel := context.WithTimeout(n.ctx, time.Second)
	defer cancel()
	var differ atomic.Bool
	var asked sync.WaitGroup
	for _, l := range n.peers.mux.Links() {
		if !l.Up {
			continue
		}
		asked.Go(func() { // all at once, so that a node that hangs does not delay the answers of the others
			var theirs int64
			if n.peers.ask(ctx, l.To, askClock, nil, &theirs) != nil {
				return
			}
			if apart := n.config().Clock().Sub(time.UnixMilli(theirs)).Abs(); apart > mostClockSpread {
				n.log.Warn("clocks differ: nothing is deleted for its age until they agree", zap.String("node", string(l.To)), zap.Duration("apart", apart.Round(time.Second)))
				differ.Store(true)
			}
		})
	}
	asked.Wait()
	return !differ.Load()
}
