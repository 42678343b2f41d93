package catalog

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/text/prose"
)

const (
	// moveAgainAfter is how long a partition stays where the autopilot has put it, unless a node is down.
	moveAgainAfter = 24 * time.Hour
	// Moves help only if the replicas on a disk use at least the fraction leastShare of it. Otherwise other files fill it.
	leastShare = 0.01
	// A replica is not worth a move if its size is at most the fraction tinyShare of the mean on its disk.
	tinyShare = 0.01
)

// relieveDisks moves one replica away from each disk that is too full, the fullest first.
func (d *decider) relieveDisks() {
	for _, id := range d.tooFull() {
		n := d.observed.Nodes[id]
		// A disk gives away one replica at a time, so skip a node from which one is already moving.
		if d.losing[id] || !n.answers() {
			continue
		}
		reason := fmt.Sprintf("The disk of node %d is %.0f%% full", id, min(100*float64(n.Used)/float64(n.Capacity), 100))
		if n.FullAfter > 0 && !n.Full {
			reason += ", and has room for about " + prose.Roughly(n.FullAfter)
		}
		reason += "."
		if d.hasDeleted(id) {
			reason += " Deleted streams use a part of it until they are purged."
		}
		disk := d.disks[id]
		if disk.replicas < leastShare*disk.capacity {
			d.report(StatusCannot, KindDiskFills, id, reason,
				"Its replicas use only %s, so moving them does not help. Remove other files, or enlarge the disk.",
				prose.Size(int64(disk.replicas)))
			continue
		}
		// Begin the best move that may start now. If there is none, the other branches tell the operator why.
		const readyOnly, evenIfWaiting = true, false
		if part, to := d.bestRelief(id, readyOnly); part != nil {
			a := Action{Kind: KindDiskFills, Node: id, Reason: reason, Shifts: []Shift{d.replace(part, id, to)}}
			d.begin(a, "move a replica "+d.describeCopy(part.size, []uint64{to}))
		} else if d.waitsFor != "" { // only report the wait: which partitions can move is known only after it
			d.begin(Action{Kind: KindDiskFills, Node: id, Reason: reason}, "")
		} else if part, _ = d.bestRelief(id, evenIfWaiting); part != nil {
			d.reportWait(KindDiskFills, id, reason, part,
				"The autopilot has moved the partition that would help within the last day, so it waits.")
		} else {
			where := ""
			if d.zones[id] != "" { // a node in another zone may not take the replica
				where = " in zone " + d.zones[id]
			}
			d.report(StatusCannot, KindDiskFills, id, reason,
				"No other node can take one of its replicas. "+
					"Add a node%s, enlarge the disk by at least %s, or shorten retention.",
				where, prose.Size(int64((disk.pressure(0)-1)*disk.capacity)))
		}
	}
}

// hasDeleted reports whether a node has a replica of a deleted stream.
func (d *decider) hasDeleted(id uint64) bool {
	for _, st := range d.Streams {
		onNode := func(p Partition) bool { return slices.Contains(p.Nodes, id) }
		if st.Deleted != 0 && slices.ContainsFunc(st.Partitions, onNode) {
			return true
		}
	}
	return false
}

// reportWait adds a step that says why a partition does not move yet. cooldownText is the reason if the autopilot has
// moved the partition recently. Otherwise the reason is that other moves must end first.
func (d *decider) reportWait(kind Kind, id uint64, reason string, part *planned, cooldownText string) {
	text := cooldownText
	if part.moving || d.cooledDown(part) {
		text = "The autopilot waits until other moves have ended."
	}
	d.report(StatusWaits, kind, id, reason, "%s", text)
}

// bestRelief returns the best move of one replica away from the node from: the one after which the fuller of the two
// disks is emptiest. If readyOnly is set, it leaves out the moves that would have to wait. part is nil if there is no
// move.
func (d *decider) bestRelief(from uint64, readyOnly bool) (part *planned, to uint64) {
	if readyOnly && d.freeSlots <= 0 {
		return nil, 0
	}
	source := d.disks[from]
	lowest := source.pressure(0) // the best result so far: the pressure of the fuller disk after the move
	targets := d.targets(func(id uint64) bool {
		busy := readyOnly && d.gaining[id]
		return d.disks[id].pressure(0) < lowest && !busy
	})
	all := slices.Concat(targets...)
	// If no disk can take a replica, none can take a larger one either. tooLarge lets the search skip those.
	tooLarge := math.Inf(1) // the smallest size for which no target was found, to skip larger replicas
	tiny := tinyShare * source.replicas / float64(len(d.held[from]))
	for _, candidate := range d.held[from] {
		sourceAfter := source.pressure(-candidate.size)
		noGain := sourceAfter >= lowest || candidate.size <= tiny
		if noGain || candidate.size >= tooLarge || !slices.Contains(candidate.want, from) {
			continue
		}
		mustWait := readyOnly && !d.cooledDown(candidate)
		if mustWait || !d.safeToMove(candidate) {
			continue
		}
		if !slices.ContainsFunc(all, func(to *space) bool { return source.mayGive(candidate.size, to) }) {
			tooLarge = candidate.size
			continue
		}
		for _, zone := range targets {
			if d.zones.gain(candidate.want, from, d.zones[zone[0].node]) < 0 { // the partition would be spread worse over the zones
				continue
			}
			for _, target := range zone {
				targetAfter := target.pressure(candidate.size)
				// If the source stays the fuller disk, several targets give the same result. The emptiest of them wins.
				fuller := max(sourceAfter, targetAfter)
				winsTie := fuller == lowest && part == candidate && targetAfter < d.disks[to].pressure(candidate.size)
				better := fuller < lowest || winsTie
				if better && source.mayGive(candidate.size, target) && d.canTake(target.node, candidate) {
					part = candidate
					to = target.node
					lowest = fuller
				}
			}
		}
	}
	return part, to
}

// targets returns the disks of the nodes that are healthy, take new replicas and pass a test, grouped by zone.
func (d *decider) targets(may func(id uint64) bool) [][]*space {
	return d.byZone(func(id uint64) bool { return d.isHealthy(id) && d.mayLead(id) && may(id) })
}

// safeToMove reports whether a move of a partition is safe and can end: no change of an operator concerns it, it
// commits, and all its replicas answer.
func (d *decider) safeToMove(part *planned) bool {
	silent := func(id uint64) bool { return !d.observed.Nodes[id].answers() }
	return d.ownsPlacement(part) && !d.observed.Stopped[part.Group] && !slices.ContainsFunc(part.want, silent)
}

// cooledDown reports whether a partition is not moving, and the autopilot has not moved it within moveAgainAfter.
func (d *decider) cooledDown(part *planned) bool {
	if part.moving {
		return false
	}
	return part.Piloted == 0 || d.now.Sub(time.UnixMilli(part.Piloted)).Abs() >= moveAgainAfter
}
