package replica

import (
	"context"
	"errors"
	"slices"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// replicasRequest asks for the state of a node's replicas.
type replicasRequest struct {
	Groups  []uint64 `json:"groups"`
	Confirm bool     `json:"confirm,omitempty"` // the replicas first apply all that was acknowledged before
	Deleted bool     `json:"deleted,omitempty"` // with Confirm: a replica that lags asks the leader for its deletions
}

// State is the state of one replica of a partition, as nodes report it to each other.
type State struct {
	Group  uint64        `json:"group"`
	Leader raft.ServerID `json:"leader"` // as this replica knows it; empty if a requested confirmation failed
	Term   uint64        `json:"term"`
	Start  uint64        `json:"start"`
	High   uint64        `json:"high"`
	End    uint64        `json:"end"` // offset after the last record on its disk, committed or not
	Bytes  uint64        `json:"bytes"`
	// Votes is set only in NodeStatus. A new replica does not vote before it has caught up.
	Votes bool   `json:"votes,omitempty"`
	Rate  uint64 `json:"rate,omitempty"`  // bytes a second that a new replica gets
	Moved uint64 `json:"moved,omitempty"` // size of the records in the object store
	Time  uint64 `json:"time,omitempty"`  // of the last record, Unix ms

	Gapless bool `json:"gapless,omitempty"` // see Partition.Gapless

	Earlier *uint64 `json:"earlier,omitempty"` // Traffic.EarlierHigh; only in NodeStatus
	// Learners are the nodes that do not vote yet, as the leader knows them. Only in the NodeStatus of a leader.
	Learners []uint64 `json:"learners,omitempty"`
	// Doubt says that the replica may have lost entries. Unheard must answer before it can help to elect a leader; see
	// raft.Group.Doubt. Only in NodeStatus.
	Doubt     bool            `json:"doubt,omitempty"`
	Unheard   []raft.ServerID `json:"unheard,omitempty"`
	Undecided bool            `json:"undecided,omitempty"` // see raft.Group.Undecided
}

// ConfirmTime bounds the wait for a leader's confirmation. An election takes less.
const ConfirmTime = 4 * time.Second

// replicaStates describes replicas of this node.
func replicaStates(ctx context.Context, parts []*Partition, r replicasRequest) []State {
	ctx, cancel := context.WithTimeout(ctx, ConfirmTime)
	defer cancel()
	states := make([]State, len(parts))
	var all errgroup.Group
	if !r.Deleted { // otherwise the first replicas that lag would use up the time of the others
		all.SetLimit(confirmParallel)
	}
	for i, p := range parts {
		all.Go(func() error {
			confirmed := !r.Confirm
			if !confirmed && r.Deleted {
				confirmed = p.expectDeletions(ctx)
			}
			if !confirmed {
				confirmed = p.confirmed(ctx)
			}
			states[i] = p.State()
			if !confirmed {
				states[i].Leader = ""
			}
			return nil
		})
	}
	_ = all.Wait()
	return states
}

// confirmed reports whether this replica has applied all that was acked before the call.
func (p *Partition) confirmed(ctx context.Context) bool {
	return !p.behind() && p.Raft.Group().Confirm(ctx) == nil
}

// State returns the current state of this replica.
func (p *Partition) State() State {
	leader, term := p.Raft.Leader()
	b := p.Raft.Log().Bounds()
	return State{
		Group:   p.Group,
		Leader:  leader,
		Term:    uint64(term),
		Start:   uint64(p.Raft.LogStart()),
		High:    uint64(p.Raft.HighWatermark()),
		End:     uint64(b.End),
		Bytes:   uint64(b.Bytes),
		Rate:    p.copyRate.Load(),
		Moved:   uint64(p.Tier.State().Bytes()),
		Gapless: p.Gapless(),
		Time:    uint64(max(p.Raft.LastTime(), 0)), // after High, so that it covers all records below that
	}
}

// confirmParallel is how many partitions are confirmed at a time for one request.
const confirmParallel = 64

// Confirm waits until replicas of this node have applied all that was acknowledged before the call.
func (rs *Replicas) Confirm(ctx context.Context, parts []*Partition) error {
	if slices.ContainsFunc(parts, (*Partition).behind) {
		return errBehind
	}
	ctx, cancel := context.WithTimeout(ctx, ConfirmTime)
	defer cancel()
	var all errgroup.Group
	all.SetLimit(confirmParallel)
	for _, p := range parts {
		all.Go(func() error { return p.Raft.Group().Confirm(ctx) })
	}
	err := all.Wait()
	timedOut := err != nil && ctx.Err() != nil
	if timedOut || errors.Is(err, raft.ErrNotLeader) {
		return &wire.Error{
			Code:       wire.CodeNotLeader,
			Bits:       wire.ErrorRetriable,
			RetryAfter: 100 * time.Millisecond,
			Detail:     wire.DetailNoLeader,
			Message:    "no leader confirms what is committed: is a majority of the replicas running? " + err.Error(),
		}
	}
	return err
}

// Confirm waits until this replica has applied all that was acknowledged before the call.
func (p *Partition) Confirm(ctx context.Context) error {
	return p.replicas.Confirm(ctx, []*Partition{p})
}

// AwaitFollowers waits until the other replicas of partitions that this node leads have applied what is committed. It
// gives up on those that do not answer within peer.StatusTime.
func (rs *Replicas) AwaitFollowers(ctx context.Context, parts []*Partition) {
	request := replicasRequest{Confirm: true, Deleted: true}
	var servers []raft.ServerID
	for _, p := range parts {
		request.Groups = append(request.Groups, p.Group)
		servers = append(servers, rs.otherMembers(p)...)
	}
	slices.Sort(servers)
	ctx, cancel := context.WithTimeout(ctx, peer.StatusTime)
	defer cancel()
	for r := range peer.AskAll[[]State](ctx, rs.peers, slices.Compact(servers), peer.AskReplicas, request) {
		if r.Err != nil {
			rs.Log.Debug("a replica learns of a change later", zap.Uint64("node", r.Node), zap.Error(r.Err))
		}
	}
}

// answerReplicas answers AskReplicas. It leaves out the groups that this node does not have.
func (rs *Replicas) answerReplicas(ctx context.Context, r replicasRequest) ([]State, error) {
	var parts []*Partition
	for _, group := range r.Groups {
		if p := rs.Partitions.Group(group); p != nil {
			parts = append(parts, p)
		}
	}
	return replicaStates(ctx, parts, r), nil
}

// AwaitLeaders waits up to 3 s until the new partitions of a stream, from number first on, have leaders. Otherwise the
// client would have to repeat its first requests. It returns the states of those partitions, by Raft group.
func (rs *Replicas) AwaitLeaders(ctx context.Context, st *catalog.Stream, first int) map[uint64]State {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	const confirm = true
	states := rs.statesFrom(ctx, []*catalog.Stream{st}, first, confirm)
	for _, s := range states {
		if s.Leader == "" {
			rs.Log.Info("a new partition still has no leader",
				zap.String("stream", st.Name), zap.Uint64("group", s.Group))
			break
		}
	}
	return states
}
