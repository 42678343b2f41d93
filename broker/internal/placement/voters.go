package placement

import (
	"context"
	"errors"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/raft"
)

const (
	// membersTick is how often the replicas of this node are compared with the catalog, even if the catalog has not
	// changed.
	membersTick = 10 * time.Second
	// membersParallel is how many of the partitions that this node leads get new replicas at a time. Each may have to
	// send the whole log.
	membersParallel = 4
	// catchUpPause is how long the node waits before it returns to partitions with unfinished work.
	catchUpPause = 100 * time.Millisecond
	// After a check of all partitions, the node defers Wake by restStep for each partitionsPerRest partitions.
	// Each new stream calls Wake, so without that delay, creating streams would take quadratic time.
	restStep          = 10 * time.Millisecond
	partitionsPerRest = 200
)

// KeepMembers reconciles this node with the catalog, which says where replicas belong and which node should lead. It
// opens new replicas, removes old ones, changes the members of the Raft groups that this node leads, and claims or
// gives up leaderships. It stores no progress, so the work continues after a crash or at another leader. It returns
// when the node stops.
func (pl *Placer) KeepMembers() {
	tick := time.NewTicker(membersTick)
	defer tick.Stop()
	for pl.Ctx.Err() == nil {
		state := pl.Catalog.State()
		pl.openArriving(state)
		pl.removeLeaving(state)
		pl.reconcileCatalogLeader(state)
		var pending []*replica.Partition // they have unfinished work
		for _, p := range pl.replicas.Partitions.All() {
			if pl.reconcile(state, p) {
				pending = append(pending, p)
			}
		}
		// Between full checks, only the pending partitions are retried, so that a move does not cost a pass over all.
		retry := func() bool {
			state := pl.Catalog.State()
			pending = slices.DeleteFunc(pending, func(p *replica.Partition) bool { return !pl.reconcile(state, p) })
			return len(pending) > 0
		}
		if len(pending) == 0 {
			retry = nil
		}
		awaitCheck(pl.Ctx, tick.C, pl.membersChanged, pl.replicas.Partitions.Len(), retry)
	}
}

// awaitCheck returns when the next check of all partitions is due, or ctx has ended. Meanwhile it calls retry after each
// catchUpPause, until that returns false. retry may be nil.
func awaitCheck(ctx context.Context, tick <-chan time.Time, wake <-chan struct{}, partitions int, retry func() bool) {
	woken := wake
	var rested <-chan time.Time
	if steps := partitions / partitionsPerRest; steps > 0 {
		woken = nil
		rested = time.After(time.Duration(steps) * restStep)
	}
	for {
		var soon <-chan time.Time
		if retry != nil {
			soon = time.After(catchUpPause)
		}
		select {
		case <-soon:
			if !retry() {
				retry = nil
			}
		case <-rested:
			woken = wake
		case <-tick:
			return
		case <-woken:
			return
		case <-ctx.Done():
			return
		}
	}
}

// Wake makes KeepMembers check all partitions. It does not block.
func (pl *Placer) Wake() {
	env.Signal(pl.membersChanged)
}

// reconcile starts what is needed to bring one partition to the state that the catalog wants. It does not block. It
// returns whether it has to be called again soon.
func (pl *Placer) reconcile(state *catalog.State, p *replica.Partition) (again bool) {
	at := p.PlaceIn(state)
	if at == nil || p.Gone.Load() {
		return false
	}
	again = pl.replicas.Arrive(p, at)
	if p.Raft.IsLeader() && !hasWantedMembers(state, p, at) {
		pl.changeMembers(p)
		again = true
	}
	return pl.reconcileLeader(state, p, at) || again
}

// hasWantedMembers reports whether the partition's group has the members that the catalog wants, and the catalog lists
// no unfinished move.
func hasWantedMembers(state *catalog.State, p *replica.Partition, at *catalog.Partition) bool {
	wanted := ServersOf(state, at)
	if wanted == nil {
		return true
	}
	return at.Target == nil && HasVoters(p.Raft.Group().Members(), wanted)
}

// ServersOf returns the servers that should vote in the partition's group: the present incarnation of each of its
// nodes. It returns nil while the catalog does not know all of them.
func ServersOf(state *catalog.State, at *catalog.Partition) (servers []raft.ServerID) {
	for _, id := range at.Wanted() {
		m := state.Nodes[id]
		if m == nil || m.Run == "" { // the node has joined and has yet to start
			return nil
		}
		servers = append(servers, m.Server())
	}
	return servers
}

// HasVoters reports whether exactly the wanted servers are members, and vote.
func HasVoters(now []raft.Member, wanted []raft.ServerID) bool {
	return len(now) == len(wanted) && !slices.ContainsFunc(now, func(m raft.Member) bool {
		return !m.Voter || !slices.Contains(wanted, m.Server)
	})
}

