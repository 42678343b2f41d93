package catalog

import (
	"fmt"
	"slices"

	"github.com/tidewire/tidewire/internal/text/prose"
)

// separateZones moves replicas out of zones in which their partition has another one.
func (d *decider) separateZones() {
	if d.zones == nil {
		return
	}
	targets := d.targets(func(id uint64) bool { return !d.gaining[id] && d.disks[id].pressure(0) <= 1 })
	defer d.explainZones()
	for _, part := range d.parts {
		if d.freeSlots <= 0 {
			return
		}
		if !d.cooledDown(part) {
			continue
		}
		// Each node gives away one replica at a time, and takes one at a time. The move must not make a disk too full,
		// because relieveDisks would then have to move a replica off that disk.
		from, to := d.otherZone(part, targets, func(from uint64, to *space) bool {
			return to.pressure(part.size) <= 1 && !d.losing[from] && !d.gaining[to.node] && d.canTake(to.node, part)
		})
		if from != 0 && d.safeToMove(part) {
			reason := fmt.Sprintf("A partition has %d of its %d replicas in zone %s, one of them on node %d.",
				d.zones.inSameZone(from, part.want)+1, len(part.want), d.zones[from], from)
			a := Action{Kind: KindZone, Node: from, Reason: reason, Shifts: []Shift{d.replace(part, from, to)}}
			d.begin(a, "move that replica "+d.describeCopy(part.size, []uint64{to}))
		}
	}
}

// explainZones says why partitions stay in fewer zones than they could have, unless the autopilot is at work on that.
func (d *decider) explainZones() {
	if slices.ContainsFunc(d.steps, func(s Step) bool { return s.Kind == KindZone }) {
		return
	}
	// Count the partitions that could be spread better if every node were available, and remember the first.
	all := d.byZone(func(id uint64) bool { return d.Nodes[id].stays() })
	var first *planned
	var node uint64
	count := 0
	for _, part := range d.parts {
		// hasBetterZone reports whether moving the replica on the node from to another zone would spread part better.
		hasBetterZone := func(from uint64) bool {
			lacksReplica := func(to *space) bool { return !slices.Contains(part.want, to.node) }
			isBetter := func(zone []*space) bool {
				gain := d.zones.gain(part.want, from, d.zones[zone[0].node])
				return gain > 0 && slices.ContainsFunc(zone, lacksReplica)
			}
			return d.zones.inSameZone(from, part.want) > 0 && slices.ContainsFunc(all, isBetter)
		}
		i := slices.IndexFunc(part.want, hasBetterZone)
		if i >= 0 && !part.moving {
			count++
			if first == nil {
				first = part
				node = part.want[i]
			}
		}
	}
	if first == nil {
		return
	}
	reason := fmt.Sprintf("%s several replicas in one zone, such as that on node %d in zone %s.",
		prose.Numbered(count, "partition has", "partitions have"), node, d.zones[node])
	// Try that first partition on the nodes that are available. If it could move, the autopilot only has to wait.
	targets := d.targets(func(uint64) bool { return true })
	hasRoom := func(_ uint64, to *space) bool { return to.pressure(first.size) <= 1 }
	from, _ := d.otherZone(first, targets, hasRoom)
	if from == 0 || !d.safeToMove(first) {
		d.report(StatusCannot, KindZone, node, reason,
			"The autopilot cannot spread them: nodes that it needs are down, drained, slow or too full. "+
				"Fix these, or add a node to a zone that lacks one.")
	} else {
		d.reportWait(KindZone, node, reason, first,
			"The autopilot moves a partition at most once a day, so it waits. `tidewire cluster rebalance` spreads them now.")
	}
}
