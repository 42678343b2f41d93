package catalog

import (
	"cmp"
	"slices"
)

// This file plans a rebalance, in three stages: it spreads each partition over the zones, then evens out the replicas
// of the nodes, and then their leaderships.

// spreadZones plans moves out of the zones in which a partition has several replicas. It reports whether none is left
// to plan.
func (p *planner) spreadZones() (done bool) {
	targets := p.byZone(p.mayLead)
	done = true
	for _, part := range p.parts {
		from, to := p.otherZone(part, targets, func(from uint64, to *space) bool {
			return p.disks[from].mayRebalance(part.size, to)
		})
		switch {
		case from == 0: // no allowed move spreads this partition better
			continue
		case p.freeSlots <= 0:
			return false
		case p.isSettled(part) && p.canTake(to, part):
			p.move(part, append(without(part.want, from), to))
		}
		// The partition has a better place. The stage is not done, whether its move was planned just now or must wait.
		done = false
	}
	return done
}

// spreadReplicas plans moves from the nodes with the most replicas to those with the fewest. It reports whether all
// have equally many. Each move makes the loads more even, so this ends, and no replica moves that need not.
func (p *planner) spreadReplicas() (even bool) {
	for {
		from, to, part := p.nextReplica()
		if from == 0 {
			return true
		}
		if part == nil || p.freeSlots <= 0 {
			return false // continue when other moves have ended
		}
		p.move(part, append(without(part.want, from), to))
	}
}

// nextReplica returns the next replica to move. from is 0 if all nodes have equally many, as far as zones and disks
// allow that. part is nil if the replicas that could move are busy.
func (p *planner) nextReplica() (from, to uint64, part *planned) {
	byLoad := slices.SortedStableFunc(slices.Values(p.nodes), func(a, b uint64) int {
		return cmp.Compare(p.loads[a].replicas, p.loads[b].replicas)
	})
	for _, fuller := range slices.Backward(byLoad) {
		if !p.Nodes[fuller].stays() {
			continue // refit takes care of its replicas
		}
		for _, emptier := range byLoad {
			// With a difference of one, a move would only swap the two loads. The later nodes are fuller still.
			if p.loads[fuller].replicas-p.loads[emptier].replicas < 2 {
				break
			}
			if !p.mayLead(emptier) {
				continue
			}
			for _, next := range p.held[fuller] {
				if slices.Contains(next.Wanted(), emptier) ||
					!p.disks[fuller].mayRebalance(next.size, p.disks[emptier]) {
					continue
				}
				if p.zones.gain(next.want, fuller, p.zones[emptier]) < 0 {
					continue
				}
				// This replica could move, so the loads are not even yet. Remember that, even if the replica is busy
				// and the search continues.
				from = fuller
				to = emptier
				if p.isSettled(next) && p.canTake(emptier, next) {
					return from, to, next
				}
			}
		}
	}
	return from, to, nil
}

// isSettled reports whether a partition is not moving, and need not move.
func (p *planner) isSettled(part *planned) bool {
	return !part.moving && p.fits(part.stream, part.want)
}

// leadersAtOnce is how many partitions one plan gives another preferred leader. No data move for that, but publishers
// wait a moment.
const leadersAtOnce = 32

// spreadLeaders plans other preferred leaders until all nodes should lead equally many partitions, as far as the places
// of the replicas allow that. It reports whether nothing is left to do.
func (p *planner) spreadLeaders() (even bool) {
	for changed := 0; changed < leadersAtOnce; {
		path := p.leaderPath()
		if path == nil {
			return changed == 0
		}
		for _, step := range path {
			addLoad(p.loads, step.part.want, -1)
			step.part.want = slices.Concat([]uint64{step.to}, without(step.part.want, step.to))
			addLoad(p.loads, step.part.want, 1)
		}
		changed += len(path)
	}
	return false
}

// leaderStep gives a partition another preferred leader.
type leaderStep struct {
	part *planned
	to   uint64
}

// leaderPath returns steps that take one leadership from a node with many, and give one to a node with at least two
// fewer. The two nodes may have no partition in common. So the path may lead through other nodes, each of which gives
// one leadership and gets one. A breadth-first search finds it. The path is nil if there is none.
func (p *planner) leaderPath() []leaderStep {
	byLeaders := slices.SortedStableFunc(slices.Values(p.nodes), func(a, b uint64) int {
		return cmp.Compare(p.loads[b].leaders, p.loads[a].leaders)
	})
	for _, from := range byLeaders {
		reachedBy := map[uint64]leaderStep{from: {}} // how the search has reached each node
		for queue := []uint64{from}; len(queue) > 0; queue = queue[1:] {
			for _, part := range p.held[queue[0]] {
				// An edge of the graph is a partition that this node leads. It ends at each other replica that may
				// lead.
				if part.want[0] != queue[0] || !p.isSettled(part) {
					continue
				}
				for _, id := range part.want[1:] {
					if _, seen := reachedBy[id]; seen || !p.mayLead(id) {
						continue
					}
					reachedBy[id] = leaderStep{part: part, to: id}
					// Ending at this node would not make the loads more even, but the node can pass a leadership on.
					if p.loads[from].leaders-p.loads[id].leaders < 2 {
						queue = append(queue, id)
						continue
					}
					// Walk back to from. The present leader of each step's partition is the node before it on the path.
					var path []leaderStep
					for at := id; at != from; at = reachedBy[at].part.want[0] {
						path = append(path, reachedBy[at])
					}
					return path
				}
			}
		}
	}
	return nil
}
