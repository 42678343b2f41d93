package cluster

import (
	"cmp"
	"maps"
	"slices"
	"time"
)

// lookAhead is how far the autopilot looks into the future of a disk.
const lookAhead = 6 * time.Hour

// amount is space on a disk, in bytes: what something uses now, and by how much it grows within lookAhead.
type amount struct{ now, growth float64 }

func (a amount) plus(b amount) amount  { return amount{a.now + b.now, a.growth + b.growth} }
func (a amount) minus(b amount) amount { return amount{a.now - b.now, a.growth - b.growth} }

// space is the disk of a node, as the planner counts it.
type space struct {
	node     uint64
	capacity float64 // 0: not known. Such a disk counts as empty
	limit    float64 // Limits.Fill
	settled  amount  // when all moves have ended
	peak     float64 // if all new replicas arrive before an old one leaves
	replicas float64 // the part of settled that can move
}

// measure sets the size of each partition and the space of each node. It counts a replica where the catalog wants it, whatever the node has of it
// so far. So observations stay right if moves have begun or ended since.
func (p *planner) measure(o *Observations) {
	p.seen = o
	parts := make(map[uint64]*planned, len(p.parts)) // by group
	for _, part := range p.parts {
		parts[part.Group] = part
	}
	for id, d := range p.disks {
		n := o.Nodes[id]
		growth := n.growth()
		d.capacity, d.limit, d.settled.now, d.peak = float64(n.Capacity), o.Fill, float64(n.Used), float64(n.Used)
		if n.Full {
			d.peak = max(d.peak, d.capacity)
		}
		for group, r := range n.Replicas {
			part := parts[group]
			if part == nil { // of a deleted stream, so it cannot move
				continue
			}
			part.size.now = max(part.size.now, float64(r.Bytes))
			switch {
			case !slices.Contains(part.want, id):
				d.settled.now -= float64(r.Bytes) // whole numbers, so the order does not matter
			case !slices.Contains(part.Joining, id):
				part.size.growth = max(part.size.growth, r.Rate*growth)
			}
		}
	}
	for id, d := range p.disks {
		replicas := o.Nodes[id].Replicas
		for _, part := range p.held[id] {
			has, arrives := float64(replicas[part.Group].Bytes), amount{growth: part.size.growth}
			if has == 0 || slices.Contains(part.Joining, id) {
				arrives.now = part.size.now - has
			}
			d.add(arrives)
			d.replicas += has
		}
	}
}

// growth returns by how many bytes the disk fills within lookAhead for each byte a second that it stores now.
func (n *Observed) growth() float64 {
	if n.FullAfter <= 0 {
		return 0
	}
	rate := 0.0
	for _, group := range slices.Sorted(maps.Keys(n.Replicas)) { // in order, so that the sum is always the same
		rate += n.Replicas[group].Rate
	}
	return float64(max(n.Capacity-n.Used, 0)) * float64(lookAhead) / float64(n.FullAfter) / max(rate, 1)
}

// add counts a replica that arrives.
func (d *space) add(size amount) {
	d.settled, d.peak, d.replicas = d.settled.plus(size), d.peak+size.now, d.replicas+size.now
}

// shiftSpace counts that the replicas of a partition shall be on other nodes.
func (p *planner) shiftSpace(part *planned, nodes []uint64) {
	for _, id := range without(nodes, part.want...) {
		if d := p.disks[id]; d != nil {
			d.add(part.size)
		}
	}
	for _, id := range without(part.want, nodes...) {
		if d := p.disks[id]; d != nil {
			d.settled, d.replicas = d.settled.minus(part.size), d.replicas-part.size.now
		}
	}
}

// fill returns the part of the disk that is used when all moves have ended, and it has got more.
func (d *space) fill(more amount) float64 {
	if d.capacity == 0 {
		return 0
	}
	return (d.settled.now + more.now) / d.capacity
}

// pressure says how full the disk is when all moves have ended, and it has got more. Above 1 it is too full, or will be full within lookAhead.
func (d *space) pressure(more amount) float64 {
	if d.capacity == 0 {
		return 0
	}
	a := d.settled.plus(more)
	return max(a.now/d.limit, a.now+a.growth) / d.capacity
}

// level is pressure in coarse steps. Disks on the same level count as equally full, so that the numbers of replicas can decide between them.
func (d *space) level(more amount) int { return int(8 * d.pressure(more)) }

// eases reports whether a replica that could stay may move to another disk. That disk must not be too full afterwards, or else be no fuller than
// this one, both at once and within lookAhead. So no replica has to come back.
func (d *space) eases(size amount, to *space) bool {
	left := amount{}.minus(size)
	if d.fill(amount{}) <= d.limit {
		return to.holds(size) && to.pressure(size) <= 1
	}
	return to.holds(size) && to.pressure(size) <= max(1, d.pressure(left)) && to.fill(size) <= max(to.limit, d.fill(left))
}

// holds reports whether the disk can take the copy of a replica without being full.
func (d *space) holds(size amount) bool { return d.capacity == 0 || d.peak+size.now < d.capacity }

// tooFull returns the nodes whose disks are too full, the fullest first.
func (p *planner) tooFull() []uint64 {
	pressure := func(id uint64) float64 { return p.disks[id].pressure(amount{}) }
	full := slices.DeleteFunc(slices.Clone(p.nodes), func(id uint64) bool { return pressure(id) <= 1 })
	slices.SortStableFunc(full, func(a, b uint64) int { return cmp.Compare(pressure(b), pressure(a)) })
	return full
}

// TooFull returns the nodes that should get no new partitions because of their disks, the fullest first. It leaves out those that are not clearly
// fuller than the emptiest disk. o may be nil.
func (s *State) TooFull(o *Observations, now time.Time) []uint64 {
	if !o.fresh(now) {
		return nil
	}
	p := newPlanner(s, 0, nil)
	p.measure(o)
	return slices.DeleteFunc(p.tooFull(), func(id uint64) bool {
		return !slices.ContainsFunc(p.nodes, func(other uint64) bool {
			d := p.disks[other]
			return d.capacity > 0 && (d.pressure(amount{}) <= 1 || d.level(amount{}) < p.disks[id].level(amount{}))
		})
	})
}
