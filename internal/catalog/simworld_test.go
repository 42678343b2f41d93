package catalog

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/forecast"
	"github.com/tidewire/tidewire/raft"
)

var defaultLimits = Limits{DownAfter: 15 * time.Minute, SlowAfter: 5 * time.Minute, LiftAfter: 30 * time.Minute, Fill: 0.8, MoveRate: 50 << 20,
	SegmentBytes: 64 << 20}

// simEpoch is the time at which the clock of a simulation is 0.
var simEpoch = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

const (
	simCapacity = 1e12 // bytes of a usual disk
	forever     = time.Duration(math.MaxInt64)
)

// simWorld is a cluster with a real catalog, and with a model of its disks, its Raft groups and its clock.
//
// All replicas of a partition have the size that its load and retention give it, apart from those that are being copied. A disk is full while
// its replicas need more than it has: publishers do not give up.
type simWorld struct {
	*testing.T
	*State
	rng       *rand.Rand
	forecasts bool // the nodes say when their disks are full
	warns     bool // they do, but only from the present rates
	now       time.Duration
	steady    bool // the sizes of the partitions stay as they are

	nodes   []*simNode // by id, without those that have left
	loads   []*simLoad
	parts   map[uint64]*simPart // by group
	members []raft.Member       // of the catalog's Raft group

	voted        *State // vote has nothing to do until this changes, or the nodes that are down do
	votedWithout []uint64

	seen       *Observations
	blindUntil time.Duration // no observation arrives before
	busyUntil  time.Duration // the clock makes small steps until then
	onMove     func(target *simNode)

	checker simChecker
	score   simScore
	diary   []string // the last events, for a failure
}

// simNode is a machine. Each trouble lasts until its time.
type simNode struct {
	id       uint64
	capacity float64
	other    float64 // bytes of other files
	needs    float64 // bytes of these and of all replicas

	downUntil, flapsUntil, slowUntil, unknownUntil, clutteredUntil, liesUntil time.Duration

	lie        time.Duration // its FullAfter until liesUntil
	forecaster simForecaster
	warned     bool // the last observation has found that it is full within fullSoon
}

// simPart is a Raft group.
type simPart struct {
	load   int     // index in simWorld.loads
	share  float64 // of that load
	size   float64
	voters []uint64
	copies []simCopy
}

// simCopy is a replica on a disk.
type simCopy struct {
	node   *simNode
	lacks  float64 // bytes that remain to be copied
	lacked float64 // at the last observation
}

// simScore is what has happened in a run.
type simScore struct {
	full   time.Duration // for so long some disk was full
	copied float64
	moves  int
	kinds  map[Kind]int // actions

	limits    int           // that streams have got while they had none
	held      float64       // bytes that publishers have had to hold back
	throttled time.Duration // summed over the streams
}

// newWorld returns a cluster without streams. With zones above 0, the nodes are in that many zones.
func newWorld(t *testing.T, seed uint64, count, zones int) *simWorld {
	w := &simWorld{T: t, State: newState(), rng: rand.New(rand.NewPCG(seed, 43)), parts: map[uint64]*simPart{}, onMove: func(*simNode) {},
		members: []raft.Member{{Server: "1.1", Voter: true}}, score: simScore{kinds: map[Kind]int{}}, checker: newChecker()}
	for i := range count {
		zone := ""
		if zones > 0 {
			zone = string(rune('a' + i%zones))
		}
		w.addNode(zone)
	}
	w.vote()
	return w
}

func (w *simWorld) time() time.Time { return simEpoch.Add(w.now) }

func (w *simWorld) note(format string, args ...any) {
	w.diary = append(w.diary[max(len(w.diary)-40, 0):], fmt.Sprintf("%v: ", w.now)+fmt.Sprintf(format, args...))
}

func (w *simWorld) fail(format string, args ...any) {
	w.Helper()
	w.Fatalf("at %v: %s\nbefore that:\n%s", w.now, fmt.Sprintf(format, args...), strings.Join(w.diary, "\n"))
}

// do applies a command to the catalog.
func (w *simWorld) do(cmd command) result {
	cmd.Now = w.time().UnixMilli()
	next, r := step(w.State, &cmd)
	w.State = next
	return r
}

