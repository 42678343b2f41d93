package broker

import (
	"context"
	"errors"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/raft"
)

const (
	// membersTick is how often the replicas of this node are compared with the catalog, even if the catalog has not changed.
	membersTick = 10 * time.Second
	// membersParallel is how many of the partitions that this node leads get new replicas at a time. Each may have to send the whole log.
	membersParallel = 4
	// catchUpPause is how long the node waits before it looks again at partitions that have something to do.
	catchUpPause = 100 * time.Millisecond
)

// keepMembers runs until the node stops. The catalog says where replicas shall be and who shall lead, and keepMembers has this node do its
// part: it opens new replicas and removes old ones, brings the Raft groups that it leads to the members they shall have, and takes or gives
// up leaderships. Nothing of this is remembered, so after a crash, or at another leader, it goes on where it was.
func (n *Node) keepMembers() {
	tick := time.NewTicker(membersTick)
	defer tick.Stop()
	for {
		state := n.catalog.State()
		n.openArriving(state)
		n.removeLeaving(state)
		n.keepCatalogLed(state)
		var pending []*partition // have something to do soon
		for _, p := range n.partitions.all() {
			if n.follow(state, p) {
				pending = append(pending, p)
			}
		}
		for all := false; !all; {
			var soon <-chan time.Time
			if len(pending) > 0 {
				soon = time.After(catchUpPause)
			}
			select {
			case <-soon:
				state := n.catalog.State()
				pending = slices.DeleteFunc(pending, func(p *partition) bool { return !n.follow(state, p) })
			case <-tick.C:
				all = true
			case <-n.membersChanged:
				all = true
			case <-n.ctx.Done():
				return
			}
		}
	}
}

// wakeMembers has keepMembers look at all partitions. It does not block.
func (n *Node) wakeMembers() {
	signal(n.membersChanged)
}

// follow has one partition follow the catalog. It does not block. It returns whether it has to be called again soon.
func (n *Node) follow(state *cluster.State, p *partition) (again bool) {
	at := p.placeIn(state)
	if at == nil || p.gone.Load() {
		return false
	}
	again = n.arrive(p, at)
	if p.raft.IsLeader() && !asWanted(state, p, at) {
		n.changeMembers(p)
		again = true
	}
	return n.followLead(state, p, at) || again
}

// placeIn returns where the catalog places the partition, or nil if the stream is deleted.
func (p *partition) placeIn(state *cluster.State) *cluster.Partition {
	st := state.Streams[p.stream().ID]
	if st == nil || st.Deleted != 0 || int(p.number) >= len(st.Partitions) {
		return nil
	}
	return &st.Partitions[p.number]
}

// asWanted reports whether the partition's group has the members that the catalog wants, and the catalog knows that.
func asWanted(state *cluster.State, p *partition, at *cluster.Partition) bool {
	wanted := serversOf(state, at)
	return wanted == nil || at.Target == nil && settled(p.raft.Group().Members(), wanted)
}

// serversOf returns the servers that should vote in the partition's group: the present incarnation of each of its nodes. It returns nil while
// the catalog does not know all of them.
func serversOf(state *cluster.State, at *cluster.Partition) (servers []raft.ServerID) {
	for _, id := range at.Wanted() {
		m := state.Nodes[id]
		if m == nil || m.Run == "" { // the node has joined and has yet to start
			return nil
		}
		servers = append(servers, m.Server())
	}
	return servers
}

// settled reports whether exactly the wanted servers are members, and vote.
func settled(now []raft.Member, wanted []raft.ServerID) bool {
	return len(now) == len(wanted) && !slices.ContainsFunc(now, func(m raft.Member) bool { return !m.Voter || !slices.Contains(wanted, m.Server) })
}

// changeMembers begins to change the members of a partition's group, unless that is under way, or enough others are.
func (n *Node) changeMembers(p *partition) {
	if !p.changing.CompareAndSwap(false, true) {
		return
	}
	taken := false
	select {
	case n.changes <- struct{}{}:
		taken = n.requests.Go(func() {
			defer func() { <-n.changes; p.changing.Store(false) }()
			n.change(p)
		})
		if !taken {
			<-n.changes
		}
	default:
	}
	if !taken {
		p.changing.Store(false)
	}
}

// change changes the members of a partition's group, one after the other, as long as this node leads it and they get closer to what they
// shall be. Otherwise it returns, so that another partition has its turn.
func (n *Node) change(p *partition) {
	log := n.log.With(zap.String("stream", p.stream().Name), zap.Uint32("partition", p.number))
	for n.ctx.Err() == nil && !p.gone.Load() {
		done, err := n.changeOnce(p)
		switch {
		case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrClosed), errors.Is(err, cluster.ErrChanged), errors.Is(err, cluster.ErrUnknownStream):
			return // the next leader goes on, or there is another target by now
		case err != nil && n.ctx.Err() == nil:
			log.Warn("the replicas of a partition could not be changed; the node will try again", zap.Error(err))
			n.pause(time.Second)
			return
		case done:
			return
		}
		n.pause(catchUpPause)
	}
}

// pause waits. It returns false if the node stops before that.
func (n *Node) pause(wait time.Duration) bool {
	t := time.NewTimer(wait)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-n.ctx.Done():
		return false
	}
}

// every yields each time the interval has passed, until the node stops.
func (n *Node) every(interval time.Duration) func(yield func() bool) {
	return func(yield func() bool) {
		tick := time.NewTicker(interval)
		defer tick.Stop()
		for {
			select {
			case <-tick.C:
			case <-n.ctx.Done():
				return
			}
			if !yield() {
				return
			}
		}
	}
}

// changeOnce makes at most one change of members. It returns true if there is nothing to do at present.
//
// A node removes its data when the catalog says that it has left the group. From then on the group must not take it in again with what it had
// before. So this leader first makes sure that it knows the catalog as it is now: only the leader can have reported that a node has left.
func (n *Node) changeOnce(p *partition) (done bool, err error) {
	ctx, cancel := context.WithTimeout(n.ctx, requestTimeout)
	defer cancel()
	if err := n.catalog.Confirm(ctx); err != nil {
		return false, err
	}
	state := n.catalog.State()
	at := p.placeIn(state)
	if at == nil || asWanted(state, p, at) {
		return true, nil
	}
	group, wanted := p.raft.Group(), serversOf(state, at)
	settled, err := group.Reconcile(ctx, wanted, nil)
	if err != nil || !settled {
		return err == nil && n.waitsForNode(group, wanted), err
	}
	if at.Target == nil {
		n.log.Info("a new replica has caught up and votes", zap.String("stream", p.stream().Name), zap.Uint32("partition", p.number))
		return true, nil
	}
	if err := group.Barrier(ctx); err != nil { // the last change may have been made by a leader before this one, or after a timeout
		return false, err
	}
	if err := n.catalog.Moved(ctx, at.Group, at.Target); err != nil {
		return false, err
	}
	n.log.Info("the replicas of a partition have moved", zap.String("stream", p.stream().Name), zap.Uint32("partition", p.number), zap.Uint64s("nodes", at.Target))
	return true, nil
}

// waitsForNode reports whether a server that shall vote in the group is not connected, so that it cannot catch up.
func (n *Node) waitsForNode(g *raft.Group, wanted []raft.ServerID) bool {
	up, members := n.peers.connectedServers(), g.Members()
	return slices.ContainsFunc(wanted, func(id raft.ServerID) bool {
		votes := slices.ContainsFunc(members, func(m raft.Member) bool { return m.Server == id && m.Voter })
		return !votes && !slices.Contains(up, id)
	})
}
