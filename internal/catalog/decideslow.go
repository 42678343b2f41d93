package catalog

import (
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/text/prose"
)

const (
	// A disk that was slow must be healthy for healthyFactor times Limits.SlowAfter before its node leads again. That
	// time doubles whenever the disk is slow again, up to maxDoublings times.
	healthyFactor = 6
	maxDoublings  = 6
)

// relieveSlow is the autopilot's rule for a slow disk: it moves the leaderships of that node to other nodes, because
// each commit waits for the sync of its leader. It does so for one node at a time.
func (d *decider) relieveSlow() {
	for _, id := range d.nodes {
		slow := d.observed.lasted(id, Slow)
		mark := d.Mark(id)
		if mark.Slow {
			d.restoreLeaderships(id, healthyFactor*d.observed.SlowAfter<<min(mark.Slowed-1, maxDoublings))
			continue
		}
		if slow < d.observed.SlowAfter || d.Nodes[id].Drained || !d.othersCanLead(id) {
			continue
		}
		reason := fmt.Sprintf("The disk of node %d has been slow for %s.", id, prose.Roughly(slow))
		// The leaderships would go to the other nodes that have replicas. If one of these is slow, down or full too,
		// the move may make things worse. A node that is marked slow always counts, so that only one node has that
		// mark.
		troubled := slices.DeleteFunc(slices.Clone(d.nodes), func(other uint64) bool {
			if other == id {
				return true
			}
			fine := d.isHealthy(other) && !d.observed.Nodes[other].Full
			irrelevant := !d.Mark(other).Slow && !d.hasReplicas(other)
			return fine || irrelevant
		})
		if len(troubled) > 0 {
			d.report(StatusCannot, KindDiskSlow, id, reason,
				"The autopilot leaves its leaderships there, because of trouble on %s too.", nodeNames(troubled))
		} else {
			d.begin(Action{Kind: KindDiskSlow, Node: id, Reason: reason}, "give its leaderships to other nodes")
		}
	}
}

// othersCanLead reports whether another node could lead one of the partitions of a node.
func (d *decider) othersCanLead(id uint64) bool {
	return slices.ContainsFunc(d.held[id], func(part *planned) bool {
		return slices.ContainsFunc(part.want, func(other uint64) bool {
			return other != id && d.Nodes[other].acceptsReplicas()
		})
	})
}

// restoreLeaderships lets a node lead again if its disk has been healthy for the duration after.
func (d *decider) restoreLeaderships(id uint64, after time.Duration) {
	if healthyFor := d.observed.lasted(id, Well); healthyFor >= after {
		a := Action{
			Kind:   KindDiskWell,
			Node:   id,
			Reason: fmt.Sprintf("The disk of node %d has been healthy for %s.", id, prose.Roughly(healthyFor)),
			Change: "The autopilot gives its leaderships back.",
		}
		d.steps = append(d.steps, Step{Action: a, Status: StatusDue})
		return
	}
	d.report(StatusDoing, KindDiskSlow, id, fmt.Sprintf("The disk of node %d was found slow.", id),
		"The autopilot lets other nodes lead until it has been healthy for %s.", prose.Roughly(after))
}
