package catalog

import (
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"
)

// simChecker remembers what the invariants need. They use the model's truth, not the planner's sums.
type simChecker struct {
	// As of the last observation.
	sizes     map[uint64]float64 // by group, as far as a node has reported it
	others    map[uint64]float64 // bytes of other files, by node
	foretold  bool               // some node expects a full disk
	health    map[uint64]Health
	since     map[uint64]time.Duration // from when on this leader has seen that health
	fullSince map[uint64]time.Duration

	piloted map[uint64]time.Duration // when the autopilot last moved each group
	acted   time.Duration            // its last action
}

func newChecker() simChecker {
	return simChecker{sizes: map[uint64]float64{}, others: map[uint64]float64{}, health: map[uint64]Health{}, since: map[uint64]time.Duration{},
		fullSince: map[uint64]time.Duration{}, piloted: map[uint64]time.Duration{}}
}

// slack is how many bytes the checks allow for rounding.
const slack = 1e4

// observed notes the truth at the time of an observation.
func (c *simChecker) observed(w *simWorld, o *Observations) {
	for p, part := range w.all {
		c.sizes[p.Group] = 0
		for i, replica := range part.copies {
			part.copies[i].lacked = replica.lacks
			c.sizes[p.Group] = max(c.sizes[p.Group], float64(o.Nodes[replica.node.id].Replicas[p.Group]))
		}
	}
	anew := w.seen == nil || o.Time.Sub(w.seen.Time) > 2*time.Minute
	c.foretold = false
	for _, n := range w.nodes {
		seen := o.Nodes[n.id]
		if anew || c.health[n.id] != seen.Health {
			c.since[n.id] = w.now
		}
		if anew || !seen.Full {
			c.fullSince[n.id] = w.now
		}
		c.others[n.id], c.health[n.id], c.foretold = n.other, seen.Health, c.foretold || seen.FullAfter > 0
	}
}

// seenFor reports whether the catalog's leader has seen a node with a health for some time.
func (w *simWorld) seenFor(id uint64, h Health, d time.Duration) bool {
	return w.checker.health[id] == h && w.now-w.checker.since[id] >= d
}

func (w *simWorld) informed() bool {
	return w.seen != nil && w.time().Sub(w.seen.Time) <= 2*time.Minute
}

// usage returns the bytes of a disk when all moves have ended, and if all new replicas arrive before an old one leaves.
func (w *simWorld) usage(id uint64) (settled, peak float64) {
	settled, peak = w.checker.others[id], w.checker.others[id]
	for p, part := range w.all {
		size := w.checker.sizes[p.Group]
		for _, c := range part.copies {
			if c.node.id == id && !slices.Contains(p.Joining, id) {
				size -= c.lacked // nobody can know that the observation saw only a part of it
			}
		}
		switch {
		case slices.Contains(p.Wanted(), id):
			settled, peak = settled+size, peak+size
		case slices.Contains(p.nodesBeforeMove(), id):
			peak += size
		}
	}
	return settled, peak
}

// hasRoom reports whether a node could take more bytes without being too full, even if all replicas that it has had stay.
func (w *simWorld) hasRoom(n *simNode, bytes float64) bool {
	_, peak := w.usage(n.id)
	for p := range w.all {
		if !slices.Contains(p.nodesBeforeMove(), n.id) && !slices.Contains(p.Wanted(), n.id) {
			peak += float64(w.seen.Nodes[n.id].Replicas[p.Group])
		}
	}
	return w.Nodes[n.id].acceptsReplicas() && w.checker.health[n.id] == Well && !w.Mark(n.id).Slow && peak+bytes+slack < 0.8*n.capacity
}

// crowd returns how many pairs of nodes share a zone.
func (w *simWorld) crowd(nodes []uint64) (pairs int) {
	for i, a := range nodes {
		for _, b := range nodes[:i] {
			if zone := w.Nodes[a].Zone; zone != "" && zone == w.Nodes[b].Zone {
				pairs++
			}
		}
	}
	return pairs
}

