package placement

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/raft"
)

// recoverEvery is how often the node looks for recoveries in which it has a part.
const recoverEvery = time.Second

// KeepRecovering calls RecoverAll until the node stops.
func (pl *Placer) KeepRecovering() {
	for range pl.Every(recoverEvery) {
		pl.RecoverAll(pl.Ctx)
	}
}

// RecoverAll does this node's part in the recoveries of partitions.
func (pl *Placer) RecoverAll(ctx context.Context) {
	for _, st := range pl.Catalog.State().Living() {
		if len(pl.replicas.ToRecover(st)) > 0 {
			pl.replicas.Recover(ctx, st.ID)
		}
	}
}

// PlanRecovery plans the recovery of a partition that has lost its majority. It chooses the replica to continue from,
// and has that one repaired from the others. It refuses a partition that can elect a leader.
func (pl *Placer) PlanRecovery(ctx context.Context, group uint64) (*api.RecoveryPlan, error) {
	if err := pl.Catalog.Confirm(ctx); err != nil {
		return nil, err
	}
	state := pl.Catalog.State()
	st, number := state.PartitionOf(group)
	if st == nil || st.Deleted != 0 {
		return nil, catalog.UnknownStream(fmt.Sprint("with group ", group), "was deleted meanwhile")
	}
	return pl.planRecovery(ctx, state, &st.Partitions[number], pl.Statuses(ctx, state))
}

func (pl *Placer) planRecovery(ctx context.Context, state *catalog.State, at *catalog.Partition,
	statuses map[uint64]NodeStatus) (*api.RecoveryPlan, error) {
	all, absent, err := pl.candidates(ctx, state, at, statuses)
	if err != nil {
		return nil, err
	}
	best, err := chooseSurvivor(at, all, absent)
	if err != nil {
		return nil, err
	}
	checked, err := pl.replicas.MayDiscard(ctx, at.Group, best, all)
	if err != nil {
		return nil, notRecoverable("node %d does not answer any more: %v", pl.NodeOf(best.Server), err)
	}
	plan := &api.RecoveryPlan{
		Partition: at,
		Absent:    absent,
		End:       best.End,
		Damaged:   best.Damaged,
		Checking:  !checked,
		Recovery:  catalog.Recovery{Node: pl.NodeOf(best.Server), Server: best.Server},
	}
	if best.Time > 0 {
		plan.Last = time.UnixMilli(best.Time)
	}
	if !best.Complete(at) {
		// The survivor may lack committed records, so the recovery is recorded as a loss.
		plan.Recovery.Cause = catalog.LostInRecovery
	}
	// Used is the highest offset that any answering replica has reached, not only the survivor.
	for _, c := range all {
		plan.Recovery.Used = max(plan.Recovery.Used, c.End)
	}
	return plan, nil
}

// notRecoverable returns the error that refuses a recovery.
func notRecoverable(format string, args ...any) error {
	return &api.RecoveryRefusedError{Reason: fmt.Sprintf(format, args...)}
}

// candidates asks the nodes of a partition about their replicas. absent has the nodes that no other node hears from.
func (pl *Placer) candidates(ctx context.Context, state *catalog.State, at *catalog.Partition,
	statuses map[uint64]NodeStatus) (all []replica.Candidate, absent []uint64, err error) {
	ctx, cancel := context.WithTimeout(ctx, peer.StatusTime)
	defer cancel()
	for _, id := range slices.Sorted(slices.Values(at.Nodes)) {
		if _, answers := statuses[id]; !answers {
			// A node that another node hears is running, and may be part of a working majority. Recovering without it
			// could give the partition two histories.
			for by, s := range statuses {
				if slices.Contains(s.Hears, id) {
					return nil, nil,
						notRecoverable(
							"node %d does not answer here, but node %d hears it: fix the network, or stop node %[1]d", id, by)
				}
			}
			absent = append(absent, id)
			continue
		}
		server := pl.Self
		c := replica.Candidate{}
		if n := state.Nodes[id]; n != nil { // a lone node is not in the catalog
			server = n.Server()
		}
		if err := pl.peers.Ask(ctx, server, peer.AskCandidate, at.Group, &c); err != nil || c.Closed {
			return nil, nil, notRecoverable("node %d is starting or recovering its replica: wait for it, or see its log", id)
		}
		all = append(all, c)
	}
	return all, absent, nil
}

