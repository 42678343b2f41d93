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

// Status says whether the autopilot carries out an action, and if not, why.
type Status string

// The values of Status.
const (
	StatusDue    Status = "due"    // the caller of Decide carries it out
	StatusDoing  Status = "doing"  // it has begun
	StatusWould  Status = "would"  // it would be due if the autopilot were on
	StatusWaits  Status = "waits"  // it may be due later
	StatusCannot Status = "cannot" // an operator has to help
)

// Step is an action of the autopilot, with its status.
type Step struct {
	Action
	Status Status `json:"status"`
}

// Decide returns what the autopilot does, would do and cannot do. The catalog's leader calls it periodically, and
// passes the steps that are due to Act, in their order. Without fresh observations it returns nothing. o may be nil.
//
// No step removes a node, changes a number of replicas or deletes a record. Unless the mode is ModeOn, only steps of
// KindGiveUp are due. Such a step is returned alone, because it changes the placement that the other rules rely on.
//
// The result depends only on the arguments.
func Decide(s *State, o *Observations, now time.Time) []Step {
	if !o.fresh(now) {
		return nil
	}
	d := &decider{
		planner: newPlanner(s, MovesAtOnce, nil),
		now:     now,
		mode:    s.CurrentAutopilot().Mode,
		gaining: map[uint64]bool{},
		losing:  map[uint64]bool{},
	}
	d.measure(o)
	for _, id := range d.nodes {
		// A disk of unknown capacity counts as empty (space), so it would attract replicas. Treat its node as down.
		if n := o.Nodes[id]; !n.answers() || n.Capacity == 0 {
			d.down = append(d.down, id)
		}
	}
	cancelled := d.giveUp()
	if cancelled || d.mode == ModeOff {
		return d.steps
	}
	for _, part := range d.parts {
		if part.moving {
			d.noteMove(part)
		}
		// A move of a partition that cannot commit copies nothing, so it need not keep another move waiting.
		if part.moving && d.observed.Stopped[part.Group] {
			d.freeSlots++
		}
	}
	d.waitsFor = d.obstacle()
	d.limitFloods()
	d.showMoves()
	d.replaceDown()
	d.relieveSlow()
	// The rules below wait for a rebalance even if it is stuck. The rebalance would undo their moves, and their moves
	// would keep it from ending.
	if d.Rebalance && d.waitsFor == "" {
		d.waitsFor = rebalanceEnds
	}
	d.relieveDisks()
	d.separateZones()
	return d.steps
}

// decider applies the rules of the autopilot, and collects their steps. Each rule has a file decide*.go. The embedded
// planner has the catalog's State, the observations (observed), the partitions (parts), the nodes that cannot take a
// replica now (down), and the number of moves that may still begin (freeSlots).
//
// The rules share that planner. So each rule sees the moves that the earlier rules have planned, and the earlier rules
// get the free slots first.
type decider struct {
	*planner
	now      time.Time
	mode     Mode
	waitsFor string // completes "The autopilot waits until ..."; empty if it may begin moves
	steps    []Step

	gaining, losing map[uint64]bool // the nodes to which, and from which, a replica is moving
}

// noteMove sets gaining and losing for a partition that moves.
func (d *decider) noteMove(part *planned) {
	for _, id := range without(part.want, part.nodesBeforeMove()...) {
		d.gaining[id] = true
	}
	for _, id := range without(part.nodesBeforeMove(), part.want...) {
		d.losing[id] = true
	}
}

const rebalanceEnds = "the rebalance has ended"