// checkAdvice checks that only ModeOn acts, and that ModeAdvise names what ModeOn does.
func (w *simWorld) checkAdvice(steps []Step) {
	mode := w.CurrentAutopilot().Mode
	for _, s := range steps {
		if s.Status == StatusDue && s.Kind != KindGiveUp && mode != ModeOn {
			w.fail("mode %s acts: %+v", mode, s)
		}
	}
	if mode != ModeAdvise {
		return
	}
	on, _ := step(w.State, &command{Op: opSetAutopilot, Mode: ModeOn})
	if would, does := deeds(steps), deeds(Decide(on, w.seen, w.time())); !reflect.DeepEqual(would, does) {
		w.fail("the advice is %+v, and the autopilot does %+v", would, does)
	}
}

// checkForecasts checks that a forecast, right or wrong, changes no action but a rate limit, and that a step for a filling disk says how long is left.
func (w *simWorld) checkForecasts(steps []Step) {
	if !w.checker.foretold || w.seen == nil {
		return
	}
	blind := *w.seen
	blind.Nodes = make(map[uint64]Observed)
	for id, n := range w.seen.Nodes {
		n.FullAfter = 0
		blind.Nodes[id] = n
	}
	moving := func(steps []Step) []Action {
		return deeds(slices.DeleteFunc(slices.Clone(steps), func(s Step) bool { return s.Kind == KindFlood }))
	}
	if with, without := moving(steps), moving(Decide(w.State, &blind, w.time())); !reflect.DeepEqual(with, without) {
		w.fail("with forecasts it does %+v, and without %+v", with, without)
	}
	for _, s := range steps {
		if s.Kind == KindDiskFills && s.Status != StatusDoing && w.seen.Nodes[s.Node].FullAfter > 0 && !strings.Contains(s.Reason, "has room for about") {
			w.fail("%+v does not say how long is left", s)
		}
	}
}

// deeds returns the actions that are due or would be, without their sentences.
func deeds(steps []Step) (all []Action) {
	for _, s := range steps {
		if s.Status == StatusDue || s.Status == StatusWould {
			all = append(all, Action{Kind: s.Kind, Node: s.Node, Shifts: s.Shifts, Stream: s.Stream, Throttle: s.Throttle})
		}
	}
	return all
}

// checkAction checks an action before the catalog applies it.
func (w *simWorld) checkAction(a *Action) {
	if w.checker.acted = w.now; !w.informed() {
		w.fail("it acts on old observations")
	}
	switch a.Kind {
	case KindGiveUp, KindNodeBack:
		for _, sh := range a.Shifts {
			delete(w.checker.piloted, sh.Group)
		}
		return
	case KindFlood, KindFloodOver: // they move nothing
		return
	case KindDiskWell:
		if !w.seenFor(a.Node, Well, 30*time.Minute) {
			w.fail("leaderships come back early")
		}
		return
	case KindDiskSlow:
		if !w.seenFor(a.Node, Slow, 5*time.Minute) || slices.ContainsFunc(w.nodes, func(n *simNode) bool { return w.Mark(n.id).Slow }) {
			w.fail("leaderships leave early, or leave two nodes")
		}
	case KindNodeDown:
		if !w.seenFor(a.Node, Down, 15*time.Minute) && !(w.Mark(a.Node).Lost && w.seenFor(a.Node, Down, 0)) || w.Nodes[a.Node].Drained {
			w.fail("replicas leave a node that is drained, or has not been down for long")
		}
		for p := range w.all {
			if slices.ContainsFunc(p.nodesBeforeMove(), func(id uint64) bool { return id != a.Node && w.checker.health[id] == Down }) {
				w.fail("replicas leave a node while another one of %v is down", p.Nodes)
			}
		}
	case KindDiskFills:
		if settled, _ := w.usage(a.Node); settled+slack < 0.8*w.node(a.Node).capacity {
			w.fail("it overshoots: node %d needs only %.0f GB", a.Node, settled/1e9)
		}
		for p := range w.all {
			if slices.Contains(p.nodesBeforeMove(), a.Node) && !slices.Contains(p.Wanted(), a.Node) {
				w.fail("a second replica leaves node %d", a.Node)
			}
		}
	}
	if w.Rebalance && (a.Kind == KindDiskFills || a.Kind == KindZone) {
		w.fail("it works against the rebalance")
	}
	for p := range w.all {
		stuck := w.seen.Stopped[p.Group] || slices.ContainsFunc(p.Joining, func(id uint64) bool { return !w.seen.Nodes[id].answers() })
		if p.Target != nil && !p.ByAutopilot && !stuck {
			w.fail("it does not wait for the operator")
		}
	}
	for _, sh := range a.Shifts {
		w.checkShift(a, sh)
	}
}

