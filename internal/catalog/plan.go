package catalog

import (
	"cmp"
	"maps"
	"slices"
	"time"
)

// Plan returns the next steps that bring the replicas to the nodes where they belong. The catalog's leader calls it
// periodically, and carries out the result: it passes moves to MoveReplicas, calls ForgetNode for each node in forget,
// and ends the rebalance if balanced is true.
//
// Replicas move away from nodes that are being removed, and if a stream asks for another number of replicas. While
// State.Rebalance is set, they also move until they are spread over the zones, and all nodes have equally many replicas
// and leaders. balanced is true as soon as that is so. No more than maxMoves partitions move at a time, including those
// that already do.
//
// down are nodes that do not answer at the moment. They get no new replicas.
//
// The result depends only on the arguments.
func (s *State) Plan(maxMoves int, down ...uint64) (moves []Move, forget []uint64, balanced bool) {
	return s.PlanWith(nil, time.Time{}, maxMoves, down...)
}

// PlanWith plans as Plan does, and also considers the disks in the observations o, which may be nil. A replica then
// goes to an emptier disk first, and never to one that cannot hold it.
func (s *State) PlanWith(
	o *Observations, now time.Time, maxMoves int, down ...uint64,
) (moves []Move, forget []uint64, balanced bool) {
	if len(s.Nodes) == 0 { // a cluster of one node
		return nil, nil, s.Rebalance
	}
	p := newPlanner(s, maxMoves, down)
	if o.fresh(now) {
		p.measure(o)
	}
	for _, part := range p.parts {
		p.refit(part)
	}
	if s.Rebalance {
		// A stage runs only if the stages before it have nothing left to plan.
		balanced = p.spreadZones() && p.spreadReplicas() && p.spreadLeaders()
	}
	for _, part := range p.parts {
		if !slices.Equal(part.want, part.Wanted()) {
			moves = append(moves, Move{Group: part.Group, Target: part.want})
		}
		// A rebalance ends only when the replicas have arrived, and not when their moves are planned.
		balanced = balanced && part.Target == nil && s.fits(part.stream, part.want)
	}
	for _, id := range p.nodes {
		if s.Nodes[id].Removing && s.unused(id) {
			forget = append(forget, id)
		}
	}
	return moves, forget, balanced && len(moves) == 0
}

// Settled reports whether all replicas are where they belong, so that Plan has nothing to do until the catalog
// changes.
func (s *State) Settled() bool {
	removing := func(n *Node) bool { return n.Removing }
	if s.Rebalance || slices.ContainsFunc(slices.Collect(maps.Values(s.Nodes)), removing) {
		return false
	}
	for _, st := range s.living {
		for i := range st.Partitions {
			p := &st.Partitions[i]
			if p.Target != nil {
				return false
			}
			if len(s.Nodes) > 0 && !s.fits(st, p.Nodes) {
				return false
			}
		}
	}
	return true
}

// planner looks for moves. It tries them on its own copy of the desired placement (planned.want), and never changes the
// State. loads and disks always describe the cluster as it will be after all moves planned so far, so each choice sees
// the earlier ones.
type planner struct {
	*State
	freeSlots int                   // how many more partitions may begin to move
	down      []uint64              // nodes that do not answer
	nodes     []uint64              // all nodes, by id
	parts     []*planned            // all partitions of the streams that are not deleted
	held      map[uint64][]*planned // the partitions that each node was meant to hold when the planner was made
	loads     map[uint64]nodeLoad   // the replicas and leaders of each node, including the planned moves

	zones    zones
	observed *Observations     // nil until measure
	disks    map[uint64]*space // of all nodes
}

// planned is a partition with the planner's view of it.
type planned struct {
	*Partition
	stream *Stream
	want   []uint64 // where the planner wants the replicas, the preferred leader first
	moving bool     // the replicas already move, or will
	size   float64  // bytes of one replica; 0: not known
}

func newPlanner(s *State, maxMoves int, down []uint64) *planner {
	p := &planner{
		State:     s,
		freeSlots: maxMoves,
		down:      down,
		nodes:     slices.Sorted(maps.Keys(s.Nodes)),
		zones:     s.zones(),
		held:      make(map[uint64][]*planned, len(s.Nodes)),
		loads:     maps.Clone(s.loads),
	}
	for _, st := range s.Streams {
		// State.loads counts deleted streams too. Their replicas cannot move, so the planner leaves them out.
		if st.Deleted != 0 {
			addStream(p.loads, st, -1)
		}
	}
	p.disks = make(map[uint64]*space, len(s.Nodes))
	for id := range s.Nodes {
		p.disks[id] = &space{node: id}
	}
	for id, load := range p.loads {
		p.held[id] = make([]*planned, 0, load.replicas)
	}
	for _, st := range s.living {
		parts := make([]planned, len(st.Partitions))
		for i := range parts {
			part := &parts[i]
			at := &st.Partitions[i]
			*part = planned{Partition: at, stream: st, want: at.Wanted(), moving: at.Target != nil}
			if part.moving {
				p.freeSlots--
			}
			for _, id := range part.want {
				p.held[id] = append(p.held[id], part)
			}
			p.parts = append(p.parts, part)
		}
	}
	return p
}

// canTake reports whether a node can get a new replica of a partition.
func (p *planner) canTake(id uint64, part *planned) bool {
	return p.Nodes[id].acceptsReplicas() &&
		!slices.Contains(p.down, id) &&
		!slices.Contains(part.want, id) &&
		!slices.Contains(part.Leaving, id) &&
		p.disks[id].hasRoom(part.size) &&
		!p.longDown(id)
}

