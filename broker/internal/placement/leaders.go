package placement

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/diagnose/health"
	"github.com/tidewire/tidewire/raft"
)

// transferRequest asks a node to hand over the leadership of a group.
type transferRequest struct {
	Group uint64        `json:"group"`
	To    raft.ServerID `json:"to,omitempty"` // empty: the most up-to-date voter
}

// TransferGroup hands over the leadership of a group. This node does not ask for it back on its own. If to is empty, it
// chooses the new leader.
func (pl *Placer) TransferGroup(ctx context.Context, g *raft.Group, to raft.ServerID) error {
	ctx, cancel := context.WithTimeout(ctx, replica.TransferTime)
	defer cancel()
	p := pl.replicas.Partitions.Group(g.ID())
	if p != nil {
		p.Lead.HandingOver.Store(true)
	}
	if to == "" && len(pl.peers.Monitor.Unfit()) > 0 { // Raft might choose an unhealthy node
		to, _ = pl.bestSuccessor(pl.Catalog.State(), g, 0)
	}
	err := g.Transfer(ctx, to)
	if err != nil && p != nil {
		p.Lead.HandingOver.Store(false)
	}
	return err
}

// HandOver gives this node's leaderships to other nodes, so that these take publishes at once. A node does that when it
// stops, and when its disk is almost full or hangs.
func (pl *Placer) HandOver(ctx context.Context) {
	if !pl.Clustered || pl.Catalog == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, replica.TransferTime)
	defer cancel()
	var all sync.WaitGroup
	slots := make(chan struct{}, replica.StopParallel)
	for _, g := range pl.replicas.Groups() {
		if _, voters := g.Quorum(); voters < 2 || !g.IsLeader() {
			continue
		}
		slots <- struct{}{}
		all.Go(func() {
			defer func() { <-slots }()
			if err := pl.TransferGroup(ctx, g, ""); err != nil && ctx.Err() == nil {
				pl.Log.Info("a leadership was not handed over; the others elect a leader when this node is gone",
					zap.Uint64("group", g.ID()), zap.Error(err))
			}
		})
	}
	all.Wait()
}

// HandOverWhileStalled runs until the node stops. A node whose disk hangs refuses clients, so it must not lead. Its
// idle groups would not elect another leader, because none of their own writes hangs. The other nodes depose it sooner,
// unless probation is off.
func (pl *Placer) HandOverWhileStalled() {
	for range pl.Every(time.Second) {
		if pl.Stalled.Load() && health.DiskHangs(pl.replicas.WriteAge(), pl.disk.SyncTimes.Median(time.Now())) {
			pl.HandOver(pl.Ctx)
			pl.Pause(replica.TransferTime) // each failure is logged
		}
	}
}

const (
	// claimAfter is how long a node waits after it has lost a leadership, or asked for it in vain, before it asks
	// again.
	claimAfter = time.Second
	// claimParallel is how many leaderships a node asks for, or gives up, at a time.
	claimParallel = 8
)

// reconcileLeader makes this node claim or give up the leadership of a partition, as the catalog wants. It does not
// block. It returns whether it has to be called again soon.
//
// The preferred node does not claim all the time, because that would undo an operator's transfer. It claims only while
// p.Lead.Wanted is set: after a start, a change of the preferred node or a lost leadership, and during a rebalance.
func (pl *Placer) reconcileLeader(state *catalog.State, p *replica.Partition, at *catalog.Partition) (again bool) {
	l := &p.Lead
	now := time.Now()
	if !pl.fitToLead(state, pl.Identity.Node) {
		// Reset the state as after a start, for when the node may lead again.
		l.Preferred = 0
		l.Wanted = false
		l.Lost.Store(false)
		return p.Raft.IsLeader() && pl.yieldLeadership(state, p.Raft.Group(), at.Wanted()[0], l)
	}
	if at.Target != nil { // wait until the replicas have moved
		return false
	}
	isPreferred := at.Nodes[0] == pl.Identity.Node
	rebalanceBegins := state.Rebalance && !l.Wanted
	if l.Preferred != at.Nodes[0] || rebalanceBegins {
		l.Preferred = at.Nodes[0]
		l.Wanted = true
		l.Next = now
	}
	if l.Lost.Swap(false) {
		// The node has lost the leadership without handing it over. It waits a moment before it asks for it again.
		l.Wanted = true
		l.Next = now.Add(claimAfter)
	}
	l.Wanted = l.Wanted && isPreferred && !p.Raft.IsLeader()
	if !l.Wanted {
		return false
	}
	if pl.Draining.Load() {
		return false // this node has just handed over what it led
	}
	if pl.bridgeFor(p.Raft.Group()) != "" { // this node does not reach all members; see bridge.go
		return true
	}
	if now.Before(l.Next) || pl.disk.Space.Full.Load() || pl.Stalled.Load() {
		// It is too early to ask again, or the disk could not take publishes. The claim stays wanted for later.
		return true
	}
	corrupt := len(p.Damage.RangesFrom(p.Raft.LocalStart())) > 0
	if corrupt || !l.Changes.CompareAndSwap(false, true) {
		// A replica with corrupt records could not serve them as leader. Changes allows one transfer at a time.
		return true
	}
	l.Next = now.Add(claimAfter)
	started := pl.Requests.Go(func() {
		defer l.Changes.Store(false)
		pl.claimLeadership(p)
	})
	if !started {
		l.Changes.Store(false)
	}
	return true
}

