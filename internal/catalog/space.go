package catalog

import (
	"cmp"
	"slices"
	"time"
)

// space is the disk of a node, as the planner counts it. Sizes are bytes.
//
// Forecasts do not count here. Their false alarms would move replicas without need, and each moved replica then has to
// stay where it is for a day.
type space struct {
	node     uint64
	capacity float64 // 0: not known. Such a disk counts as empty
	limit    float64 // Limits.Fill
	settled  float64 // what is used when all moves have ended
	peak     float64 // what is used if all new replicas arrive before an old one leaves
	replicas float64 // the part of settled that can move
}

// measure sets the size of each partition and the space of each node. It counts a replica where the catalog wants it,
// with its full size, however much the node has copied so far. So the result is right even if moves have
// begun or ended since the observations were made.
func (p *planner) measure(o *Observations) {
	p.observed = o
	parts := make(map[uint64]*planned, len(p.parts)) // by group
	for _, part := range p.parts {
		parts[part.Group] = part
	}
	for id, d := range p.disks {
		n := o.Nodes[id]
		d.capacity = float64(n.Capacity)
		d.limit = o.Fill
		d.settled = float64(n.Used)
		d.peak = float64(n.Used)
		// The node refuses publishes, so hasRoom must fail whatever the numbers say.
		if n.Full {
			d.peak = max(d.peak, d.capacity)
		}
		for group, bytes := range n.Replicas {
			part := parts[group]
			if part == nil { // of a deleted stream, so it cannot move
				continue
			}
			// Replicas that lag or are still being copied are smaller, so the largest one gives the size. A replica
			// that the catalog wants elsewhere will leave this disk.
			part.size = max(part.size, float64(bytes))
			if !slices.Contains(part.want, id) {
				d.settled -= float64(bytes) // whole numbers, so the order does not matter
			}
		}
	}
	for id, d := range p.disks {
		// This second pass needs the sizes from all nodes. It adds the bytes that each disk has still to receive.
		replicas := o.Nodes[id].Replicas
		for _, part := range p.held[id] {
			has := float64(replicas[part.Group])
			d.replicas += has
			if has == 0 || slices.Contains(part.Joining, id) {
				d.add(part.size - has)
			}
		}
	}
}

// shiftSpace updates the disks for a planned move of a partition to these nodes.
func (p *planner) shiftSpace(part *planned, nodes []uint64) {
	for _, id := range without(nodes, part.want...) {
		p.disks[id].add(part.size)
	}
	for _, id := range without(part.want, nodes...) {
		if d := p.disks[id]; d != nil { // the node may have left while the stream was deleted
			d.settled -= part.size
			d.replicas -= part.size
		}
	}
}

// add counts bytes that will arrive.
func (d *space) add(bytes float64) {
	d.settled += bytes
	d.peak += bytes
	d.replicas += bytes
}

// pressure returns how full the disk will be, relative to its limit, when all moves have ended. more is added to the
// used bytes, and may be negative. Above 1, the disk is too full.
func (d *space) pressure(more float64) float64 {
	if d.capacity == 0 {
		return 0
	}
	return (d.settled + more) / (d.limit * d.capacity)
}

// level is pressure in coarse steps. Disks on the same level count as equally full, so that the numbers of replicas can
// decide between them.
func (d *space) level(more float64) int { return int(8 * d.pressure(more)) }

// hasRoom reports whether the disk can take the copy of a replica without becoming full.
func (d *space) hasRoom(size float64) bool { return d.capacity == 0 || d.peak+size < d.capacity }

// mayGive reports whether the autopilot may move a replica of that size from this disk to another one. Afterwards the
// other disk must not be too full, or at least be no fuller than this one. So no replica has to move back.
func (d *space) mayGive(size float64, to *space) bool {
	return to.hasRoom(size) && to.pressure(size) <= max(1, d.pressure(-size))
}

// mayRebalance reports whether a rebalance may move a replica of that size to another disk. It allows more than
// mayGive: a disk that is already too full may get a little fuller than this one. Otherwise nothing could move between
// disks that are all equally full. Replicas do not move back, because a rebalance ends when their numbers are even.
func (d *space) mayRebalance(size float64, to *space) bool {
	const little = 0.05
	if d.mayGive(size, to) {
		return true
	}
	return to.hasRoom(size) && to.pressure(0) > 1 && to.pressure(size) <= d.pressure(-size)+little
}

// tooFull returns the nodes whose disks are too full, the fullest first.
func (p *planner) tooFull() []uint64 {
	full := slices.DeleteFunc(slices.Clone(p.nodes), func(id uint64) bool { return p.disks[id].pressure(0) <= 1 })
	slices.SortStableFunc(full, func(a, b uint64) int {
		return cmp.Compare(p.disks[b].pressure(0), p.disks[a].pressure(0))
	})
	return full
}

// TooFull returns the nodes that should get no new partitions because of their disks, the fullest first. It leaves out
// those that are not clearly fuller than the emptiest disk. o may be nil.
func (s *State) TooFull(o *Observations, now time.Time) []uint64 {
	if !o.fresh(now) {
		return nil
	}
	p := newPlanner(s, 0, nil)
	p.measure(o)
	return slices.DeleteFunc(p.tooFull(), func(id uint64) bool {
		return !slices.ContainsFunc(p.nodes, func(other uint64) bool {
			d := p.disks[other]
			return d.capacity > 0 && (d.pressure(0) <= 1 || d.level(0) < p.disks[id].level(0))
		})
	})
}
