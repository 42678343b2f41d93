package catalog

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/tidewire/tidewire/internal/text/prose"
)

// replaceDown is the autopilot's rule for a node that has been down for long: it moves the node's replicas and its vote
// in the catalog elsewhere. If several nodes are down, it moves nothing. The cause is then probably outside these
// nodes, and copies would only burden the others.
func (d *decider) replaceDown() {
	var down []uint64 // the nodes that are down and still have a replica or a vote
	for _, id := range d.nodes {
		n := d.observed.Nodes[id]
		lost := d.Mark(id).Lost
		keepsVote := n.Votes && !lost
		switch {
		case lost && n.answers():
			// This step moves no replica, so it is due even while the autopilot waits for something else (waitsFor).
			a := Action{
				Kind:   KindNodeBack,
				Node:   id,
				Reason: fmt.Sprintf("Node %d is back.", id),
				Change: "The autopilot lets it vote again if the catalog needs that. " +
					"Replicas that have moved stay where they are, until a rebalance.",
			}
			d.steps = append(d.steps, Step{Action: a, Status: StatusDue})
		case n.Health == Down && (d.hasReplicas(id) || keepsVote):
			down = append(down, id)
		}
	}
	for _, id := range down {
		reason := d.downFor(id)
		switch {
		case d.Nodes[id].Removing: // Plan moves its replicas
		case len(down) > 1:
			d.report(StatusCannot, KindNodeDown, id, reason,
				"The autopilot moves nothing while more than one node is down: %s. Start them, or remove those that are lost.",
				nodeNames(down))
		case d.Nodes[id].Drained:
			d.report(StatusWaits, KindNodeDown, id, reason, "The autopilot leaves it alone, because it is drained.")
		case !d.longDown(id) && !d.Mark(id).Lost:
			// A node that is marked lost skips this wait and the next. Its evacuation has begun, and must not pause
			// when a new leader of the catalog measures the downtime from 0 again.
			d.report(StatusWaits, KindNodeDown, id, reason, "The autopilot waits until that has lasted %s.",
				prose.Roughly(d.observed.DownAfter))
		case d.observed.Time.Sub(d.observed.returned) < d.observed.DownAfter && !d.Mark(id).Lost:
			// After an outage, the nodes come back one by one. The last one must not lose its replicas for being late.
			d.report(StatusWaits, KindNodeDown, id, reason,
				"Another node has come back %s ago, so this one may follow. The autopilot waits until that is %s ago.",
				prose.Roughly(d.observed.Time.Sub(d.observed.returned)), prose.Roughly(d.observed.DownAfter))
		default:
			d.evacuate(id, reason)
		}
	}
}

// hasReplicas reports whether a node has a replica that the cluster still counts.
func (d *decider) hasReplicas(id uint64) bool { return d.losing[id] || d.loads[id].replicas > 0 }