// claimLeadership asks the leader of a partition to hand the leadership over to this node, if this replica has caught
// up.
func (pl *Placer) claimLeadership(p *replica.Partition) {
	pl.leaderSlots <- struct{}{}
	defer func() { <-pl.leaderSlots }()
	ctx, cancel := context.WithTimeout(pl.Ctx, replica.TransferTime)
	defer cancel()
	err := p.Raft.Group().Confirm(ctx) // succeeds if there is a leader and this replica has caught up
	if leader, _ := p.Raft.Leader(); err == nil && leader != "" && leader != pl.Self {
		err = pl.peers.Ask(ctx, leader, peer.AskTransfer, transferRequest{Group: p.Group, To: pl.Self}, nil)
	}
	if err != nil {
		pl.Log.Debug("a leadership was not given back", zap.Uint64("group", p.Group), zap.Error(err))
	}
}

// yieldLeadership hands the leadership of a group to a fitter node. If there is none, this node continues to lead. It
// does not block, and returns whether it has to be called again soon.
func (pl *Placer) yieldLeadership(
	state *catalog.State, g *raft.Group, preferred uint64, l *replica.Leadership,
) (again bool) {
	to, theirs := pl.bestSuccessor(state, g, preferred)
	switch mine := pl.peers.Monitor.Fitness(state, pl.Identity.Node); {
	case mine == health.Hanging:
		// The other replicas elect a leader by themselves, and a late transfer from this node would depose the winner.
		return false
	case to == "": // another voter may be able to take over later
		_, voters := g.Quorum()
		return voters > 1
	case theirs >= mine: // a higher value is less fit
		return false
	}
	if time.Now().Before(l.Next) || !l.Changes.CompareAndSwap(false, true) {
		return true
	}
	l.Next = time.Now().Add(claimAfter)
	started := pl.Requests.Go(func() {
		defer l.Changes.Store(false)
		pl.leaderSlots <- struct{}{}
		began := time.Now()
		err := pl.TransferGroup(pl.Ctx, g, to)
		<-pl.leaderSlots
		if err != nil && pl.Ctx.Err() == nil {
			pl.Log.Info("this node should lead nothing, and could not hand over a leadership yet",
				zap.Uint64("group", g.ID()), zap.Error(err))
			// Publishes have waited during the failed transfer. Let them run for as long before the next attempt.
			pl.Pause(time.Since(began))
		}
	})
	if !started {
		l.Changes.Store(false)
	}
	return true
}

// fitToLead reports whether nothing keeps a node from leading.
func (pl *Placer) fitToLead(state *catalog.State, node uint64) bool {
	return pl.peers.Monitor.Fitness(state, node) == health.Fit
}

// maxSuccessorLag is how many entries a voter may lack, and still take over without a long wait for publishers.
const maxSuccessorLag = 64

// bestSuccessor returns the other voter that would lead the group best, and its fitness. It returns "" if none can take
// over now. Among equally fit voters, it chooses the node preferred, and then the one with the longest log.
func (pl *Placer) bestSuccessor(state *catalog.State, g *raft.Group, preferred uint64) (raft.ServerID, health.Fitness) {
	up := pl.peers.LinkedServers()
	applied := g.Applied()
	members := g.Members()
	able := slices.DeleteFunc(slices.Clone(members), func(m raft.Member) bool {
		node := pl.NodeOf(m.Server)
		connected := state.Nodes[node] != nil && slices.Contains(up, m.Server)
		return !m.Voter || !connected || !pl.peers.HasRoom(node) || m.Matched+maxSuccessorLag < applied
	})
	if len(able) == 0 {
		return "", 0
	}
	fitness := func(m raft.Member) health.Fitness { return pl.fitnessIn(state, m.Server, members) }
	rank := func(m raft.Member) int {
		if pl.NodeOf(m.Server) == preferred {
			return 0
		}
		return 1
	}
	best := slices.MinFunc(able, func(a, b raft.Member) int {
		return cmp.Or(cmp.Compare(fitness(a), fitness(b)), rank(a)-rank(b), cmp.Compare(b.Matched, a.Matched))
	})
	return best.Server, fitness(best)
}

// reconcileCatalogLeader hands the leadership of the catalog to another node if this one is not fit to lead.
func (pl *Placer) reconcileCatalogLeader(state *catalog.State) {
	if g := pl.Catalog.Group(); !pl.fitToLead(state, pl.Identity.Node) && g.IsLeader() {
		pl.yieldLeadership(state, g, 0, &pl.catalogLead)
	}
}
