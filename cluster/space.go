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
	p.limit, p.disks = o.Fill, make(map[uint64]*space)
	growths := make(map[uint64]float64) // by node: bytes within lookAhead for each byte a second
	for id, n := range o.Nodes {
		if n.Capacity > 0 {
			p.disks[id], growths[id] = &space{capacity: float64(n.Capacity), settled: amount{now: float64(n.Used)}, peak: float64(n.Used)}, n.growth()
			if n.Full {
				p.disks[id].peak = max(p.disks[id].peak, float64(n.Capacity))
			}
		}
	}
	for _, part := range p.parts {
		for _, id := range part.Nodes {
			r := o.Nodes[id].Replicas[part.Group]
			part.size.now = max(part.size.now, float64(r.Bytes))
			if !slices.Contains(part.Joining, id) {
				part.size.growth = max(part.size.growth, r.Rate*growths[id])
			}
		}
		for _, nodes := range [...][]uint64{part.Nodes, part.Leaving} {
			for _, id := range nodes {
				d, has := p.disks[id], float64(o.Nodes[id].Replicas[part.Group].Bytes)
				switch {
				case d == nil:
				case !slices.Contains(part.want, id):
					d.settled.now -= has
				case slices.Contains(part.Joining, id) || has == 0:
					d.add(part.size.minus(amount{now: has}))
					d.replicas += has
				default:
					d.settled.growth += part.size.growth
					d.replicas += has
				}
			}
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
	return max(a.now/p.limit, a.now+a.growth) / d.capacity
}

// level is pressure in coarse steps. Disks on the same level count as equally full, so that the numbers of replicas can decide between them.
func (p *planner) level(id uint64, more amount) int { return int(8 * p.pressure(id, more)) }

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
