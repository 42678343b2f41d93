package catalog

import (
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/forecast"
)

// simFaults are what can happen to a node or its cluster, each with its weight.
var simFaults = []struct {
	name   string
	weight int
	happen func(w *simWorld, n *simNode)
}{
	{"restarts", 3, func(w *simWorld, n *simNode) { n.downUntil = max(n.downUntil, w.within(20*time.Minute)) }},
	{"is down for hours", 3, func(w *simWorld, n *simNode) { n.downUntil = max(n.downUntil, w.within(8*time.Hour)) }},
	{"dies", 1, (*simWorld).kill},
	{"flaps", 2, func(w *simWorld, n *simNode) { n.flapsUntil = w.within(2 * time.Hour); w.hurry(n.flapsUntil - w.now) }},
	{"loses its zone", 1, (*simWorld).loseZone},
	{"is hard to reach", 1, func(w *simWorld, n *simNode) { n.unknownUntil = w.within(time.Hour) }},
	{"gets slow", 4, func(w *simWorld, n *simNode) { n.slowUntil = w.within(2 * time.Hour) }},
	{"gets other files", 2, func(w *simWorld, n *simNode) { w.clutter(n, 0.4*w.rng.Float64()) }},
	{"forecasts wrongly", 3, func(w *simWorld, n *simNode) {
		n.liesUntil, n.lie = w.within(4*time.Hour), time.Duration(w.rng.IntN(4)*w.rng.IntN(100))*time.Minute
	}},
	{"delays the observations", 2, func(w *simWorld, _ *simNode) { w.blindUntil = w.within(10 * time.Minute); w.hurry(10 * time.Minute) }},
	{"leads the catalog", 2, func(w *simWorld, _ *simNode) { w.seen = nil }},
	{"is drained or undrained", 1, func(w *simWorld, n *simNode) {
		drained := slices.IndexFunc(w.nodes, func(n *simNode) bool { return w.Nodes[n.id].Drained })
		if drained >= 0 {
			n = w.nodes[drained]
		}
		w.do(command{Op: opDrainNode, Member: &Node{ID: n.id, Drained: drained < 0}})
	}},
	{"is replaced", 1, (*simWorld).replace},
	{"asks for a rebalance", 1, func(w *simWorld, _ *simNode) { w.must(command{Op: opRebalance, On: true}) }},
	{"changes the mode", 2, func(w *simWorld, _ *simNode) {
		mode := ModeOn
		if w.CurrentAutopilot().Mode == ModeOn {
			mode = Modes[w.rng.IntN(2)]
		}
		w.setMode(mode)
	}},
	{"turns the autopilot on", 4, func(w *simWorld, _ *simNode) { w.setMode(ModeOn) }},
	{"creates a stream", 1, (*simWorld).createStream},
}

// within returns a time in the future.
func (w *simWorld) within(d time.Duration) time.Duration {
	return w.now + time.Minute + time.Duration(w.rng.Int64N(int64(d)))
}

// injure lets one fault happen.
func (w *simWorld) injure() {
	total := 0
	for _, f := range simFaults {
		total += f.weight
	}
	pick, n := w.rng.IntN(total), w.nodes[w.rng.IntN(len(w.nodes))]
	for _, f := range simFaults {
		if pick -= f.weight; pick < 0 {
			w.note("node %d %s", n.id, f.name)
			f.happen(w, n)
			break
		}
	}
	w.hurry(2 * time.Minute)
	w.react()
}

// injureTarget lets some nodes die or fill when they get a replica.
func (w *simWorld) injureTarget(n *simNode) {
	switch w.rng.IntN(60) {
	case 0:
		w.note("node %d goes down in mid-move", n.id)
		n.downUntil = max(n.downUntil, w.within(2*time.Hour))
	case 1:
		w.note("node %d fills in mid-move", n.id)
		w.clutter(n, 1-n.needs/n.capacity)
	}
}

// kill stops a node for good, unless the cluster still misses another one. Two could leave partitions or the catalog without a majority.
func (w *simWorld) kill(n *simNode) {
	if !slices.ContainsFunc(w.nodes, func(other *simNode) bool { return other.downUntil == forever && w.missed(other) }) {
		n.downUntil = forever
	}
}