func (w *simWorld) must(cmd command) result {
	w.Helper()
	r := w.do(cmd)
	if r.err != nil {
		w.fail("%s: %v", cmd.Op, r.err)
	}
	return r
}

func (w *simWorld) addNode(zone string) {
	id := w.LastNode + 1
	address := fmt.Sprintf("n%d:1", id)
	if id > 1 {
		w.must(command{Op: opAddNode, Member: &Node{Address: address}})
	}
	w.must(command{Op: opAnnounce, Member: &Node{ID: id, Incarnation: 1, Address: address, Boot: 1, Run: "r", Formats: NewestFormat, Zone: zone}})
	w.nodes = append(w.nodes, &simNode{id: id, capacity: simCapacity})
}

func (w *simWorld) node(id uint64) *simNode {
	i, _ := slices.BinarySearchFunc(w.nodes, id, func(n *simNode, id uint64) int { return int(n.id) - int(id) })
	return w.nodes[i]
}

// addStream creates a stream whose partitions get uneven shares of a load.
func (w *simWorld) addStream(load *simLoad, partitions int, replicas uint8) {
	name := fmt.Sprint("s", len(w.loads))
	cmd := command{Op: opCreate, Node: 1, Create: &StreamSpec{Name: name, Subjects: []string{name}, Partitions: uint32(partitions), Replicas: replicas}}
	cmd.Create.Retention.MaxAge = load.keeps
	full := w.TooFull(w.seen, w.time())
	w.addPlacementHints(&cmd, w.down(), full)
	st, sum := w.must(cmd).stream, 0.0
	w.checkPlacement(st, full)
	for _, p := range st.Partitions {
		part := &simPart{load: len(w.loads), share: math.Exp(1.2 * w.rng.NormFloat64()), voters: p.Nodes}
		for _, id := range p.Nodes {
			part.copies = append(part.copies, simCopy{node: w.node(id)})
		}
		w.parts[p.Group], sum = part, sum+part.share
	}
	for _, p := range st.Partitions {
		w.parts[p.Group].share /= sum
	}
	w.loads = append(w.loads, load)
}

// scale gives the loads the unit with which they fill a part of all disks together at their peak before a time.
func (w *simWorld) scale(fill float64, until time.Duration) {
	var peak, capacity float64
	for at := time.Duration(0); at < until; at += forecast.Slot {
		sum := 0.0
		for i, l := range w.loads {
			sum += l.size(at) * float64(w.Stream(fmt.Sprint("s", i)).Replicas)
		}
		peak = max(peak, sum)
	}
	for _, n := range w.nodes {
		capacity += n.capacity
	}
	for _, l := range w.loads {
		l.change(func(_ int, rate float64) float64 { return rate * fill * capacity / peak })
	}
}

// all yields each partition of the catalog with its model.
func (w *simWorld) all(yield func(*Partition, *simPart) bool) {
	for _, st := range w.living {
		for i := range st.Partitions {
			if p := &st.Partitions[i]; !yield(p, w.parts[p.Group]) {
				return
			}
		}
	}
}

func (w *simWorld) health(n *simNode) Health {
	switch {
	case w.now < n.downUntil, w.now < n.flapsUntil && w.now/(7*time.Minute)%3 > 0:
		return Down
	case w.now < n.unknownUntil:
		return Unknown
	case w.now < n.slowUntil:
		return Slow
	}
	return Well
}

func (w *simWorld) up(n *simNode) bool { return w.health(n) != Down }

// stores reports whether a node takes records.
func (w *simWorld) stores(n *simNode) bool { return w.up(n) && n.needs < n.capacity }

func (w *simWorld) down() (ids []uint64) {
	for _, n := range w.nodes {
		if !w.up(n) {
			ids = append(ids, n.id)
		}
	}
	return ids
}

// commits reports whether most voters of a partition take records.
func (w *simWorld) commits(part *simPart) bool {
	count := 0
	for _, c := range part.copies {
		if w.stores(c.node) && slices.Contains(part.voters, c.node.id) {
			count++
		}
	}
	return count > len(part.voters)/2
}

