package catalog

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/tidewire/tidewire/internal/text/prose"
)

// replaceDown moves the replicas and the vote of a node that has been down for long. If several nodes are down, the cause is probably outside
// them, and copies would only burden the others.
func (d *decider) replaceDown() {
	var down []uint64 // those that the cluster misses
	for _, id := range d.nodes {
		switch n, lost := d.seen.Nodes[id], d.Mark(id).Lost; {
		case lost && n.answers():
			d.steps = append(d.steps, Step{Action{Kind: KindNodeBack, Node: id, Reason: fmt.Sprintf("Node %d is back.", id),
				Change: "The autopilot lets it vote again if the catalog needs that. Replicas that have moved stay where they are, until a rebalance."}, StatusDue})
		case n.Health == Down && (d.hasReplicas(id) || n.Votes && !lost):
			down = append(down, id)
		}
	}
	for _, id := range down {
		switch reason := d.downFor(id); {
		case d.Nodes[id].Removing: // Plan moves its replicas
		case len(down) > 1:
			d.say(StatusCannot, KindNodeDown, id, reason, "The autopilot moves nothing while more than one node is down: %s. Start them, or remove those that are lost.", nodeNames(down))
		case d.Nodes[id].Drained:
			d.say(StatusWaits, KindNodeDown, id, reason, "The autopilot leaves it alone, because it is drained.")
		case !d.longDown(id) && !d.Mark(id).Lost:
			d.say(StatusWaits, KindNodeDown, id, reason, "The autopilot waits until that has lasted %s.", prose.Roughly(d.seen.DownAfter))
		case d.seen.Time.Sub(d.seen.returned) < d.seen.DownAfter && !d.Mark(id).Lost: // after an outage, the nodes come back one by one
			d.say(StatusWaits, KindNodeDown, id, reason, "Another node has come back %s ago, so this one may follow. The autopilot waits until that is %s ago.",
				prose.Roughly(d.seen.Time.Sub(d.seen.returned)), prose.Roughly(d.seen.DownAfter))
		default:
			d.evacuate(id, reason)
		}
	}
}

// hasReplicas reports whether a node has a replica that the cluster still counts.
func (d *decider) hasReplicas(id uint64) bool { return d.losing[id] || d.loads[id].replicas > 0 }

// evacuate finds a place for each replica of a node, the largest first, and begins as many moves as may run.
func (d *decider) evacuate(id uint64, reason string) {
	parts := slices.DeleteFunc(slices.Clone(d.parts), func(part *planned) bool { return !slices.Contains(part.Nodes, id) })
	slices.SortStableFunc(parts, func(a, b *planned) int { return cmp.Compare(b.size, a.size) })
	a := Action{Kind: KindNodeDown, Node: id, Reason: reason}
	var targets []uint64
	var moving, stopped, changing, homeless int
	var bytes, lacking float64
	begun := false // a replica is leaving the node already
	for _, part := range parts {
		switch to := uint64(0); {
		case slices.Contains(part.Joining, id): // giveUp takes care of it
			continue
		case d.seen.Stopped[part.Group] || len(part.old()) < 3:
			stopped++
			continue
		case !d.mine(part):
			if slices.Contains(part.want, id) {
				changing++
			}
			continue
		case slices.Contains(part.want, id):
			to = d.spare(part, id)
			if to == 0 {
				homeless++
				lacking += part.size
				continue
			}
			may := part.moves || d.room > 0
			if shift := d.replace(part, id, to); may {
				a.Shifts = append(a.Shifts, shift)
			}
		default:
			begun = true
		}
		moving, bytes, targets = moving+1, bytes+part.size, append(targets, without(part.want, part.old()...)...)
	}
	slices.Sort(targets)
	targets = slices.Compact(targets)

	change := ""
	if len(targets) > 0 {
		change = fmt.Sprintf("move %s %s", prose.Plural(moving, "replica"), d.copying(bytes, targets))
	}
	switch vote := d.seen.Nodes[id].Votes && !d.Mark(id).Lost && d.spareVoter(); {
	case vote && len(a.Shifts) > 0:
		d.begin(a, change+". Its vote in the catalog goes to another node")
	case vote:
		d.begin(a, "give its vote in the catalog to another node")
	case change == "":
	case len(a.Shifts) > 0 || d.waitsFor != "":
		d.begin(a, change)
	case begun:
		d.say(StatusDoing, KindNodeDown, id, reason, "The autopilot moves %s %s.", prose.Plural(moving, "replica"), d.copying(bytes, targets))
	default:
		d.say(StatusWaits, KindNodeDown, id, reason, "The autopilot waits until other moves have ended.")
	}
	if stopped > 0 {
		d.say(StatusCannot, KindNodeDown, id, reason, "The autopilot cannot move %s, because too few other replicas are left to agree on that. Start the node again.",
			prose.Plural(stopped, "replica"))
	}
	if changing > 0 && d.waitsFor != "" && change == "" {
		d.begin(a, "")
	} else if changing > 0 && d.waitsFor == "" {
		d.say(StatusCannot, KindNodeDown, id, reason, "The autopilot cannot move %s, because a change that an operator has asked for is stuck there. Take that change back, start the node again, or add one.",
			prose.Plural(changing, "replica"))
	}
	if homeless > 0 {
		d.say(StatusCannot, KindNodeDown, id, reason, "The autopilot cannot move %s (%s), because no other node can take more. Start the node again, or add one.",
			prose.Plural(homeless, "replica"), prose.Size(int64(lacking)))
	}
}

// spare returns the best node for the replica that a partition has on a node that is down, or 0. A slow node comes last.
func (d *decider) spare(part *planned, down uint64) (best uint64) {
	rest := without(part.want, down)
	for _, id := range d.nodes {
		switch {
		case !d.takes(id, part) || d.disks[id].pressure(part.size) > 1:
		case best == 0, d.well(id) && !d.well(best), d.well(id) == d.well(best) && d.better(id, best, part, rest):
			best = id
		}
	}
	return best
}

// well reports whether nothing is wrong with a node, apart from how full its disk is.
func (d *decider) well(id uint64) bool { return d.seen.Nodes[id].Health == Well && !d.Mark(id).Slow }

// spareVoter reports whether a node could take a vote in the catalog.
func (d *decider) spareVoter() bool {
	return slices.ContainsFunc(d.nodes, func(id uint64) bool {
		n := d.seen.Nodes[id]
		return !n.Votes && n.answers() && d.Nodes[id].stays()
	})
}