// evacuate finds a place for each replica of a node that is down, the largest first, and begins as many moves as may
// run. It then adds one step for these moves, and one for each kind of replica that cannot move.
func (d *decider) evacuate(id uint64, reason string) {
	parts := slices.DeleteFunc(slices.Clone(d.parts), func(part *planned) bool {
		return !slices.Contains(part.Nodes, id)
	})
	slices.SortStableFunc(parts, func(a, b *planned) int { return cmp.Compare(b.size, a.size) })
	a := Action{Kind: KindNodeDown, Node: id, Reason: reason}
	var targets []uint64
	var (
		moving        int     // replicas that move, or have a target
		stopped       int     // replicas whose partitions have no majority without the node
		changing      int     // replicas that a change of an operator concerns
		unplaced      int     // replicas that no other node can take
		bytes         float64 // the size of the moving replicas
		unplacedBytes float64 // the size of the unplaced replicas
		begun         bool    // a replica is already leaving the node
	)
	for _, part := range parts {
		switch {
		case slices.Contains(part.Joining, id): // giveUp takes care of it
			continue
		case d.observed.Stopped[part.Group] || len(part.nodesBeforeMove()) < 3:
			// A move changes the members of the Raft group, which needs a majority. With one or two replicas, the
			// others are no majority without this node.
			stopped++
			continue
		case !d.ownsPlacement(part):
			// An operator's change decides where this partition goes. Count it only if that change keeps the replica
			// here.
			if slices.Contains(part.want, id) {
				changing++
			}
			continue
		case slices.Contains(part.want, id):
			// The replica needs another node.
			to := d.replacementFor(part, id)
			if to == 0 {
				unplaced++
				unplacedBytes += part.size
				continue
			}
			// Plan the move even if it cannot begin yet. The later replicas then see the disk space that it will take,
			// and the report covers the whole evacuation. A partition that already moves needs no further slot.
			mayBegin := part.moving || d.freeSlots > 0
			shift := d.replace(part, id, to)
			if mayBegin {
				a.Shifts = append(a.Shifts, shift)
			}
		default:
			begun = true // an earlier action has already given the partition a target without this node
		}
		moving++
		bytes += part.size
		targets = append(targets, without(part.want, part.nodesBeforeMove()...)...)
	}
	slices.Sort(targets)
	targets = slices.Compact(targets)

	change := ""
	if len(targets) > 0 {
		change = fmt.Sprintf("move %s %s", prose.Plural(moving, "replica"), d.describeCopy(bytes, targets))
	}
	// An action of KindNodeDown marks the node as lost, which takes its vote away. So the action is useful even without
	// shifts, if another node can take the vote.
	movesVote := d.observed.Nodes[id].Votes && !d.Mark(id).Lost && d.hasSpareVoter()
	switch {
	case movesVote && len(a.Shifts) > 0:
		d.begin(a, change+". Its vote in the catalog goes to another node")
	case movesVote:
		d.begin(a, "give its vote in the catalog to another node")
	case len(targets) == 0: // no replica can move; the reports below say why
	case len(a.Shifts) > 0 || d.waitsFor != "":
		// While the autopilot waits for something else, begin only reports that wait.
		d.begin(a, change)
	case begun:
		d.report(StatusDoing, KindNodeDown, id, reason, "The autopilot moves %s %s.", prose.Plural(moving, "replica"),
			d.describeCopy(bytes, targets))
	default:
		d.report(StatusWaits, KindNodeDown, id, reason, "The autopilot waits until other moves have ended.")
	}
	if stopped > 0 {
		d.report(StatusCannot, KindNodeDown, id, reason,
			"The autopilot cannot move %s, because too few other replicas are left to agree on that. Start the node again.",
			prose.Plural(stopped, "replica"))
	}
	if changing > 0 && d.waitsFor != "" && len(targets) == 0 {
		d.begin(a, "") // only reports what the autopilot waits for
	} else if changing > 0 && d.waitsFor == "" {
		d.report(StatusCannot, KindNodeDown, id, reason,
			"The autopilot cannot move %s, because a change that an operator has asked for is stuck there. "+
				"Take that change back, start the node again, or add one.",
			prose.Plural(changing, "replica"))
	}
	if unplaced > 0 {
		d.report(StatusCannot, KindNodeDown, id, reason,
			"The autopilot cannot move %s (%s), because no other node can take more. Start the node again, or add one.",
			prose.Plural(unplaced, "replica"), prose.Size(int64(unplacedBytes)))
	}
}

// replacementFor returns the best node for the replica that a partition has on a node that is down, or 0 if there is
// none. A slow node comes last.
func (d *decider) replacementFor(part *planned, down uint64) (best uint64) {
	rest := without(part.want, down)
	for _, id := range d.nodes {
		if !d.canTake(id, part) || d.disks[id].pressure(part.size) > 1 { // above 1, the disk would be too full
			continue
		}
		switch {
		// Take the first candidate, a healthy node over an unhealthy one, or the better of two that are equally
		// healthy.
		case best == 0,
			d.isHealthy(id) && !d.isHealthy(best),
			d.isHealthy(id) == d.isHealthy(best) && d.better(id, best, part, rest):
			best = id
		}
	}
	return best
}

// isHealthy reports whether nothing is wrong with a node, apart from how full its disk is.
func (d *decider) isHealthy(id uint64) bool {
	return d.observed.Nodes[id].Health == Well && !d.Mark(id).Slow
}

// hasSpareVoter reports whether a node without a vote in the catalog could take one.
func (d *decider) hasSpareVoter() bool {
	return slices.ContainsFunc(d.nodes, func(id uint64) bool {
		n := d.observed.Nodes[id]
		return !n.Votes && n.answers() && d.Nodes[id].stays()
	})
}
