package catalog

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tidewire/tidewire/internal/text/prose"
)

// MovesAtOnce is how many partitions of a cluster move at the same time.
const MovesAtOnce = 8

// Status says what becomes of an action.
type Status string

// The values of Status.
const (
	StatusDue    Status = "due"    // the caller of Decide carries it out
	StatusDoing  Status = "doing"  // it has begun
	StatusWould  Status = "would"  // it would be due if the autopilot were on
	StatusWaits  Status = "waits"  // it may be due later
	StatusCannot Status = "cannot" // an operator has to help
)

// Step is an action and what becomes of it.
type Step struct {
	Action
	Status Status `json:"status"`
}

// Decide returns what the autopilot does, would do and cannot do. The catalog's leader calls it again and again, and passes the steps that are due to
// Act, in their order. Without fresh observations it returns nothing. o may be nil.
//
// No step removes a node, changes a number of replicas or deletes a record. Unless the mode is ModeOn, only steps of KindGiveUp are due. Such
// a step comes alone, because it changes what the other rules would count on.
//
// The result depends only on the arguments.
func Decide(s *State, o *Observations, now time.Time) []Step {
	if !o.fresh(now) {
		return nil
	}
	d := &decider{planner: newPlanner(s, MovesAtOnce, nil), now: now, mode: s.CurrentAutopilot().Mode, gaining: map[uint64]bool{}, losing: map[uint64]bool{}}
	d.measure(o)
	for _, id := range d.nodes {
		if n := o.Nodes[id]; !n.answers() || n.Capacity == 0 {
			d.down = append(d.down, id)
		}
	}
	if d.giveUp() || d.mode == ModeOff {
		return d.steps
	}
	for _, part := range d.parts {
		if part.moves {
			d.noteMove(part)
		}
		if part.moves && d.seen.Stopped[part.Group] { // it copies nothing, so it need not keep another move waiting
			d.room++
		}
	}
	d.waitsFor = d.obstacle()
	d.limitFloods()
	d.showMoves()
	d.replaceDown()
	d.spareSlow()
	if d.Rebalance && d.waitsFor == "" { // even if it is stuck: it would undo the moves below, and these would keep it from ending
		d.waitsFor = rebalanceEnds
	}
	d.relieveDisks()
	d.separateZones()
	return d.steps
}

// decider applies the rules of the autopilot. The planner's down has all nodes that cannot take a replica now.
type decider struct {
	*planner
	now      time.Time
	mode     Mode
	waitsFor string // what keeps the autopilot from beginning anything; empty: nothing
	steps    []Step

	gaining, losing map[uint64]bool // the nodes to which, and from which, a replica is moving
}

// noteMove sets gaining and losing for a partition that moves.
func (d *decider) noteMove(part *planned) {
	for _, id := range without(part.want, part.old()...) {
		d.gaining[id] = true
	}
	for _, id := range without(part.old(), part.want...) {
		d.losing[id] = true
	}
}

const rebalanceEnds = "the rebalance has ended"

// obstacle returns what the autopilot has to wait for, or "".
func (d *decider) obstacle() string {
	if d.seen.Mixed {
		return "all nodes run the same version"
	}
	if !d.operatorMoves() {
		return ""
	}
	for _, id := range d.nodes {
		if d.Nodes[id].Removing {
			return fmt.Sprintf("node %d has left the cluster", id)
		}
	}
	if d.Rebalance {
		return rebalanceEnds
	}
	return "the moves that an operator has asked for have ended"
}

// operatorMoves reports whether a change that an operator has asked for goes on. One that is stuck does not count: it may wait for the very node
// that the autopilot has to replace.
func (d *decider) operatorMoves() bool {
	if d.Settled() {
		return false
	}
	if slices.ContainsFunc(d.parts, func(part *planned) bool {
		return part.Target != nil && !part.ByAutopilot && !d.seen.Stopped[part.Group] &&
			!slices.ContainsFunc(part.Joining, func(id uint64) bool { return slices.Contains(part.want, id) && !d.seen.Nodes[id].answers() })
	}) {
		return true
	}
	moves, forget, balanced := d.PlanWith(d.seen, d.now, MovesAtOnce, d.down...)
	return len(moves)+len(forget) > 0 || balanced
}

// mine reports whether the autopilot may move a partition, because no change of an operator concerns it.
func (d *decider) mine(part *planned) bool {
	return (part.Target == nil || part.ByAutopilot) && d.fits(part.stream, part.want)
}