// obstacle returns the value for waitsFor.
func (d *decider) obstacle() string {
	if d.observed.Mixed {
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

// operatorMoves reports whether a change that an operator has asked for is making progress. A change that is stuck does
// not count: it may be waiting for the very node that the autopilot has to replace.
func (d *decider) operatorMoves() bool {
	if d.Settled() {
		return false
	}
	// An operator's move makes progress if its partition commits, and all nodes that shall get a replica answer.
	progresses := func(part *planned) bool {
		if part.Target == nil || part.ByAutopilot || d.observed.Stopped[part.Group] {
			return false
		}
		return !slices.ContainsFunc(part.Joining, func(id uint64) bool {
			return slices.Contains(part.want, id) && !d.observed.Nodes[id].answers()
		})
	}
	if slices.ContainsFunc(d.parts, progresses) {
		return true
	}
	// No such move is running. The change still makes progress if the next plan has a step for it.
	moves, forget, balanced := d.PlanWith(d.observed, d.now, MovesAtOnce, d.down...)
	return len(moves)+len(forget) > 0 || balanced
}

// ownsPlacement reports whether the autopilot may move a partition, because no change of an operator concerns it.
func (d *decider) ownsPlacement(part *planned) bool {
	noOperatorMove := part.Target == nil || part.ByAutopilot
	return noOperatorMove && d.fits(part.stream, part.want)
}

// report adds a step that only informs the operator, and changes nothing.
func (d *decider) report(status Status, kind Kind, node uint64, reason, format string, args ...any) {
	a := Action{Kind: kind, Node: node, Reason: reason, Change: fmt.Sprintf(format, args...)}
	d.steps = append(d.steps, Step{Action: a, Status: status})
}

// begin adds a step for an action. The step is due if the autopilot is on and waits for nothing. change describes the
// action, such as "move a replica": begin appends an s to its first word for "The autopilot moves a replica."
func (d *decider) begin(a Action, change string) {
	verb, rest, _ := strings.Cut(change, " ")
	switch {
	case d.waitsFor != "":
		d.report(StatusWaits, a.Kind, a.Node, a.Reason, "The autopilot waits until %s.", d.waitsFor)
	case d.mode == ModeOn:
		a.Change = fmt.Sprintf("The autopilot %ss %s.", verb, rest)
		d.steps = append(d.steps, Step{Action: a, Status: StatusDue})
	default:
		a.Change = fmt.Sprintf("The autopilot would %s.", change)
		d.steps = append(d.steps, Step{Action: a, Status: StatusWould})
	}
}

// replace plans to move the replica of a partition from one node to another.
func (d *decider) replace(part *planned, from, to uint64) Shift {
	before := part.want
	d.move(part, append(without(part.want, from), to))
	d.noteMove(part)
	return Shift{Group: part.Group, From: before, To: part.want}
}

// showMoves adds a step for each single replica that the autopilot is moving.
func (d *decider) showMoves() {
	for _, part := range d.parts {
		if !part.ByAutopilot {
			continue
		}
		for _, a := range slices.Backward(d.CurrentAutopilot().Actions) {
			// Find the action that began this move. An action stores the same time in Action.Time and
			// Partition.Piloted.
			singleMove := a.Kind == KindDiskFills || a.Kind == KindZone
			if !singleMove || a.Time != part.Piloted {
				continue
			}
			if a.Shifts[0].Group == part.Group && slices.Equal(a.Shifts[0].To, part.Target) {
				d.steps = append(d.steps, Step{Action: a, Status: StatusDoing})
			}
		}
	}
}

// giveUp adds a step that cancels the moves to one node which has been down for long, or has no room for the rest of
// them. It reports whether there is such a node. It also cancels the moves of operators, and does so in every mode,
// because these moves would never end. The next plan or decision looks for another target.
func (d *decider) giveUp() bool {
	for _, id := range d.nodes {
		a := Action{Kind: KindGiveUp, Node: id}
		switch {
		case d.longDown(id):
			a.Reason = d.downFor(id)
		case !d.disks[id].hasRoom(0):
			// The size is 0, because the planner has already counted the replicas that are arriving (space.peak).
			a.Reason = fmt.Sprintf("The disk of node %d has no room for the replicas that are moving there.", id)
		default:
			continue
		}
		for _, part := range d.held[id] {
			if slices.Contains(part.Joining, id) {
				a.Shifts = append(a.Shifts, Shift{Group: part.Group, From: part.want, To: part.nodesBeforeMove()})
			}
		}
		if len(a.Shifts) > 0 {
			a.Change = fmt.Sprintf("The cluster stops moving %s there.", prose.Plural(len(a.Shifts), "replica"))
			d.steps = append(d.steps, Step{Action: a, Status: StatusDue})
			return true
		}
	}
	return false
}

// downFor returns a sentence about how long a node has been down. A new leader of the catalog does not know that for a
// node that is already marked as lost.
func (d *decider) downFor(node uint64) string {
	lasted := prose.Roughly(d.observed.lasted(node, Down))
	switch {
	case d.observed.Nodes[node].Hangs:
		return fmt.Sprintf("The disk of node %d hangs, so the node has counted as down for %s.", node, lasted)
	case d.Mark(node).Lost && !d.longDown(node):
		return fmt.Sprintf("Node %d is still down.", node)
	default:
		return fmt.Sprintf("Node %d has been down for %s.", node, lasted)
	}
}

// describeCopy describes a copy of bytes to some nodes, such as "(310 GiB) to nodes 2 and 5, which takes about 53
// minutes".
func (d *decider) describeCopy(bytes float64, to []uint64) string {
	text := fmt.Sprintf("(%s) to %s", prose.Size(int64(bytes)), nodeNames(to))
	if d.observed.MoveRate > 0 {
		seconds := bytes / float64(d.observed.MoveRate) / float64(min(len(to), MovesAtOnce))
		if takes := time.Duration(seconds * float64(time.Second)); takes >= time.Minute {
			text += ", which takes about " + prose.Roughly(takes)
		}
	}
	return text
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
