package outlook

import (
	"cmp"
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/forecast"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// world is a simulated cluster: the real one under the assumptions, after its replicas have moved. Moves take no time.
type world struct {
	*Cluster
	assumed *scenario
	horizon time.Duration
	moved   map[uint64][]uint64 // the result of Cluster.Place
	disks   []*disk             // in the order of the nodes
	diskOf  map[uint64]*disk    // by node
}

// disk is one node of a world.
type disk struct {
	Node
	lost, added bool
	time        time.Time       // from which its times count
	space       *forecast.Space // nil if the node is lost or unknown
	full        forecast.Full   // when it is full; set by forecast. 0 for a node that takes no records now
}

// world builds the simulated cluster. An added node gets a disk like the smallest known one.
func (c *Cluster) world(a *scenario, moved map[uint64][]uint64) *world {
	w := &world{Cluster: c, assumed: a, moved: moved, diskOf: make(map[uint64]*disk)}
	var all []reportedReplica
	var smallest *Node
	smallestBytes := 0.0                                  // bytes that the smallest disk has for streams
	copies := make(map[uint64]map[uint64]reportedReplica) // by group and node
	for i := range c.Nodes {
		n := &c.Nodes[i]
		d := w.add(*n)
		if !n.known() {
			continue
		}
		size := n.Report.Free
		for _, h := range n.Report.replicas() {
			if copies[h.Group] == nil {
				copies[h.Group] = make(map[uint64]reportedReplica)
			}
			all = append(all, h)
			copies[h.Group][n.ID] = h
			size += h.Bytes()
		}
		if smallest == nil || size < smallestBytes {
			smallest = n
			smallestBytes = size
		}
		d.time = n.Report.Time
		if !d.lost {
			d.space = &forecast.Space{Free: n.Report.Free}
		}
	}
	for i := range uint64(a.added) {
		d := w.add(Node{ID: c.LastNode + 1 + i, Forecast: &adminv1.Forecast{Stored: new(adminv1.RateForecast)}})
		d.added = true
		if smallest == nil {
			d.Forecast.Stored.Reason = "no node is known that it could be like"
		} else {
			d.space = &forecast.Space{Free: smallestBytes}
			d.Forecast.Stored.Basis = smallest.Forecast.Stored.Basis
		}
	}
	w.horizon = a.horizon(all)
	for _, d := range w.disks {
		if d.space != nil {
			d.space.Free += a.disk[d.ID]
			d.space.Within = w.horizon
		}
	}
	for i := range c.Partitions {
		w.place(&c.Partitions[i], copies[c.Partitions[i].Group])
	}
	return w
}

func (w *world) add(n Node) *disk {
	d := &disk{Node: n, lost: slices.Contains(w.assumed.lost, n.ID), time: w.Now}
	full := n.Report != nil && n.Report.Free < 0
	if !d.lost && !n.Down && !full { // a lost, down or full node keeps the times 0: it fails at once
		d.full = forecast.Full{Likely: forecast.Never, Early: forecast.Never, Latest: forecast.Never}
	}
	w.disks = append(w.disks, d)
	w.diskOf[n.ID] = d
	return d
}

// place takes the replicas of a partition from the disks that have them, and gives them to those that will.
func (w *world) place(p *Partition, copies map[uint64]reportedReplica) {
	// source stands in for the replicas that do not exist yet, or are still being filled: the first complete replica of
	// which a node has reported.
	var source reportedReplica
	for _, id := range p.Nodes {
		if h, ok := copies[id]; ok && !h.Joining && source.Replica == nil {
			source = h
		}
	}
	if source.Replica == nil {
		return
	}
	// Free the space of all present replicas, and then charge the future ones. A replica that stays cancels out.
	for id, h := range copies {
		if s := w.diskOf[id].space; s != nil {
			s.Free += h.Bytes()
		}
	}
	for _, id := range w.nodesOf(p) {
		h, ok := copies[id]
		if !ok || h.Joining {
			h = source
		}
		if d := w.diskOf[id]; d != nil && d.space != nil {
			d.space.Free -= h.Bytes()
			d.space.Logs = append(d.space.Logs, h.log(w.assumed))
		}
	}
}

// nodesOf returns where the replicas of a partition will be. A partition without a majority cannot move.
func (w *world) nodesOf(p *Partition) []uint64 {
	up := 0
	for _, id := range p.Nodes {
		if d := w.diskOf[id]; d != nil && !d.lost && !d.Down {
			up++
		}
	}
	if to := w.moved[p.Group]; to != nil && up > len(p.Nodes)/2 {
		return to
	}
	return p.Nodes
}

// outage is when a partition loses its majority, counted from Now, and the nodes that it lacks then.
type outage struct {
	after time.Duration
	nodes []uint64
}

// outageOf returns when a partition loses its majority because disks are full or nodes are lost. fullAfter chooses the
// likely, the early or the late time at which each disk is full.
func (w *world) outageOf(p *Partition, fullAfter func(*forecast.Full) time.Duration) outage {
	failsAfter := func(id uint64) time.Duration {
		d := w.diskOf[id]
		if d == nil {
			return 0
		}
		if full := fullAfter(&d.full); full != forecast.Never {
			return max(d.time.Add(full).Sub(w.Now), 0)
		}
		return forecast.Never
	}
	nodes := slices.SortedFunc(slices.Values(w.nodesOf(p)), func(a, b uint64) int {
		return cmp.Or(cmp.Compare(failsAfter(a), failsAfter(b)), cmp.Compare(a, b))
	})
	if len(nodes) == 0 {
		return outage{after: forecast.Never}
	}
	nodes = nodes[:(len(nodes)+1)/2] // when these have failed, the rest is no majority
	return outage{after: failsAfter(nodes[len(nodes)-1]), nodes: nodes}
}

// majorityLoss returns the first partition that loses its majority, or nil. Of several at the same time,
// it names one that is not hidden.
func (w *world) majorityLoss(hidden func(string) bool) (out *adminv1.MajorityLoss) {
	// Partitions are ordered by their likely time or, if that is never, by their early time.
	first := [2]time.Duration{forecast.Never, forecast.Never}
	for i := range w.Partitions {
		p := &w.Partitions[i]
		likely := w.outageOf(p, func(f *forecast.Full) time.Duration { return f.Likely })
		early := w.outageOf(p, func(f *forecast.Full) time.Duration { return f.Early })
		times := [2]time.Duration{likely.after}
		nodes := likely.nodes
		if likely.after == forecast.Never {
			times[1] = early.after
			nodes = early.nodes
		}
		switch order := slices.Compare(times[:], first[:]); {
		case order > 0, early.after == forecast.Never: // it fails later than another one, or never
		case order == 0 && hidden(p.Stream): // the caller must not learn of it
		case order == 0 && out.Stream != "": // at the same time as the one that is named
			out.Others++
		default:
			late := w.outageOf(p, func(f *forecast.Full) time.Duration { return f.Latest })
			first = times
			out = &adminv1.MajorityLoss{
				Time:      timestampAfter(w.Now, likely.after),
				EarlyTime: timestampAfter(w.Now, early.after),
				LateTime:  timestampAfter(w.Now, late.after),
				Nodes:     nodes,
			}
			if !hidden(p.Stream) {
				out.Stream = p.Stream
				out.Partition = p.Number
			}
		}
	}
	return out
}
