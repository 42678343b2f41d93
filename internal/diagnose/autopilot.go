package diagnose

import (
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/diagnose/health"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// Condition sums up the findings about a node for the autopilot. The zero value means that the node is healthy.
type Condition struct {
	Down, Hangs, Slow, Full bool
	Unclear                 bool          // for example, only some nodes reach it
	FullAfter               time.Duration // 0: the disk does not fill soon
}

// Condition returns the condition of a node. The autopilot counts by itself for how long a node is down or slow.
func (s *Snapshot) Condition(n *Node) Condition {
	var found Findings
	s.examineNode(&found, n)
	has := func(kinds ...string) bool {
		return slices.ContainsFunc(found, func(f Finding) bool { return slices.Contains(kinds, f.Kind) })
	}
	v := s.verdict(n.Id)
	c := Condition{Down: has("node-down"), Hangs: has("disk-hangs"), Full: has("disk-full")}
	c.Slow = !c.Hangs && (v.SlowDisk || v.SlowerDisk || v.Loses == health.DiskStalls)
	sickOtherwise := v.Sick() != "" && !c.Slow
	c.Unclear = !c.Down && (!n.Reachable || n.Stopping || sickOtherwise || has("node-cut-off", "node-unmeasured"))
	for _, f := range s.lasting(found, false /* asked */) {
		if f.Kind == "disk-filling" {
			c.FullAfter = max(f.fullAfter, time.Second)
		}
	}
	return c
}

// StepDone is the status of an action of the past.
const StepDone = "done"

// actedLately is how long after an action of the autopilot a report still mentions it.
const actedLately = time.Hour

// examineAutopilot adds what the autopilot does about a node, or else what it has done lately.
func (s *Snapshot) examineAutopilot(found *Findings, n *Node) {
	about := func(step *adminv1.AutopilotStep) bool { return step.Node == n.Id }
	steps := s.Autopilot.GetSteps()
	for _, step := range steps {
		justBack := n.Reachable && step.Status == "waits" && step.Kind == "node-down"
		if !about(step) || justBack {
			continue
		}
		level := levelNote
		if step.Status == "cannot" && s.Autopilot.Mode == "on" { // the operator relies on it
			level = levelWarning
		}
		f := found.add(level, "autopilot-"+step.Status, n.About(), "%s", step.Reason).because("%s", step.Change)
		if step.Status == "would" && step.Kind == "flood" {
			f.do("Let the autopilot throttle, now and in the future:", "autopilot", "on", "--throttle")
		} else if step.Status == "would" {
			f.do("Let the autopilot act, now and in the future:", "autopilot", "on")
		} else {
			f.do("See all that the autopilot does:", "autopilot")
		}
	}
	actions := s.Autopilot.GetActions()
	if i := slices.IndexFunc(actions, about); i >= 0 && !slices.ContainsFunc(steps, about) {
		if ago := max(s.Now.Sub(actions[i].Time.AsTime()), 0); ago < actedLately {
			found.add(levelNote, "autopilot-"+StepDone, n.About(), "The autopilot acted on node %d %s ago.",
				n.Id, prose.Roughly(ago)).
				because("It noted: %s %s", actions[i].Reason, actions[i].Change).
				do("See all that the autopilot has done:", "autopilot")
		}
	}
}