// run lets time pass. It calls each after each step of the clock, if the catalog has a leader.
func (w *simWorld) run(until time.Duration, each func()) {
	for w.now < until {
		passed := forecast.Step
		switch {
		case w.now < w.busyUntil:
			passed = time.Minute
		case w.steady:
			passed = time.Hour
		}
		if w.seen != nil && w.now >= w.blindUntil && w.seen.Time.Equal(w.time()) && passed > time.Minute {
			skipped := *w.seen // the observations in between find the same
			skipped.Time = w.time().Add(passed - time.Minute)
			w.seen = &skipped
		}
		w.now += passed
		w.publish(passed)
		w.grow()
		if slices.ContainsFunc(w.nodes, func(n *simNode) bool { return w.up(n) && !w.stores(n) }) {
			w.score.full += passed
		}
		if !w.led() {
			w.seen = nil
			continue
		}
		w.copy(passed)
		if w.now >= w.blindUntil {
			w.observe()
			w.react()
		}
		w.vote()
		w.checkProgress()
		each()
	}
}

// hurry has the clock make small steps for a while.
func (w *simWorld) hurry(d time.Duration) { w.busyUntil = max(w.busyUntil, w.now+d) }

// grow sets the sizes of the partitions, and what the disks need for them.
func (w *simWorld) grow() {
	for _, n := range w.nodes {
		if w.now >= n.clutteredUntil {
			n.other = 0
		}
		n.needs = n.other
	}
	for _, part := range w.all {
		if l := w.loads[part.load]; !w.steady {
			part.size = math.Round(part.share * l.size(w.now))
		}
		for _, c := range part.copies {
			c.node.needs += max(part.size-c.lacks, 0)
		}
	}
}

// copy has the nodes do what the catalog tells them. The leader of a partition shares Limits.MoveRate among the new replicas that it sends.
func (w *simWorld) copy(passed time.Duration) {
	sending := make(map[*simNode][]*simCopy)
	var changing []uint64
	for p, part := range w.all {
		if p.Target == nil && p.Leaving == nil {
			continue
		}
		changing = append(changing, p.Group)
		for _, id := range p.Joining {
			if !slices.ContainsFunc(part.copies, func(c simCopy) bool { return c.node.id == id }) {
				part.copies = append(part.copies, simCopy{node: w.node(id), lacks: max(part.size, 1)})
			}
		}
		for i := range part.copies {
			if c := &part.copies[i]; c.lacks > 0 && slices.Contains(p.Target, c.node.id) && w.stores(c.node) && w.commits(part) {
				leader := w.node(part.voters[slices.IndexFunc(part.voters, func(id uint64) bool { return w.stores(w.node(id)) })])
				sending[leader] = append(sending[leader], c)
			}
		}
	}
	for _, leader := range w.nodes {
		for _, c := range sending[leader] {
			bytes := math.Round(float64(defaultLimits.MoveRate) * min(passed, time.Minute).Seconds() / float64(len(sending[leader])))
			if w.health(c.node) == Slow {
				bytes = math.Round(bytes / 4)
			}
			bytes = min(bytes, c.lacks)
			c.lacks, c.node.needs, w.score.copied = c.lacks-bytes, c.node.needs+bytes, w.score.copied+bytes
			w.hurry(time.Minute)
		}
	}
	for _, group := range changing {
		w.finish(group)
	}
	if changing != nil {
		w.grow()
	}
}

// finish ends the move of a partition if its new replicas have caught up, and removes the old ones.
func (w *simWorld) finish(group uint64) {
	_, p := w.partition(group)
	part := w.parts[group]
	ready := func(id uint64) bool {
		return slices.Contains(part.voters, id) || slices.ContainsFunc(part.copies, func(c simCopy) bool { return c.node.id == id && c.lacks == 0 && w.stores(c.node) })
	}
	if p.Target != nil && w.commits(part) && !slices.ContainsFunc(p.Target, func(id uint64) bool { return !ready(id) }) {
		w.checkArrival(p, part)
		part.voters = p.Target
		w.must(command{Op: opMoved, Group: group, Target: p.Target, Since: p.Since})
		w.note("group %d is on %v", group, p.Target)
		w.react()
		_, p = w.partition(group)
	}
	for _, id := range p.Leaving {
		if w.Nodes[id] != nil && w.up(w.node(id)) {
			part.copies = slices.DeleteFunc(part.copies, func(c simCopy) bool { return c.node.id == id })
			w.must(command{Op: opReplicaRemoved, Group: group, Node: id})
			w.react()
		}
	}
}

