package cluster

import (
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/prose"
)

const (
	// moveAgainAfter is how long a partition stays where the autopilot has put it, unless a node is down.
	moveAgainAfter = 24 * time.Hour
	// leastShare is the part of a disk that its replicas must use together. Otherwise other files fill it, and moves do not help.
	leastShare = 0.01
)

// relieveDisks moves one replica away from each disk that is too full, the fullest first.
func (d *decider) relieveDisks() {
	for _, id := range d.tooFull() {
		n := d.seen.Nodes[id]
		if d.loses(id) || n.Health != Well && n.Health != Slow {
			continue
		}
		reason := fmt.Sprintf("The disk of node %d is %.0f%% full", id, min(100*float64(n.Used)/float64(n.Capacity), 100))
		if n.FullAfter > 0 && !n.Full {
			reason += ", and has room for about " + prose.Roughly(n.FullAfter)
		}
		reason += "."
		disk := d.disks[id]
		if disk.replicas < leastShare*disk.capacity {
			d.say(StatusCannot, KindDiskFills, id, reason, "Its replicas use only %s, so moving them does not help. Remove other files, or enlarge the disk.", prose.Size(int64(disk.replicas)))
			continue
		}
		if part, to := d.relief(id, true); part != nil && d.room > 0 {
			a := Action{Kind: KindDiskFills, Node: id, Reason: reason, Shifts: []Shift{d.replace(part, id, to)}}
			d.begin(a, "move a replica "+d.copying(part.size.now, []uint64{to}))
		} else if part, _ = d.relief(id, false); part != nil {
			d.say(StatusWaits, KindDiskFills, id, reason, "The autopilot waits, because other moves are under way, or because it has moved the replicas that would help within the last day.")
		} else {
			d.say(StatusCannot, KindDiskFills, id, reason, "No other node can take one of its replicas. Add a node, enlarge the disk by at least %s, or shorten retention.",
				prose.Size(int64((d.pressure(id, amount{})-1)*disk.capacity)))
		}
	}
}

// relief returns the move after which the fuller of the two disks is emptiest. The new disk must not be too full afterwards, or else be no fuller
// than the old one, so that no replica comes back. With now, relief leaves out the moves that have to wait. part is nil if there is none.
func (d *decider) relief(from uint64, now bool) (part *planned, to uint64) {
	targets := slices.DeleteFunc(slices.Clone(d.nodes), func(id uint64) bool { return !d.well(id) || now && d.gains(id) })
	lowest := d.pressure(from, amount{})
	for _, next := range d.held[from] {
		if next.size.now == 0 || !slices.Contains(next.want, from) || !d.sound(next) || now && !d.rested(next) {
			continue
		}
		left := d.pressure(from, amount{}.minus(next.size))
		for _, id := range targets {
			gets := d.pressure(id, next.size)
			fuller := max(left, gets)
			better := fuller < lowest || fuller == lowest && part == next && gets < d.pressure(to, next.size)
			if better && gets <= max(1, left) && d.takes(id, next) && d.zones.gain(next.want, from, id) >= 0 {
				part, to, lowest = next, id, fuller
			}
		}
	}
	return part, to
}

// separateZones moves replicas out of zones in which their partition has another one.
func (d *decider) separateZones() {
	if d.zones == nil {
		return
	}
	for _, part := range d.parts {
		if d.room <= 0 {
			return
		}
		from, to := d.otherZone(part, func(from, to uint64) bool {
			return d.rested(part) && d.well(to) && d.takes(to, part) && d.pressure(to, part.size) <= 1 && d.sound(part) && !d.loses(from) && !d.gains(to)
		})
		if from != 0 {
			reason := fmt.Sprintf("A partition has %d of its %d replicas in zone %s, one of them on node %d.", d.zones.beside(from, part.want)+1, len(part.want), d.zones[from], from)
			a := Action{Kind: KindZone, Node: from, Reason: reason, Shifts: []Shift{d.replace(part, from, to)}}
			d.begin(a, "move that replica "+d.copying(part.size.now, []uint64{to}))
		}
	}
}

// sound reports whether a partition commits and all its replicas answer, so that a move is safe and can end.
func (d *decider) sound(part *planned) bool {
	return !d.seen.Stopped[part.Group] && !slices.ContainsFunc(part.want, func(id uint64) bool {
		h := d.seen.Nodes[id].Health
		return h != Well && h != Slow
	})
}

// rested reports whether a partition does not move, and the autopilot has not moved it lately.
func (d *decider) rested(part *planned) bool {
	return !part.moves && (part.Piloted == 0 || d.now.Sub(time.UnixMilli(part.Piloted)).Abs() >= moveAgainAfter)
}

// loses reports whether a replica is moving away from a node.
func (d *decider) loses(id uint64) bool {
	return slices.ContainsFunc(d.moving, func(part *planned) bool { return slices.Contains(part.old(), id) && !slices.Contains(part.want, id) })
}

// gains reports whether a replica is moving to a node.
func (d *decider) gains(id uint64) bool {
	return slices.ContainsFunc(d.moving, func(part *planned) bool { return slices.Contains(part.want, id) && !slices.Contains(part.old(), id) })
}
