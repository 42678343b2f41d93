package placement

import (
	"context"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/internal/catalog"
)

const (
	// replanInterval is how often the node plans while something is unfinished, because nodes that were down may be
	// back.
	replanInterval = time.Second
	// preferredLeaderTimeout is how long a rebalance waits for the preferred leaders after the last move. Some may not
	// lead for long, such as a node whose disk is full.
	preferredLeaderTimeout = 10 * time.Second
)

// KeepPlan runs until the node stops. While this node leads the catalog, it decides which replicas move next: those of
// nodes that are being removed, those of streams whose replica count has changed, and those that spread the load. It
// also runs the autopilot. When nothing is left to do, it sleeps until the catalog changes or Observe is called.
func (pl *Placer) KeepPlan() {
	var balancedSince time.Time // since when a rebalance only waits for leaders
	for {
		select {
		case <-pl.Catalog.Group().Leading():
		case <-pl.Ctx.Done():
			return
		}
		err := pl.plan(&balancedSince)
		if err != nil && pl.Ctx.Err() == nil {
			pl.Log.Info("replicas could not be told to move; the node will try again", zap.Error(err))
		}
		var again <-chan time.Time
		if err != nil || !pl.Catalog.State().Settled() {
			again = time.After(replanInterval)
		}
		select {
		case <-pl.planChanged:
		case <-again:
		case <-pl.Ctx.Done():
			return
		}
	}
}

// plan starts the next moves, and ends a rebalance that is complete. balancedSince is the time since which the replicas
// of a running rebalance are spread evenly, or zero. plan updates it.
func (pl *Placer) plan(balancedSince *time.Time) error {
	ctx, cancel := context.WithTimeout(pl.Ctx, env.RequestTimeout)
	defer cancel()
	if err := pl.runAutopilot(ctx); err != nil || !pl.Clustered { // a lone node has no replicas to move
		return err
	}
	state := pl.Catalog.State()
	moves, forget, balanced := state.PlanWith(pl.observed.Load().Observations, time.Now(), catalog.MovesAtOnce,
		pl.NodesDown()...)
	if len(moves) > 0 {
		if err := pl.Catalog.MoveReplicas(ctx, moves); err != nil {
			return err
		}
	}
	for _, id := range forget {
		if err := pl.Catalog.ForgetNode(ctx, id); err != nil {
			return err
		}
		pl.Log.Info("a node has left the cluster", zap.Uint64("node", id))
	}
	if !balanced || !state.Rebalance {
		*balancedSince = time.Time{}
		return nil
	}
	if balancedSince.IsZero() {
		*balancedSince = time.Now()
	}
	if time.Since(*balancedSince) < preferredLeaderTimeout && !RebalanceDone(state, pl.Statuses(ctx, state)) {
		// The replicas are spread, but the preferred nodes claim their leaderships only while the rebalance is on.
		return nil // KeepPlan looks again
	}
	*balancedSince = time.Time{}
	const on = false
	return pl.Catalog.Rebalance(ctx, on)
}

// NodesDown returns the nodes to which this one has no link. They get no new replicas.
func (pl *Placer) NodesDown() (down []uint64) {
	up := pl.peers.ConnectedServers()
	for id, m := range pl.Catalog.State().Nodes {
		if !slices.Contains(up, m.Server()) {
			down = append(down, id)
		}
	}
	return down
}

// RebalanceDone reports whether all replicas vote, and the preferred leaders lead. Nodes that do not answer or may not
// lead do not count.
func RebalanceDone(state *catalog.State, statuses map[uint64]NodeStatus) bool {
	if len(state.Nodes) < 2 {
		return true
	}
	replicas := ReplicasOf(statuses)
	for _, st := range state.Living() {
		for i := range st.Partitions {
			p := &st.Partitions[i]
			byNode := replicas[p.Group]
			for _, id := range p.Nodes {
				if _, answers := statuses[id]; answers && !byNode[id].Votes {
					return false
				}
			}
			preferred := state.Nodes[p.Nodes[0]]
			if preferred == nil || !state.MayLead(preferred.ID) || preferred.Probation.Active() {
				continue
			}
			if _, answers := statuses[preferred.ID]; answers && byNode.Leader() != preferred.Server() {
				return false
			}
		}
	}
	return true
}
