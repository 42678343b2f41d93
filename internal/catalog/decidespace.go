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
	// leastShare is the part of a disk that its replicas must use together. Otherwise other files fill it, and moves do not help.
	leastShare = 0.01
	// tinyShare is the part of the mean size of a disk's replicas up to which a replica is not worth a move.
	tinyShare = 0.01
)

// relieveDisks moves one replica away from each disk that is too full, the fullest first.
func (d *decider) relieveDisks() {
	for _, id := range d.tooFull() {
		n := d.seen.Nodes[id]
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
			d.say(StatusCannot, KindDiskFills, id, reason, "Its replicas use only %s, so moving them does not help. Remove other files, or enlarge the disk.", prose.Size(int64(disk.replicas)))
			continue
		}
		if part, to := d.relief(id, true); part != nil {
			a := Action{Kind: KindDiskFills, Node: id, Reason: reason, Shifts: []Shift{d.replace(part, id, to)}}
			d.begin(a, "move a replica "+d.copying(part.size, []uint64{to}))
		} else if d.waitsFor != "" { // which partitions can move is known only afterwards
			d.begin(Action{Kind: KindDiskFills, Node: id, Reason: reason}, "")
		} else if part, _ = d.relief(id, false); part != nil {
			d.wait(KindDiskFills, id, reason, part, "The autopilot has moved the partition that would help within the last day, so it waits.")
		} else {
			where := ""
			if d.zones[id] != "" { // a node in another zone may not take the replica
				where = " in zone " + d.zones[id]
			}
			d.say(StatusCannot, KindDiskFills, id, reason, "No other node can take one of its replicas. Add a node%s, enlarge the disk by at least %s, or shorten retention.",
				where, prose.Size(int64((disk.pressure(0)-1)*disk.capacity)))
		}
	}
}

// hasDeleted reports whether a node has a replica of a deleted stream.
func (d *decider) hasDeleted(id uint64) bool {
	for _, st := range d.Streams {
		if st.Deleted != 0 && slices.ContainsFunc(st.Partitions, func(p Partition) bool { return slices.Contains(p.Nodes, id) }) {
			return true
		}
	}
	return false
}

// wait says why a partition does not move yet: resting, if the autopilot has moved it lately.
func (d *decider) wait(kind Kind, id uint64, reason string, part *planned, resting string) {
	if part.moves || d.rested(part) {
		resting = "The autopilot waits until other moves have ended."
	}
	d.say(StatusWaits, kind, id, reason, "%s", resting)
}

// relief returns the move after which the fuller of the two disks is emptiest. With now, it leaves out the moves that have to wait. part is nil
// if there is none.
func (d *decider) relief(from uint64, now bool) (part *planned, to uint64) {
	if now && d.room <= 0 {
		return nil, 0
	}
	source := d.disks[from]
	lowest := source.pressure(0)
	targets := d.targets(func(id uint64) bool { return d.disks[id].pressure(0) < lowest && !(now && d.gaining[id]) })
	all, tooLarge := slices.Concat(targets...), math.Inf(1) // no disk takes a replica of this size
	tiny := tinyShare * source.replicas / float64(len(d.held[from]))
	for _, next := range d.held[from] {
		left := source.pressure(-next.size)
		if left >= lowest || next.size <= tiny || next.size >= tooLarge || !slices.Contains(next.want, from) || now && !d.rested(next) || !d.sound(next) {
			continue
		}
		if !slices.ContainsFunc(all, func(to *space) bool { return source.mayGive(next.size, to) }) {
			tooLarge = next.size
			continue
		}
		for _, zone := range targets {
			if d.zones.gain(next.want, from, d.zones[zone[0].node]) < 0 {
				continue
			}
			for _, target := range zone {
				gets := target.pressure(next.size)
				fuller := max(left, gets)
				better := fuller < lowest || fuller == lowest && part == next && gets < d.disks[to].pressure(next.size)
				if better && source.mayGive(next.size, target) && d.takes(target.node, next) {
					part = next
					to = target.node
					lowest = fuller
				}
			}
		}
	}
	return part, to
}

// targets returns the disks of the nodes that are well, take new replicas and pass a test, by zone.
func (d *decider) targets(may func(id uint64) bool) [][]*space {
	return d.byZone(func(id uint64) bool { return d.well(id) && d.mayLead(id) && may(id) })
}

// sound reports whether a partition is the autopilot's, commits and has all its replicas, so that a move is safe and can end.
func (d *decider) sound(part *planned) bool {
	return d.mine(part) && !d.seen.Stopped[part.Group] && !slices.ContainsFunc(part.want, func(id uint64) bool { return !d.seen.Nodes[id].answers() })
}

// rested reports whether a partition does not move, and the autopilot has not moved it lately.
func (d *decider) rested(part *planned) bool {
	return !part.moves && (part.Piloted == 0 || d.now.Sub(time.UnixMilli(part.Piloted)).Abs() >= moveAgainAfter)
}