func (w *simWorld) checkShift(a *Action, sh Shift) {
	added := without(sh.To, sh.From...)
	if len(added) != 1 || !slices.Equal(without(sh.From, sh.To...), []uint64{a.Node}) {
		w.fail("%v does not replace the replica on node %d", sh, a.Node)
	}
	if h := w.checker.health[added[0]]; h != Well && h != Slow || w.seen.Stopped[sh.Group] {
		w.fail("%v cannot end", sh)
	}
	last, moved := w.checker.piloted[sh.Group]
	if w.checker.piloted[sh.Group] = w.now; moved && w.now-last < simDay && a.Kind != KindNodeDown {
		w.fail("group %d moves again after %v", sh.Group, w.now-last)
	}
	if a.Kind != KindNodeDown {
		if worse := w.crowd(sh.To) - w.crowd(sh.From); worse > 0 || worse == 0 && a.Kind == KindZone {
			w.fail("%v is bad for the zones", sh)
		}
		return
	}
	_, p := w.partition(sh.Group)
	if slices.Contains(p.nodesBeforeMove(), added[0]) {
		return
	}
	earlier := 0.0 // the replicas that may have taken the room
	for other := range w.all {
		if size := w.checker.sizes[other.Group]; slices.Contains(other.Wanted(), a.Node) && size+slack >= w.checker.sizes[p.Group] {
			earlier += size
		}
	}
	for _, n := range w.nodes {
		if !slices.Contains(p.Nodes, n.id) && !slices.Contains(p.Leaving, n.id) && w.crowd(append(without(sh.From, a.Node), n.id)) < w.crowd(sh.To) && w.hasRoom(n, earlier) {
			w.fail("%v shares a zone, and node %d has room", sh, n.id)
		}
	}
}

// checkEffect checks what an action has done to the catalog.
func (w *simWorld) checkEffect(before *State, a *Action) {
	if !maps.Equal(before.Nodes, w.Nodes) || len(before.living) != len(w.living) {
		w.fail("the autopilot has changed nodes or streams")
	}
	for i, st := range w.living {
		old := before.living[i]
		if st.Replicas != old.Replicas || st.Retention != old.Retention || st.RateLimit != old.RateLimit {
			w.fail("the autopilot has changed stream %s", st.Name)
		}
		for k := range st.Partitions {
			if p := &st.Partitions[k]; len(p.Wanted()) != int(st.Replicas) || len(without(old.Partitions[k].Nodes, p.Nodes...)) > 0 {
				w.fail("a partition loses a replica: %+v", p)
			}
		}
	}
	for _, sh := range a.Shifts {
		if _, p := w.partition(sh.Group); !slices.Equal(p.Wanted(), sh.To) {
			w.fail("the catalog leaves out %v", sh)
		}
		if a.Kind == KindGiveUp {
			continue
		}
		to := w.node(without(sh.To, sh.From...)[0])
		w.checkPlanned([]uint64{to.id})
		limit := 0.8
		if source, _ := w.usage(a.Node); a.Kind == KindDiskFills {
			limit = max(limit, source/w.node(a.Node).capacity)
		}
		if settled, _ := w.usage(to.id); settled > limit*to.capacity+slack {
			w.fail("%v makes node %d %.1f%% full", sh, to.id, 100*settled/to.capacity)
		}
	}
}

// checkPlanned checks that the nodes can hold the new replicas that they have just been given.
func (w *simWorld) checkPlanned(targets []uint64) {
	for _, id := range targets {
		if _, peak := w.usage(id); w.informed() && w.seen.Nodes[id].Capacity > 0 && peak > w.node(id).capacity+slack {
			w.fail("moves fill the disk of node %d with %.0f GB", id, peak/1e9)
		}
	}
}

// checkArrival checks a move that ends.
func (w *simWorld) checkArrival(p *Partition, part *simPart) {
	if down := w.down(); p.ByAutopilot && len(without(p.Target, down...)) < len(without(part.voters, down...)) {
		w.fail("group %d loses a live replica from %v to %v", p.Group, part.voters, p.Target)
	}
}