// missed reports whether a node has a replica or a vote.
func (w *simWorld) missed(n *simNode) bool { return !w.unused(n.id) || w.votes(n.id) }

// loseZone stops the nodes of a zone. Without zones it stops a third of the nodes.
func (w *simWorld) loseZone(n *simNode) {
	until := w.within(3 * time.Hour)
	for _, other := range w.nodes {
		if zone := w.Nodes[n.id].Zone; zone == w.Nodes[other.id].Zone && (zone != "" || other.id%3 == n.id%3) {
			other.downUntil = max(other.downUntil, until)
		}
	}
}

// clutter fills a part of a disk with other files for some hours.
func (w *simWorld) clutter(n *simNode, part float64) {
	n.other, n.clutteredUntil = min(n.other+max(part, 0)*n.capacity, n.capacity), w.within(12*time.Hour)
}

// replace has an operator add a node and remove another one: a dead one, if there is one.
func (w *simWorld) replace(n *simNode) {
	if slices.ContainsFunc(w.nodes, func(n *simNode) bool { return w.Nodes[n.id].Removing }) {
		return
	}
	if dead := slices.IndexFunc(w.nodes, func(n *simNode) bool { return n.downUntil == forever }); dead >= 0 {
		n = w.nodes[dead]
	}
	for p, part := range w.all {
		if slices.Contains(p.Nodes, n.id) && !w.commits(part) {
			n.downUntil = 0 // the cluster would refuse, so the operator repairs the node
			return
		}
	}
	w.addNode(w.Nodes[n.id].Zone)
	w.node(w.LastNode).capacity = n.capacity
	w.checker.health[w.LastNode] = Unknown
	w.do(command{Op: opRemoveNode, Member: &Node{ID: n.id, Removing: true, Successor: w.LastNode * uint64(w.rng.IntN(2))}})
}

func (w *simWorld) setMode(mode Mode) {
	w.note("the mode is %s", mode)
	for p := range w.all {
		if mode == ModeOff && p.ByAutopilot {
			delete(w.checker.piloted, p.Group) // a move that is cancelled does not count
		}
	}
	w.must(command{Op: opSetAutopilot, Mode: mode})
	for p := range w.all {
		if mode == ModeOff && p.ByAutopilot && !slices.Equal(p.Target, p.nodesBeforeMove()) {
			w.fail("a move goes on: %+v", p)
		}
	}
}

// createStream adds a small stream.
func (w *simWorld) createStream(*simNode) {
	if len(w.loads) >= 8 || len(w.staying()) < 3 {
		return
	}
	l := newLoad(w.rng, nil, len(w.loads[0].rates))
	l.change(func(slot int, rate float64) float64 {
		if time.Duration(slot)*forecast.Slot <= w.now {
			return 0
		}
		return rate * 0.05 * simCapacity / l.keeps.Seconds()
	})
	w.addStream(l, 1+w.rng.IntN(6), 3)
}

// calm ends all trouble but the deaths, and keeps the load as it is.
func (w *simWorld) calm() {
	w.note("the load is steady from now on")
	w.steady, w.blindUntil, w.onMove = true, 0, func(*simNode) {}
	for _, n := range w.nodes {
		if n.downUntil != forever {
			n.downUntil = 0
		}
		n.flapsUntil, n.slowUntil, n.unknownUntil, n.clutteredUntil, n.liesUntil = 0, 0, 0, 0, 0
		w.must(command{Op: opDrainNode, Member: &Node{ID: n.id}})
	}
	w.grow()
	w.setMode(ModeOn)
	w.checker.acted = w.now
}

// help does what only an operator can: it enlarges the disks and repairs the nodes that stop a move, and calls off a removal that has no target.
// It reports whether there was anything to do.
func (w *simWorld) help() (helped bool) {
	for p, part := range w.all {
		if p.Target != nil && !w.commits(part) {
			for _, id := range part.voters {
				n := w.node(id)
				n.downUntil, n.capacity, helped = 0, max(n.capacity, 1.1*n.needs), true
			}
		}
	}
	for _, n := range w.nodes {
		if !helped && w.Nodes[n.id].Removing {
			w.checkHomeless(n)
			w.must(command{Op: opRemoveNode, Member: &Node{ID: n.id}})
			return true
		}
	}
	return helped
}