// say adds a step that changes nothing.
func (d *decider) say(status Status, kind Kind, node uint64, reason, format string, args ...any) {
	d.steps = append(d.steps, Step{Action{Kind: kind, Node: node, Reason: reason, Change: fmt.Sprintf(format, args...)}, status})
}

// begin adds a step that is due if the autopilot is on and nothing is in its way. change begins with a verb whose third person ends in s.
func (d *decider) begin(a Action, change string) {
	verb, rest, _ := strings.Cut(change, " ")
	switch {
	case d.waitsFor != "":
		d.say(StatusWaits, a.Kind, a.Node, a.Reason, "The autopilot waits until %s.", d.waitsFor)
	case d.mode == ModeOn:
		a.Change = fmt.Sprintf("The autopilot %ss %s.", verb, rest)
		d.steps = append(d.steps, Step{a, StatusDue})
	default:
		a.Change = fmt.Sprintf("The autopilot would %s.", change)
		d.steps = append(d.steps, Step{a, StatusWould})
	}
}

// replace plans to move the replica of a partition from one node to another.
func (d *decider) replace(part *planned, from, to uint64) Shift {
	before := part.want
	d.move(part, append(without(part.want, from), to))
	d.noteMove(part)
	return Shift{part.Group, before, part.want}
}

// showMoves adds a step for each single replica that the autopilot is moving.
func (d *decider) showMoves() {
	for _, part := range d.parts {
		if !part.ByAutopilot {
			continue
		}
		for _, a := range slices.Backward(d.CurrentAutopilot().Actions) {
			if (a.Kind == KindDiskFills || a.Kind == KindZone) && a.Time == part.Piloted && a.Shifts[0].Group == part.Group && slices.Equal(a.Shifts[0].To, part.Target) {
				d.steps = append(d.steps, Step{a, StatusDoing})
			}
		}
	}
}

// giveUp ends the moves to a node that has been down for long, or has no room for the rest. It does so for the moves of operators too, and in
// every mode, because these moves would never end. It reports whether there is such a node. The next plan or decision looks for another one.
func (d *decider) giveUp() bool {
	for _, id := range d.nodes {
		a := Action{Kind: KindGiveUp, Node: id}
		switch {
		case d.longDown(id):
			a.Reason = d.downFor(id)
		case !d.disks[id].holds(0):
			a.Reason = fmt.Sprintf("The disk of node %d has no room for the replicas that are moving there.", id)
		default:
			continue
		}
		for _, part := range d.held[id] {
			if slices.Contains(part.Joining, id) {
				a.Shifts = append(a.Shifts, Shift{part.Group, part.want, part.old()})
			}
		}
		if len(a.Shifts) > 0 {
			a.Change = fmt.Sprintf("The cluster stops moving %s there.", prose.Plural(len(a.Shifts), "replica"))
			d.steps = append(d.steps, Step{a, StatusDue})
			return true
		}
	}
	return false
}

// downFor says for how long a node has been down. A new leader of the catalog does not know that of a node that is lost already.
func (d *decider) downFor(node uint64) string {
	switch lasted := prose.Roughly(d.seen.lasted(node, Down)); {
	case d.seen.Nodes[node].Hangs:
		return fmt.Sprintf("The disk of node %d hangs, so the node has counted as down for %s.", node, lasted)
	case d.Mark(node).Lost && !d.longDown(node):
		return fmt.Sprintf("Node %d is still down.", node)
	default:
		return fmt.Sprintf("Node %d has been down for %s.", node, lasted)
	}
}

// copying describes a copy of bytes to some nodes, such as "(310 GiB) to nodes 2 and 5, which takes about 53 minutes".
func (d *decider) copying(bytes float64, to []uint64) string {
	said := fmt.Sprintf("(%s) to %s", prose.Size(int64(bytes)), nodeNames(to))
	if d.seen.MoveRate > 0 {
		if takes := time.Duration(bytes / float64(d.seen.MoveRate) / float64(min(len(to), MovesAtOnce)) * float64(time.Second)); takes >= time.Minute {
			said += ", which takes about " + prose.Roughly(takes)
		}
	}
	return said
}

// nodeNames names nodes, such as "node 1" or "nodes 1, 2 and 3".
func nodeNames(nodes []uint64) string {
	last := len(nodes) - 1
	switch {
	case last == 0:
		return "node " + nodeNumbers(nodes)
	case last >= 8:
		return strconv.Itoa(len(nodes)) + " nodes"
	}
	return fmt.Sprintf("nodes %s and %d", nodeNumbers(nodes[:last]), nodes[last])
}
