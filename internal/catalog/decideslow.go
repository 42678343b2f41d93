package catalog

import (
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/text/prose"
)

const (
	// wellFactor times Limits.SlowAfter is how long a disk must be well before it leads again. That doubles each time, up to mostDoublings times.
	wellFactor    = 6
	mostDoublings = 6
)

// spareSlow has other nodes lead in place of one with a slow disk, because each commit waits for the sync of its leader. It does so for one node
// at a time.
func (d *decider) spareSlow() {
	for _, id := range d.nodes {
		slow := d.seen.lasted(id, Slow)
		mark := d.Mark(id)
		if mark.Slow {
			d.restore(id, wellFactor*d.seen.SlowAfter<<min(mark.Slowed-1, mostDoublings))
			continue
		}
		if slow < d.seen.SlowAfter || d.Nodes[id].Drained || !d.shares(id) {
			continue
		}
		reason := fmt.Sprintf("The disk of node %d has been slow for %s.", id, prose.Roughly(slow))
		troubled := slices.DeleteFunc(slices.Clone(d.nodes), func(other uint64) bool {
			return other == id || d.well(other) && !d.seen.Nodes[other].Full || !d.Mark(other).Slow && !d.hasReplicas(other)
		})
		if len(troubled) > 0 {
			d.say(StatusCannot, KindDiskSlow, id, reason, "The autopilot leaves its leaderships there, because of trouble on %s too.", nodeNames(troubled))
		} else {
			d.begin(Action{Kind: KindDiskSlow, Node: id, Reason: reason}, "give its leaderships to other nodes")
		}
	}
}

// shares reports whether another node could lead one of the partitions of a node.
func (d *decider) shares(id uint64) bool {
	return slices.ContainsFunc(d.held[id], func(part *planned) bool {
		return slices.ContainsFunc(part.want, func(other uint64) bool { return other != id && d.Nodes[other].open() })
	})
}

// restore lets a node lead again if its disk has been well for long enough.
func (d *decider) restore(id uint64, after time.Duration) {
	if well := d.seen.lasted(id, Well); well >= after {
		d.steps = append(d.steps, Step{Action{Kind: KindDiskWell, Node: id, Reason: fmt.Sprintf("The disk of node %d has been healthy for %s.", id, prose.Roughly(well)),
			Change: "The autopilot gives its leaderships back."}, StatusDue})
		return
	}
	d.say(StatusDoing, KindDiskSlow, id, fmt.Sprintf("The disk of node %d was found slow.", id),
		"The autopilot lets other nodes lead until it has been healthy for %s.", prose.Roughly(after))
}
