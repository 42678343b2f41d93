package catalog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"
)

// The autopilot reacts to nodes that are down, slow or too full, by moving replicas and leaderships, and by limiting
// the rate of streams. This file has its state in the catalog, and the commands that change it. Decide chooses the
// actions.

// Mode says whether the autopilot acts.
type Mode string

// The modes of the autopilot.
const (
	ModeOff    Mode = "off"
	ModeAdvise Mode = "advise" // it only says what it would do
	ModeOn     Mode = "on"
)

// Modes are all modes.
var Modes = []Mode{ModeOff, ModeAdvise, ModeOn}

// MaxActions is how many actions of the autopilot the catalog remembers.
const MaxActions = 100

// Autopilot is what the catalog keeps of the autopilot. A published Autopilot never changes.
type Autopilot struct {
	Mode    Mode            `json:"mode"`
	Actions []Action        `json:"actions,omitempty"` // the last ones, oldest first
	Marks   map[uint64]Mark `json:"marks,omitempty"`   // by node

	Throttling bool                `json:"throttling,omitempty"` // in ModeOn it also gives streams rate limits
	Throttles  map[uint64]Throttle `json:"throttles,omitempty"`  // these limits, by the id of the stream
}

// Mark is what the autopilot has noted about a node. The marks of operators are in Node.
type Mark struct {
	Lost bool `json:"lost,omitempty"` // the node has been down for long, so another one takes its vote in the catalog
	Slow bool `json:"slow,omitempty"` // its disk is slow, so it leads nothing

	Slowed   int   `json:"slowed,omitempty"`   // how often Slow was set, each time within forgiveAfter of the last
	Restored int64 `json:"restored,omitempty"` // when Slow last ended, Unix ms
}

// forgiveAfter is how long a disk must be healthy before Mark.Slowed starts again from 0.
const forgiveAfter = 7 * 24 * time.Hour

// Kind is the cause of an action.
type Kind string

// The kinds of actions.
const (
	KindNodeDown  Kind = "node-down"  // replicas and the vote leave a node that is down
	KindNodeBack  Kind = "node-back"  // that node may vote again
	KindDiskFills Kind = "disk-fills" // a replica leaves a disk that is too full
	KindDiskSlow  Kind = "disk-slow"  // leaderships leave a node
	KindDiskWell  Kind = "disk-well"  // they come back
	KindZone      Kind = "zone"       // a replica leaves a zone in which its partition has another one
	KindGiveUp    Kind = "give-up"    // moves give up a node that is down or has no room
	KindFlood     Kind = "flood"      // a stream that would fill a disk gets a rate limit, or another one
	KindFloodOver Kind = "flood-over" // that limit is lifted
)

// Action is one thing that the autopilot does.
type Action struct {
	Time   int64   `json:"time,omitempty"` // when the catalog applied it, Unix ms
	Kind   Kind    `json:"kind"`
	Node   uint64  `json:"node"`   // the node that has the trouble
	Reason string  `json:"reason"` // a sentence. Like Change it names no stream, because all who see the cluster may read it
	Change string  `json:"change"` // sentences that say what the autopilot does, or why it does nothing
	Shifts []Shift `json:"shifts,omitempty"`

	// Only for KindFlood and KindFloodOver.
	Stream   uint64   `json:"stream,omitempty"`  // its id
	Throttle Throttle `json:"throttle,omitzero"` // the limit that it gets
}

// Shift is a change of the nodes that shall hold the replicas of a partition.
type Shift struct {
	Group uint64   `json:"group"`
	From  []uint64 `json:"from"` // Partition.Wanted before; the shift is left out if that has changed meanwhile
	To    []uint64 `json:"to"`
}

// CurrentAutopilot returns the state of the autopilot. The caller must not change it.
func (s *State) CurrentAutopilot() *Autopilot {
	if s.Autopilot == nil {
		return &Autopilot{Mode: ModeAdvise}
	}
	return s.Autopilot
}

// Mark returns what the autopilot has noted about a node.
func (s *State) Mark(node uint64) Mark {
	if s.Autopilot == nil {
		return Mark{}
	}
	return s.Autopilot.Marks[node]
}

// MayLead reports whether a node should lead anything. It should not if an operator has drained it, or if the autopilot
// has found its disk slow.
func (s *State) MayLead(node uint64) bool {
	n := s.Nodes[node]
	return (n == nil || !n.Drained) && !s.Mark(node).Slow
}

// SetAutopilot sets the mode of the autopilot. Each mode but ModeOn removes its marks and lifts its rate limits.
// ModeOff also cancels its moves.
//
// Errors: *NodeError with ErrUnsupported for an unknown mode; errors of package raft.
func (c *Catalog) SetAutopilot(ctx context.Context, mode Mode, options ...Option) error {
	if !slices.Contains(Modes, mode) {
		return fmt.Errorf("%w: the autopilot has no mode %q", ErrUnsupported, mode)
	}
	if err := c.Confirm(ctx); err != nil || c.State().CurrentAutopilot().Mode == mode {
		return err // nil if the mode is already set
	}
	_, err := c.propose(ctx, command{Op: opSetAutopilot, Mode: mode}, options...)
	return err
}

