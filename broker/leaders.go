package broker

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/raft"
)

// transferRequest asks a node to hand over the leadership of a group.
type transferRequest struct {
	Group uint64        `json:"group"`
	To    raft.ServerID `json:"to,omitempty"` // empty: the most up-to-date voter
}

// transferTime bounds the transfer of one leadership.
const transferTime = 5 * time.Second

// answerForPlacement has the node answer askTransfer: it hands over the leadership of a group that it leads.
func (n *Node) answerForPlacement() {
	n.behind.Store(-1)
	n.membersChanged, n.planChanged = make(chan struct{}, 1), make(chan struct{}, 1)
	n.changes, n.leading = make(chan struct{}, membersParallel), make(chan struct{}, claimParallel)

	handle(n.peers, askTransfer, func(ctx context.Context, r transferRequest) (nothing, error) {
		g := n.group(r.Group)
		if g == nil || !g.IsLeader() {
			return nothing{}, &raft.NotLeaderError{Group: r.Group}
		}
		return nothing{}, n.transfer(ctx, g, r.To)
	})
}

// transfer hands over the leadership of a group. This node does not want it back by itself.
func (n *Node) transfer(ctx context.Context, g *raft.Group, to raft.ServerID) error {
	ctx, cancel := context.WithTimeout(ctx, transferTime)
	defer cancel()
	p := n.partitions.group(g.ID())
	if p != nil {
		p.lead.given.Store(true)
	}
	err := g.Transfer(ctx, to)
	if err != nil && p != nil {
		p.lead.given.Store(false)
	}
	return err
}

// handOver gives this node's leaderships to other nodes, so that these take publishes at once. A node does that when it stops, and when its
// disk is almost full.
func (n *Node) handOver(ctx context.Context) {
	if !n.clustered || n.catalog == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, transferTime)
	defer cancel()
	var all sync.WaitGroup
	slots := make(chan struct{}, stopParallel)
	for _, g := range n.groups() {
		if _, voters := g.Quorum(); voters < 2 || !g.IsLeader() {
			continue
		}
		slots <- struct{}{}
		all.Go(func() {
			defer func() { <-slots }()
			if err := n.transfer(ctx, g, ""); err != nil && ctx.Err() == nil {
				n.log.Info("a leadership was not handed over; the others elect a leader when this node is gone", zap.Uint64("group", g.ID()), zap.Error(err))
			}
		})
	}
	all.Wait()
}

// leadership is what this node knows about who leads a partition, and who should.
//
// The catalog prefers one node for each partition. That node asks for the leadership once after its start, after it was drained, and after the
// catalog began to prefer it. It also asks if it has lost the leadership without handing it over, for example because it was cut off. If an
// operator has transferred the leadership, that stays.
type leadership struct {
	given   atomic.Bool // this node hands the leadership over
	lost    atomic.Bool // the leadership was lost, and not handed over
	changes atomic.Bool // a goroutine asks for the leadership, or hands it over

	// Only keepMembers uses these.
	preferred uint64        // the node that the catalog preferred at the last look; 0: there was no look
	wanted    bool          // this node asks for the leadership
	next      time.Time     // when it may ask
	wait      time.Duration // after the last loss: twice as long each time, so that a node that is often cut off does not ask all the time
}

const (
	// claimAfter is how long a node waits after it has lost a leadership, or asked for it in vain, before it asks again.
	claimAfter = time.Second
	// claimLimit is the longest wait.
	claimLimit = 10 * time.Minute
	// claimParallel is how many leaderships a node asks for, or gives up, at a time.
	claimParallel = 8
)

// leadershipChanged is called when this node begins to lead a partition, and when it stops. It must not block.
func (n *Node) leadershipChanged(p *partition, leading bool) {
	n.metrics.Leadership(leading)
	if !leading && !p.lead.given.Swap(false) {
		p.lead.lost.Store(true)
	}
	n.hooks.onLead()
	n.hooks.onChange()
}