// observe does what the judge of health does.
func (w *simWorld) observe() {
	o := &Observations{Time: w.time(), Nodes: make(map[uint64]Observed, len(w.nodes)), Stopped: map[uint64]bool{}, Limits: defaultLimits}
	replicas, shares := make([]map[uint64]int64, w.LastNode+1), make([][]float64, w.LastNode+1)
	for _, n := range w.nodes {
		replicas[n.id], shares[n.id] = make(map[uint64]int64, w.State.loads[n.id].replicas), make([]float64, len(w.loads))
	}
	for p, part := range w.all {
		if !w.commits(part) {
			o.Stopped[p.Group] = true
		}
		for _, c := range part.copies {
			n, r := c.node, int64(max(part.size-c.lacks, 0))
			if n.needs > n.capacity {
				r = int64(float64(r) * max(n.capacity-n.other, 0) / (n.needs - n.other + 1))
			}
			if c.lacks == 0 {
				shares[n.id][part.load] += part.share
			}
			replicas[n.id][p.Group] = r
		}
	}
	for _, n := range w.nodes {
		seen := Observed{Health: w.health(n), Votes: w.votes(n.id)}
		if seen.Health == Well || seen.Health == Slow {
			seen.Used, seen.Capacity, seen.Full, seen.Replicas = int64(min(n.needs, n.capacity)), int64(n.capacity), !w.stores(n), replicas[n.id]
			if seen.FullAfter, seen.Filling = w.fullAfter(n, shares[n.id]); w.now < n.liesUntil {
				seen.FullAfter = n.lie
			}
			if seen.Full {
				seen.FullAfter = 0
			}
		}
		o.Nodes[n.id] = seen
	}
	w.observeTraffic(o)
	w.checker.observed(w, o)
	o.Continue(w.seen)
	w.seen = o
}

// react does what the catalog's leader does, until the catalog rests.
func (w *simWorld) react() {
	for round := 0; ; round++ {
		before := w.State
		steps := Decide(w.State, w.seen, w.time())
		w.checkAdvice(steps)
		w.checkForecasts(steps)
		for _, s := range steps {
			if s.Status == StatusDue {
				w.act(s.Action)
			}
		}
		if !w.Settled() {
			w.plan()
		}
		if w.State == before {
			return
		}
		if w.hurry(time.Minute); round > 200 {
			w.fail("the catalog never rests")
		}
	}
}

func (w *simWorld) act(a Action) {
	w.note("%s %s %v", a.Reason, a.Change, a.Shifts)
	w.checkAction(&a)
	before := w.State
	w.must(command{Op: opAct, Action: &a})
	w.checkEffect(before, &a)
	if w.score.kinds[a.Kind]++; a.Kind == KindFlood && before.Throttle(a.Stream).Rate == 0 {
		w.score.limits++
	}
	for _, sh := range a.Shifts {
		if a.Kind != KindGiveUp {
			w.began(without(sh.To, sh.From...))
		}
	}
}

func (w *simWorld) plan() {
	moves, forget, balanced := w.PlanWith(w.seen, w.time(), MovesAtOnce, w.down()...)
	for _, m := range moves {
		_, p := w.partition(m.Group)
		w.note("the plan moves group %d from %v to %v", m.Group, p.Wanted(), m.Target)
		w.must(command{Op: opMoveReplicas, Moves: []Move{m}})
		w.checkPlanned(without(m.Target, p.Nodes...))
		w.began(without(m.Target, p.Nodes...))
	}
	for _, id := range forget {
		w.must(command{Op: opForgetNode, Member: &Node{ID: id}})
		w.nodes = slices.DeleteFunc(w.nodes, func(n *simNode) bool { return n.id == id })
		for _, part := range w.all {
			part.copies = slices.DeleteFunc(part.copies, func(c simCopy) bool { return c.node.id == id })
		}
	}
	if balanced {
		w.must(command{Op: opRebalance})
	}
}

func (w *simWorld) began(targets []uint64) {
	for _, id := range targets {
		w.score.moves++
		w.onMove(w.node(id))
	}
}