// ErrOutdated means that the catalog has changed since Decide, so that an action would change nothing.
var ErrOutdated = errors.New("cluster: the action is outdated")

// Act carries out an action of Decide.
//
// Errors: ErrOutdated; errors of package raft.
func (c *Catalog) Act(ctx context.Context, a Action) error {
	_, err := c.propose(ctx, command{Op: opAct, Action: &a})
	return err
}

func setAutopilot(s *State, cmd *command) (*State, error) {
	pilot := *s.CurrentAutopilot()
	if pilot.Mode == cmd.Mode {
		return s, nil
	}
	pilot.Mode = cmd.Mode
	pilot.Marks = nil
	pilot.Throttles = nil
	next := *s.editPartitions(func(_ *Stream, p *Partition) bool {
		return cmd.Mode == ModeOff && p.ByAutopilot && s.cancelMove(p)
	})
	next.Autopilot = &pilot
	return &next, nil
}

// act applies an action of the autopilot: it updates the node's mark, begins the shifts and records the action.
func act(s *State, cmd *command) (*State, error) {
	if cmd.Action.Stream != 0 {
		return throttle(s, cmd)
	}
	pilot := *s.CurrentAutopilot()
	a := *cmd.Action
	// Decide cancels moves that can never end in every mode. All other actions need ModeOn, and an operator may have
	// changed the mode since Decide.
	allowed := pilot.Mode == ModeOn || a.Kind == KindGiveUp
	if !allowed || s.Nodes[a.Node] == nil {
		return nil, ErrOutdated
	}
	before := s.Mark(a.Node)
	mark := before.after(a.Kind, cmd.Now)
	shifted, done := s.shift(&a, cmd.Now)
	if mark == before && len(done) == 0 {
		return nil, ErrOutdated
	}
	// The published map must not change, so edit a copy. The copy drops empty marks, and those of nodes that have left.
	pilot.Marks = make(map[uint64]Mark)
	maps.Copy(pilot.Marks, s.CurrentAutopilot().Marks)
	pilot.Marks[a.Node] = mark
	maps.DeleteFunc(pilot.Marks, func(id uint64, m Mark) bool { return m == Mark{} || s.Nodes[id] == nil })

	a.Time = cmd.Now
	a.Shifts = done
	if mark != before || !pilot.continues(&a) {
		pilot.remember(a)
	}
	next := *shifted
	next.Autopilot = &pilot
	return &next, nil
}

// remember adds an action to the list, and drops the oldest one if that is full.
func (p *Autopilot) remember(a Action) {
	p.Actions = slices.Concat(p.Actions[max(len(p.Actions)+1-MaxActions, 0):], []Action{a})
}

// continues reports whether an action only continues the last recorded action for its node, and so need not be
// recorded. The replicas of a node that is down move a few at a time, and would otherwise push all other actions out of
// the list.
func (p *Autopilot) continues(a *Action) bool {
	for _, last := range slices.Backward(p.Actions) {
		if last.Node == a.Node {
			bothNodeDown := a.Kind == KindNodeDown && last.Kind == KindNodeDown
			bothMove := len(last.Shifts) > 0 && len(a.Shifts) > 0
			return bothNodeDown && bothMove && a.Time-last.Time < moveAgainAfter.Milliseconds()
		}
	}
	return false
}

// after returns the mark after an action at a time, in Unix ms.
func (m Mark) after(kind Kind, now int64) Mark {
	switch {
	case kind == KindNodeDown:
		m.Lost = true
		// Clear Slow, because the autopilot relieves no other slow node while one has that mark. This node may never
		// return, so its mark could block that rule forever.
		m.Slow = false
	case kind == KindNodeBack:
		m.Lost = false
	case kind == KindDiskSlow && !m.Slow:
		if now-m.Restored > forgiveAfter.Milliseconds() {
			m.Slowed = 0
		}
		m.Slow = true
		m.Slowed++
	case kind == KindDiskWell && m.Slow:
		m.Slow = false
		m.Restored = now
	}
	return m
}

// shift begins those shifts of an action that still fit the catalog, and returns them ordered by group.
func (s *State) shift(a *Action, now int64) (next *State, done []Shift) {
	next = s.editPartitions(func(st *Stream, p *Partition) bool {
		i := slices.IndexFunc(a.Shifts, func(sh Shift) bool {
			return sh.Group == p.Group && slices.Equal(sh.From, p.Wanted())
		})
		switch {
		case i < 0:
			return false
		case a.Kind == KindGiveUp:
			if !s.cancelMove(p) {
				return false
			}
		case p.Target != nil && !p.ByAutopilot: // an operator's move is under way
			return false
		case !s.isValidTarget(st, p, a.Shifts[i].To):
			return false
		default:
			s.beginMove(p, a.Shifts[i].To)
			p.ByAutopilot = true
			p.Piloted = now
		}
		done = append(done, a.Shifts[i])
		return true
	})
	slices.SortFunc(done, func(a, b Shift) int { return cmp.Compare(a.Group, b.Group) })
	return next, done
}