// chooseSurvivor returns the replica whose log reaches furthest, or the reason why the partition must not be recovered.
func chooseSurvivor(at *catalog.Partition, all []replica.Candidate, absent []uint64) (*replica.Candidate, error) {
	if slices.ContainsFunc(all, func(c replica.Candidate) bool { return c.Led }) {
		return nil, notRecoverable("the partition has a leader, so it needs no recovery")
	}
	// If only new replicas answer, an absent node may be the only voter. Nothing would keep it from leading again.
	hasCompleteReplica := func(id uint64) bool {
		return !slices.Contains(absent, id) && !slices.Contains(at.Joining, id)
	}
	if !slices.ContainsFunc(at.Nodes, hasCompleteReplica) {
		return nil, notRecoverable(
			"no node with a complete replica answers (%s). Start one; if its disk is lost, start it with an empty directory and --replace",
			nodeList(absent))
	}
	voterRank := map[bool]int{true: 1, false: 0}
	// Term and then index is Raft's own order of logs (Raft paper, section 5.4.1). The rest only breaks ties.
	best := slices.MaxFunc(all, func(a, b replica.Candidate) int {
		return cmp.Or(
			cmp.Compare(a.Term, b.Term),
			cmp.Compare(a.Index, b.Index),
			cmp.Compare(b.Damaged, a.Damaged),                       // less corruption is better
			cmp.Compare(voterRank[a.Votes()], voterRank[b.Votes()]), // a voter is better than a learner
		)
	})
	if at.Recovery == nil && canElect(&best, all) {
		return nil, notRecoverable("enough replicas answer to elect a leader, so the partition needs no recovery")
	}
	return &best, nil
}

// canElect reports whether the replicas that answer can elect a leader: a majority of the voters that best knows must
// answer and be willing to vote. A replica that may have lost entries (Doubt) does not vote while another replica is
// missing or empty.
func canElect(best *replica.Candidate, all []replica.Candidate) bool {
	missing := func(server raft.ServerID) bool {
		return !slices.ContainsFunc(all, func(c replica.Candidate) bool { return c.Server == server })
	}
	abstains := func(c *replica.Candidate) bool {
		if c.Undecided {
			return true
		}
		if !c.Doubt {
			return false
		}
		isEmpty := func(other replica.Candidate) bool { return other.Index == 0 }
		return slices.ContainsFunc(slices.Concat(c.Unheard, best.Voters), missing) || slices.ContainsFunc(all, isEmpty)
	}
	if best.Doubt && len(best.Voters) == 0 { // its Raft instance is stopped while it fetches entries
		return !abstains(best)
	}
	able := 0
	for _, c := range all {
		if slices.Contains(best.Voters, c.Server) && !abstains(&c) {
			able++
		}
	}
	return able > len(best.Voters)/2
}

// Recover carries out a plan, and returns the partition after it.
func (pl *Placer) Recover(ctx context.Context, plan *api.RecoveryPlan) (*catalog.Partition, error) {
	if err := pl.Catalog.BeginRecovery(ctx, plan.Partition, plan.Recovery); err != nil {
		return nil, err
	}
	for {
		st, number := pl.Catalog.State().PartitionOf(plan.Partition.Group)
		if st != nil && st.Partitions[number].Generation != plan.Partition.Generation {
			return &st.Partitions[number], nil
		}
		if ctx.Err() != nil || !pl.Pause(catchUpPause) {
			return nil, fmt.Errorf("%w: the recovery has begun, and node %d ends it by itself", raft.ErrUnknownOutcome,
				plan.Recovery.Node)
		}
	}
}

// DismissLosses records that an operator has accepted losses of a partition; see catalog.Catalog.DismissLosses.
func (pl *Placer) DismissLosses(ctx context.Context, group uint64, losses []catalog.Loss) error {
	return pl.Catalog.DismissLosses(ctx, group, losses)
}
