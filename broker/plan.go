package broker

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/internal/explain"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

const (
	// movesAtOnce is how many partitions of the cluster move at the same time.
	movesAtOnce = 8
	// planAgain is how often the node plans while something is unfinished: nodes that were down may be back.
	planAgain = time.Second
	// leadersPatience is how long a rebalance waits for the preferred leaders after the last move. Some may not lead for long, such as a node
	// whose disk is full.
	leadersPatience = 10 * time.Second
)

// keepPlan runs until the node stops. While this node leads the catalog, it decides which replicas move next: those of nodes that are being
// removed, those of streams that shall have more or fewer, and those that spread the load. When nothing is left to do, it sleeps until the catalog changes.
func (n *Node) keepPlan() {
	var even time.Time // since when a rebalance only waits for leaders
	for {
		select {
		case <-n.catalog.Group().Leading():
		case <-n.ctx.Done():
			return
		}
		err := n.plan(&even)
		if err != nil && n.ctx.Err() == nil {
			n.log.Info("replicas could not be told to move; the node will try again", zap.Error(err))
		}
		var again <-chan time.Time
		if err != nil || !n.catalog.State().Settled() {
			again = time.After(planAgain)
		}
		select {
		case <-n.planChanged:
		case <-again:
		case <-n.ctx.Done():
			return
		}
	}
}

// plan makes the next moves. even is when the replicas were spread evenly, while a rebalance goes on; zero: they are not.
func (n *Node) plan(even *time.Time) error {
	ctx, cancel := context.WithTimeout(n.ctx, requestTimeout)
	defer cancel()
	state := n.catalog.State()
	moves, forget, balanced := state.Plan(movesAtOnce, n.nodesDown()...)
	if len(moves) > 0 {
		if err := n.catalog.MoveReplicas(ctx, moves); err != nil {
			return err
		}
	}
	for _, id := range forget {
		if err := n.catalog.ForgetNode(ctx, id); err != nil {
			return err
		}
		n.log.Info("a node has left the cluster", zap.Uint64("node", id))
	}
	if !balanced || !state.Rebalance {
		*even = time.Time{}
		return nil
	}
	if even.IsZero() {
		*even = time.Now()
	}
	if time.Since(*even) < leadersPatience && !inPlace(state, n.statuses(ctx, state)) {
		return nil // keepPlan looks again
	}
	*even = time.Time{}
	return n.catalog.Rebalance(ctx, false)
}

// nodesDown returns the nodes to which this one has no link. They get no new replicas.
func (n *Node) nodesDown() (down []uint64) {
	up := n.peers.connectedServers()
	for id, m := range n.catalog.State().Nodes {
		if !slices.Contains(up, m.Server()) {
			down = append(down, id)
		}
	}
	return down
}

// inPlace reports whether all replicas vote, and the preferred leaders lead. Nodes that do not answer or are drained do not count.
func inPlace(state *cluster.State, statuses map[uint64]nodeStatus) bool {
	if len(state.Nodes) < 2 {
		return true
	}
	replicas := replicasOf(statuses)
	for _, st := range state.Living() {
		for i := range st.Partitions {
			p := &st.Partitions[i]
			on := replicas[p.Group]
			for _, id := range p.Nodes {
				if _, answers := statuses[id]; answers && !on[id].Votes {
					return false
				}
			}
			first := state.Nodes[p.Nodes[0]]
			if first == nil || first.Drained {
				continue
			}
			if _, answers := statuses[first.ID]; answers && on.leader() != first.Server() {
				return false
			}
		}
	}
	return true
}

// hasLeft reports whether a server is a node that was removed from the cluster.
func hasLeft(state *cluster.State, server raft.ServerID) bool {
	name, _, _ := strings.Cut(string(server), ".")
	id, err := strconv.ParseUint(name, 10, 64)
	return err == nil && state.Nodes[id] == nil && id <= state.LastNode
}

// isRemoved reports whether another node refuses this one for good, after its removal had begun. A node that has left the cluster may not get
// the last changes of the catalog.
func (n *Node) isRemoved(refusal error) bool {
	state := n.catalog.State()
	me := state.Nodes[n.identity.Node]
	return (me != nil && me.Removing || hasLeft(state, n.server)) && errors.Is(refusal, &wire.Error{Code: wire.CodeDenied}) && final(refusal)
}

// errRemoved ends a node that was removed from the cluster and still runs.
var errRemoved = &clusterError{explain.NodeRemoved, errors.New("this node has left the cluster: its replicas are on other nodes, and this data directory can never be used again")}