// followLead has this node lead the partition, or stop leading it, as the catalog wants. It does not block. It returns whether it has to be
// called again soon.
func (n *Node) followLead(state *cluster.State, p *partition, at *cluster.Partition) (again bool) {
	l, now := &p.lead, time.Now()
	if n.drained(state) {
		l.preferred, l.wanted = 0, false // as after a start, once the node is not drained any more
		l.lost.Store(false)
		return p.raft.IsLeader() && n.giveUp(state, p.raft.Group(), at.Wanted()[0], l)
	}
	if at.Target != nil {
		return false
	}
	mine := at.Nodes[0] == n.identity.Node
	if l.preferred != at.Nodes[0] {
		l.preferred, l.wanted, l.next, l.wait = at.Nodes[0], true, now, 0
	}
	if l.lost.Swap(false) {
		l.wait = min(max(2*l.wait, claimAfter), claimLimit)
		l.wanted, l.next = true, now.Add(l.wait)
	}
	if l.wanted = l.wanted && mine && !p.raft.IsLeader(); !l.wanted {
		return false
	}
	if n.draining.Load() {
		return false // this node has just handed over what it led
	}
	if n.bridge(p.raft.Group()) != "" {
		return true
	}
	if now.Before(l.next) || n.space.full.Load() || len(p.damage.kept(p.raft.LocalStart())) > 0 || !l.changes.CompareAndSwap(false, true) {
		return true
	}
	l.next = now.Add(max(l.wait, claimAfter))
	if !n.requests.Go(func() { defer l.changes.Store(false); n.claimLeadership(p) }) {
		l.changes.Store(false)
	}
	return true
}

// drained reports whether an operator has drained this node, so that it must lead nothing.
func (n *Node) drained(state *cluster.State) bool {
	me := state.Nodes[n.identity.Node]
	return me != nil && me.Drained
}

// claimLeadership asks the leader of a partition to hand the leadership over to this node, if this replica has caught up.
func (n *Node) claimLeadership(p *partition) {
	n.leading <- struct{}{}
	defer func() { <-n.leading }()
	ctx, cancel := context.WithTimeout(n.ctx, transferTime)
	defer cancel()
	err := p.raft.Group().Confirm(ctx) // succeeds if there is a leader and this replica has caught up
	if leader, _ := p.raft.Leader(); err == nil && leader != "" && leader != n.server {
		err = n.peers.ask(ctx, leader, askTransfer, transferRequest{Group: p.group, To: n.server}, nil)
	}
	if err != nil {
		n.log.Debug("a leadership was not given back", zap.Uint64("group", p.group), zap.Error(err))
	}
}

// giveUp hands the leadership of a group to a node that is not drained. It does not block. It returns false if there is no such node; then
// this one goes on, because somebody has to lead.
func (n *Node) giveUp(state *cluster.State, g *raft.Group, preferred uint64, l *leadership) (again bool) {
	to := n.heir(state, g, preferred)
	if to == "" {
		return false
	}
	if time.Now().Before(l.next) || !l.changes.CompareAndSwap(false, true) {
		return true
	}
	l.next = time.Now().Add(claimAfter)
	taken := n.requests.Go(func() {
		defer l.changes.Store(false)
		n.leading <- struct{}{}
		defer func() { <-n.leading }()
		if err := n.transfer(n.ctx, g, to); err != nil && n.ctx.Err() == nil {
			n.log.Info("this node is drained, and could not hand over a leadership yet", zap.Uint64("group", g.ID()), zap.Error(err))
		}
	})
	if !taken {
		l.changes.Store(false)
	}
	return true
}

// heir returns the voter that should lead the group instead of this node, or "" if every other one is drained or not connected.
func (n *Node) heir(state *cluster.State, g *raft.Group, preferred uint64) raft.ServerID {
	up := n.peers.connectedServers()
	able := slices.DeleteFunc(g.Members(), func(m raft.Member) bool {
		node := state.Nodes[n.nodeOf(m.Server)]
		return !m.Voter || m.Server == n.server || node == nil || node.Drained || !slices.Contains(up, m.Server)
	})
	if len(able) == 0 {
		return ""
	}
	return slices.MaxFunc(able, func(a, b raft.Member) int {
		if is := n.nodeOf(a.Server) == preferred; is != (n.nodeOf(b.Server) == preferred) {
			if is {
				return 1
			}
			return -1
		}
		return cmp.Compare(a.Matched, b.Matched)
	}).Server
}

// keepCatalogLed has another node lead the catalog if this one is drained.
func (n *Node) keepCatalogLed(state *cluster.State) {
	if g := n.catalog.Group(); n.drained(state) && g.IsLeader() {
		n.giveUp(state, g, 0, &n.catalogLead)
	}
}