// longDown reports whether the observations show a node as down for at least DownAfter, after which moves to it are
// cancelled. The node may answer again by now.
func (p *planner) longDown(id uint64) bool {
	return p.observed != nil && p.observed.lasted(id, Down) >= p.observed.DownAfter
}

// refit finds other nodes for a partition that has replicas on nodes that leave the cluster, or too many or too few
// replicas.
func (p *planner) refit(part *planned) {
	// A partition that already moves has a slot, and may get another target.
	noSlot := !part.moving && p.freeSlots <= 0
	if part.Recovery != nil || p.fits(part.stream, part.want) || noSlot {
		return
	}
	if nodes := p.target(part); nodes != nil {
		p.move(part, nodes)
	}
}

// target returns the nodes for a partition that cannot stay where it is, or nil if there are not enough nodes at the
// moment. Replicas that can stay do so.
func (p *planner) target(part *planned) []uint64 {
	count := int(part.stream.Replicas)
	var keep []uint64       // the result so far
	var successors []uint64 // the nodes that an operator has named to take over from nodes that leave
	for _, id := range part.want {
		n := p.Nodes[id]
		switch {
		case n.stays():
			keep = append(keep, id)
		case n != nil && p.Nodes[n.Successor].stays():
			successors = append(successors, n.Successor)
		}
	}
	// The stream asks for fewer replicas than it has.
	if len(keep) > count {
		return p.keepBest(keep, count)
	}
	for _, id := range successors {
		switch {
		case len(keep) == count || slices.Contains(keep, id): // no place is left, or the successor has a replica anyway
		case p.canTake(id, part) || slices.Contains(part.nodesBeforeMove(), id) || slices.Contains(part.want, id):
			// A successor that still has a replica from before the present move needs no copy, so canTake need not
			// hold.
			keep = append(keep, id)
		default: // the operator wants the replica there, so it waits until that node can take it
			return nil
		}
	}
	for len(keep) < count { // fill the remaining places with the best nodes
		best := uint64(0)
		for _, id := range p.nodes {
			if slices.Contains(keep, id) {
				continue
			}
			if !p.canTake(id, part) && !p.canStay(id, part) {
				continue
			}
			if best == 0 || p.better(id, best, part, keep) {
				best = id
			}
		}
		if best == 0 {
			return nil
		}
		keep = append(keep, best)
	}
	return keep
}

// canStay reports whether a replica that was about to leave a node can stay there after all.
func (p *planner) canStay(id uint64, part *planned) bool {
	return p.Nodes[id].stays() && !slices.Contains(p.down, id) && slices.Contains(part.nodesBeforeMove(), id)
}

// better reports whether node a should get a replica rather than b. others has the nodes with the partition's other
// replicas. A node that still has the data wins. Then come fewer other replicas in its zone, an emptier disk, fewer
// replicas, fewer leaderships and the lower id.
func (p *planner) better(a, b uint64, part *planned, others []uint64) bool {
	has := func(id uint64) bool { return slices.Contains(part.Nodes, id) && !slices.Contains(part.Joining, id) }
	if has(a) != has(b) {
		return has(a)
	}
	x, y := p.loads[a], p.loads[b]
	return cmp.Or(
		cmp.Compare(p.zones.inSameZone(a, others), p.zones.inSameZone(b, others)),
		cmp.Compare(p.disks[a].level(part.size), p.disks[b].level(part.size)),
		cmp.Compare(x.replicas, y.replicas),
		cmp.Compare(x.leaders, y.leaders),
		cmp.Compare(a, b),
	) < 0
}

// keepBest reduces a list of nodes to the length count. It drops the nodes that do not answer first, then drained ones,
// then those that share a zone, then those with the most replicas.
func (p *planner) keepBest(nodes []uint64, count int) []uint64 {
	rank := func(id uint64) int {
		switch {
		case slices.Contains(p.down, id):
			return 2
		case p.Nodes[id].Drained:
			return 1
		}
		return 0
	}
	sorted := slices.Clone(nodes)
	slices.SortStableFunc(sorted, func(a, b uint64) int {
		return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(p.loads[a].replicas, p.loads[b].replicas))
	})
	return p.zones.spread(sorted, count, func(a, b uint64) bool { return rank(a) == rank(b) })
}

// move plans to have a partition on these nodes. Of those that may lead, the one that leads the fewest partitions
// becomes the preferred leader.
func (p *planner) move(part *planned, nodes []uint64) {
	if !part.moving {
		part.moving = true
		p.freeSlots--
	}
	p.shiftSpace(part, nodes)
	addLoad(p.loads, part.want, -1)
	leader := nodes[0]
	for _, id := range nodes {
		switch {
		// A node that may lead wins over one that may not, whatever their loads.
		case p.mayLead(id) != p.mayLead(leader):
			if p.mayLead(id) {
				leader = id
			}
		case p.loads[id].leaders < p.loads[leader].leaders,
			id == part.want[0] && p.loads[id].leaders == p.loads[leader].leaders: // the present leader wins a tie
			leader = id
		}
	}
	part.want = slices.Concat([]uint64{leader}, without(nodes, leader))
	addLoad(p.loads, part.want, 1)
}

// mayLead reports whether a node should become the preferred leader of a partition.
func (p *planner) mayLead(id uint64) bool {
	return p.Nodes[id].acceptsReplicas() && p.MayLead(id) && !slices.Contains(p.down, id)
}