// checkPlacement checks that a new stream avoids bad nodes and shared zones as far as it can.
func (w *simWorld) checkPlacement(st *Stream, full []uint64) {
	var good []uint64
	for _, n := range w.nodes {
		if w.Nodes[n.id].acceptsReplicas() && w.up(n) && !slices.Contains(full, n.id) {
			good = append(good, n.id)
		}
	}
	for _, p := range st.Partitions {
		for _, id := range p.Nodes {
			for _, other := range without(good, p.Nodes...) {
				if !slices.Contains(good, id) || w.crowd(append(without(p.Nodes, id), other)) < w.crowd(p.Nodes) {
					w.fail("a new partition is on %v, and node %d is better than node %d", p.Nodes, other, id)
				}
			}
		}
	}
}

// checkProgress checks that no move waits for long for a node that is down or full, and that a lost node does not vote if another one can.
func (w *simWorld) checkProgress() {
	if w.seen == nil || !w.seen.Time.Equal(w.time()) {
		return
	}
	for p := range w.all {
		for _, id := range p.Joining {
			if slices.Contains(p.Target, id) && (w.seenFor(id, Down, 15*time.Minute) || w.checker.fullSince[id] < w.now) {
				w.fail("group %d still waits for node %d", p.Group, id)
			}
		}
	}
	for _, n := range w.nodes {
		if w.Mark(n.id).Lost && !w.up(n) && w.votes(n.id) && w.spareVoter() {
			w.fail("node %d is lost and votes: %v", n.id, w.members)
		}
	}
}

func (w *simWorld) spareVoter() bool {
	return slices.ContainsFunc(w.nodes, func(n *simNode) bool { return w.up(n) && w.Nodes[n.id].stays() && !w.votes(n.id) && !w.Mark(n.id).Lost })
}

// checkRest checks a cluster in which nothing has happened for a day.
func (w *simWorld) checkRest() {
	if !w.Settled() {
		w.fail("a move has not ended")
	}
	if all, running := w.voters(); all != w.Voters() || running < all && w.spareVoter() {
		w.fail("the catalog has the members %v, and %v are down", w.members, w.down())
	}
	if left := w.CurrentAutopilot().Throttles; len(left) > 0 {
		w.fail("nobody publishes, and streams have the limits %v", left)
	}
	steps := Decide(w.State, w.seen, w.time())
	explained := func(kind Kind, id uint64) bool {
		return slices.ContainsFunc(steps, func(s Step) bool { return s.Kind == kind && s.Node == id && s.Status == StatusCannot })
	}
	for _, n := range w.nodes {
		switch mark := w.Mark(n.id); {
		case w.up(n) && (mark.Slow || mark.Lost):
			w.fail("node %d is well and has the mark %+v", n.id, mark)
		case w.up(n) && n.needs > 0.8*n.capacity+slack && !explained(KindDiskFills, n.id):
			w.fail("node %d is too full, and the autopilot says %+v", n.id, steps)
		}
	}
	down := w.down()
	for p, part := range w.all {
		live := without(p.Nodes, down...)
		for _, id := range without(p.Nodes, live...) {
			if !explained(KindNodeDown, id) {
				w.fail("node %d is down and has group %d, and the autopilot says %+v", id, p.Group, steps)
			}
		}
		if !w.commits(part) || len(live) == len(p.Nodes) && w.crowd(live) == 0 {
			continue
		}
		for _, n := range w.nodes {
			if slices.Contains(p.Nodes, n.id) || !w.up(n) || n.needs+part.size > 0.8*n.capacity-slack {
				continue
			}
			if len(live) < len(p.Nodes) {
				w.fail("group %d has only %v, and node %d has room", p.Group, live, n.id)
			}
			if slices.ContainsFunc(live, func(id uint64) bool { return w.crowd(append(without(live, id), n.id)) < w.crowd(live) }) {
				w.fail("group %d shares a zone on %v, and node %d has room", p.Group, live, n.id)
			}
		}
	}
}

// checkHomeless checks that no node can take a replica of a node that is being removed.
func (w *simWorld) checkHomeless(leaves *simNode) {
	successor := w.Nodes[leaves.id].Successor
	for p, part := range w.all {
		for _, n := range w.nodes {
			allowed := successor == 0 || n.id == successor || slices.Contains(p.Nodes, successor)
			if allowed && slices.Contains(p.Nodes, leaves.id) && !slices.Contains(p.Nodes, n.id) && w.up(n) && n.needs+part.size+slack < n.capacity {
				w.fail("the removal of node %d stands still, and node %d can take %+v", leaves.id, n.id, p)
			}
		}
	}
}