// changeMembers starts a goroutine that changes the members of a partition's group. It does nothing if one runs for
// this partition, or if membersParallel run for others.
func (pl *Placer) changeMembers(p *replica.Partition) {
	if !p.Changing.CompareAndSwap(false, true) {
		return
	}
	started := false
	select {
	case pl.memberSlots <- struct{}{}:
		started = pl.Requests.Go(func() {
			defer func() {
				<-pl.memberSlots
				p.Changing.Store(false)
			}()
			pl.runMemberChanges(p)
		})
		if !started {
			<-pl.memberSlots
		}
	default: // all slots are taken; reconcile calls again soon
	}
	if !started {
		p.Changing.Store(false)
	}
}

// runMemberChanges changes the members of a partition's group one at a time, as long as this node leads it and makes
// progress. Otherwise it returns, so that another partition gets the slot.
func (pl *Placer) runMemberChanges(p *replica.Partition) {
	for pl.Ctx.Err() == nil && !p.Gone.Load() {
		done, err := pl.changeOnce(p)
		switch {
		case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrClosed), errors.Is(err, catalog.ErrChanged),
			errors.Is(err, catalog.ErrUnknownStream):
			return // the next leader continues, or the target has changed
		case err != nil && pl.Ctx.Err() == nil:
			p.TaskFailed("replica_move", err)
			pl.Pause(time.Second)
			return
		case done:
			return
		}
		pl.Pause(catchUpPause)
	}
}

// changeOnce makes at most one change of members. It returns true if there is nothing to do at present.
//
// A node removes its data when the catalog says that it has left the group. From then on, the group must not add it
// again as if it still had that data. So the leader first confirms that its catalog is current. That is enough, because
// only the leader can report that a node has left.
func (pl *Placer) changeOnce(p *replica.Partition) (done bool, err error) {
	ctx, cancel := context.WithTimeout(pl.Ctx, env.RequestTimeout)
	defer cancel()
	if err := pl.Catalog.Confirm(ctx); err != nil {
		return false, err
	}
	state := pl.Catalog.State()
	at := p.PlaceIn(state)
	if at == nil || hasWantedMembers(state, p, at) {
		return true, nil
	}
	group := p.Raft.Group()
	wanted := ServersOf(state, at)
	if len(wanted) > 0 && !pl.replicas.MayShrink(ctx, at, wanted) {
		return true, nil
	}
	settled, err := group.Reconcile(ctx, wanted, nil)
	if err != nil || !settled {
		// Without an error, the change is still under way. If it waits for a node that is down, report done, so that
		// another partition gets the slot.
		return err == nil && pl.waitsForNode(group, wanted), err
	}
	if at.Target == nil {
		pl.Log.Info("a new replica has caught up and votes",
			zap.String("stream", p.Stream().Name), zap.Uint32("partition", p.Number))
		return true, nil
	}
	// The last change may have been made by an earlier leader, or after a timeout, and may not be committed yet. The
	// barrier makes sure that it is, before the catalog lets the old nodes delete their data.
	if err := group.Barrier(ctx); err != nil {
		return false, err
	}
	if err := pl.Catalog.Moved(ctx, at.Group, at.Target); err != nil {
		return false, err
	}
	pl.Log.Info("the replicas of a partition have moved",
		zap.String("stream", p.Stream().Name), zap.Uint32("partition", p.Number), zap.Uint64s("nodes", at.Target))
	return true, nil
}

// waitsForNode reports whether a wanted server does not vote yet and is not connected, so that it cannot catch up.
func (pl *Placer) waitsForNode(g *raft.Group, wanted []raft.ServerID) bool {
	up := pl.peers.ConnectedServers()
	members := g.Members()
	return slices.ContainsFunc(wanted, func(id raft.ServerID) bool {
		votes := slices.ContainsFunc(members, func(m raft.Member) bool { return m.Server == id && m.Voter })
		return !votes && !slices.Contains(up, id)
	})
}

// NodesChanged reacts to a change of the cluster's nodes or of the placement. It ends this node if the node was
// replaced or removed. The catalog's state machine calls it, so it must not block.
func (pl *Placer) NodesChanged() {
	select {
	case <-pl.CatalogOpen:
		pl.Requests.Go(pl.peers.Follow)
		state := pl.Catalog.State()
		switch me := state.Nodes[pl.Identity.Node]; {
		case me != nil && me.Incarnation > pl.Identity.Incarnation:
			// A newer incarnation has taken this node's ID.
			pl.Requests.Go(func() { pl.Fatal(peer.ErrReplaced) })
		case me == nil && pl.Identity.Node <= state.LastNode:
			// The catalog has given out this ID and no longer lists it. A higher ID would only mean that the catalog is
			// behind.
			pl.Requests.Go(func() { pl.Fatal(peer.ErrRemoved) })
		}
	default: // the node reads the catalog later during its start
	}
	pl.Wake()
	env.Signal(pl.planChanged)
}

// openArriving opens the replicas that move to this node.
func (pl *Placer) openArriving(state *catalog.State) {
	all := pl.replicas.Partitions.All()
	for _, st := range state.Living() {
		for i := range st.Partitions {
			p := &st.Partitions[i]
			key := replica.Key{Stream: st.ID, Number: uint32(i)}
			if slices.Contains(p.Joining, pl.Identity.Node) && all[key] == nil && !pl.replicas.Partitions.Busy(st.ID) {
				pl.Requests.Go(func() { pl.replicas.StartHere(st) })
				break
			}
		}
	}
}
