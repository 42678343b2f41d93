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
	capacity float64
	settled  amount  // when all moves have ended
	peak     float64 // if all new replicas arrive before an old one leaves
	replicas float64 // the part of settled that can move
}

// measure sets the size of each partition and the space of each node. It counts a replica where the catalog wants it, whatever the node has of it
// so far. So observations stay right if moves have begun or ended since.
func (p *planner) measure(o *Observations) {
	p.seen, p.disks = o, make(map[uint64]*space)
	parts := make(map[uint64]*planned, len(p.parts)) // by group
	for _, part := range p.parts {
		parts[part.Group] = part
	}
	for id, n := range o.Nodes {
		d, growth := &space{capacity: float64(n.Capacity), settled: amount{now: float64(n.Used)}, peak: float64(n.Used)}, n.growth()
		if n.Capacity > 0 {
			p.disks[id] = d
		}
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
	for _, id := range p.nodes {
		d, replicas := p.disks[id], o.Nodes[id].Replicas
		if d == nil {
			continue
		}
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

// pressure says how full a disk is when all moves have ended, and it has got more. Above 1 it is too full, or will be full within lookAhead.
// An unknown disk has 0.
func (p *planner) pressure(id uint64, more amount) float64 {
	d := p.disks[id]
	if d == nil {
		return 0
	}
	a := d.settled.plus(more)
	return max(a.now/p.seen.Fill, a.now+a.growth) / d.capacity
}

// level is pressure in coarse steps. Disks on the same level count as equally full, so that the numbers of replicas can decide between them.
func (p *planner) level(id uint64, more amount) int { return int(8 * p.pressure(id, more)) }

// eases reports whether a replica may move from one disk to another without need. The new disk must not be too full afterwards, or else be no
// fuller than the old one, both at once and within lookAhead. So no replica has to come back. Unknown disks count as empty.
func (p *planner) eases(size amount, from, to uint64) bool {
	left := amount{}.minus(size)
	return p.disks[to] == nil ||
		p.holds(to, size) && p.pressure(to, size) <= max(1, p.pressure(from, left)) && p.fill(to, size) <= max(p.seen.Fill, p.fill(from, left))
}

// fill returns the part of a disk that is used when all moves have ended, and it has got more.
func (p *planner) fill(id uint64, more amount) float64 {
	d := p.disks[id]
	if d == nil {
		return 0
	}
	return (d.settled.now + more.now) / d.capacity
}

// holds reports whether a disk can take the copy of a replica without being full. An unknown disk can.
func (p *planner) holds(id uint64, size amount) bool {
	d := p.disks[id]
	return d == nil || d.peak+size.now < d.capacity
}

// tooFull returns the nodes whose disks are too full, the fullest first.
func (p *planner) tooFull() []uint64 {
	full := slices.DeleteFunc(slices.Clone(p.nodes), func(id uint64) bool { return p.pressure(id, amount{}) <= 1 })
	slices.SortStableFunc(full, func(a, b uint64) int { return cmp.Compare(p.pressure(b, amount{}), p.pressure(a, amount{})) })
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
			return p.disks[other] != nil && (p.pressure(other, amount{}) <= 1 || p.level(other, amount{}) < p.level(id, amount{}))
		})
	})
}
