package recorder

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/timeline"
)

// Applied adds the events of one catalog command to the timeline, by comparing the states before and after it. It runs on
// the goroutine of the state machine, also when a restart applies the command again.
func (r *Recorder) Applied(before, after *catalog.State, at time.Time, user string) {
	events := slices.Concat(streamEvents(before, after), consumerEvents(before, after), accessEvents(before, after),
		nodeEvents(before, after), clusterEvents(before, after))
	for i := range events {
		e := &events[i]
		e.ID = fmt.Sprintf("%012d-%s%d", after.Index, e.Name, e.Node)
		e.Time = at
		if e.Kind.IsChange() {
			e.User = user
		}
		if looksLikeFlag(e.Name) {
			e.Undo = nil
		}
	}
	r.Timeline.Add(events...)
}

// looksLikeFlag reports whether the command line would mistake a name for a flag, so that an undo command cannot have it.
func looksLikeFlag(name string) bool { return strings.HasPrefix(name, "-") }

func streamOf(st *catalog.Stream) timeline.Stream { return timeline.Stream{ID: st.ID, Name: st.Name} }

// switchValue formats a switch for the timeline, in which "" means not set.
func switchValue(is bool) string {
	if is {
		return "yes"
	}
	return ""
}

// numberValue formats a number for the timeline. 0 means not set.
func numberValue[N int64 | uint32 | uint64](n N) string {
	if n == 0 {
		return ""
	}
	return fmt.Sprint(n)
}

// nodeEvents returns the events for the nodes that were added, removed or changed between two states.
func nodeEvents(before, after *catalog.State) (all []timeline.Event) {
	for _, id := range slices.Sorted(maps.Keys(before.Nodes)) {
		if after.Nodes[id] == nil {
			all = append(all, timeline.Event{Kind: timeline.NodeRemoved, Node: id})
		}
	}
	for _, id := range slices.Sorted(maps.Keys(after.Nodes)) {
		was, is := before.Nodes[id], after.Nodes[id]
		switch {
		case was == is:
			continue
		case was == nil && len(before.Nodes) == 0: // the first node begins the cluster
			continue
		case was == nil:
			all = append(all, timeline.Event{Kind: timeline.NodeAdded, Node: id})
			continue
		case was.Incarnation != is.Incarnation:
			all = append(all, timeline.Event{Kind: timeline.NodeAdded, Node: id, Detail: "with a new data directory"})
			continue
		}
		if is.Probation.Active() && was.Probation != is.Probation {
			all = append(all, timeline.Event{
				Kind:   timeline.ProbationBegan,
				Node:   id,
				Detail: fmt.Sprintf("(cause: %s)", is.Probation.Cause),
			})
		} else if was.Probation.Active() && !is.Probation.Active() {
			all = append(all, timeline.Event{Kind: timeline.ProbationEnded, Node: id})
		}
		if changes := timeline.Differences(valuesOfNode(was), valuesOfNode(is)); len(changes) > 0 {
			e := timeline.Event{Kind: timeline.NodeChanged, Node: id, Changes: changes}
			if is.Drained && !was.Drained && !is.Removing {
				e.Undo = []string{"cluster", "undrain", fmt.Sprint(id)}
			}
			all = append(all, e)
		}
	}
	return all
}

// valuesOfNode has what operators set in the catalog. The address and the zone are in the node's configuration.
func valuesOfNode(n *catalog.Node) map[string]string {
	return map[string]string{
		"drained":   switchValue(n.Drained),
		"removing":  switchValue(n.Removing),
		"successor": numberValue(n.Successor),
	}
}

func valuesOfCluster(s *catalog.State) map[string]string {
	pilot := s.CurrentAutopilot()
	return map[string]string{
		"autopilot":   string(pilot.Mode),
		"throttle":    switchValue(pilot.Throttling),
		"rebalancing": switchValue(s.Rebalance),
	}
}

// clusterEvents returns the events for changed cluster settings, a new data format, and a new action of the autopilot.
func clusterEvents(before, after *catalog.State) (all []timeline.Event) {
	was, is := before.CurrentAutopilot(), after.CurrentAutopilot()
	e := timeline.Event{
		Kind:    timeline.ClusterChanged,
		Changes: timeline.Differences(valuesOfCluster(before), valuesOfCluster(after)),
	}
	if was.Mode != is.Mode {
		e.Undo = []string{"autopilot", string(was.Mode)}
	} else if was.Throttling != is.Throttling {
		e.Undo = []string{"autopilot", fmt.Sprint("--throttle=", was.Throttling)}
	}
	isNew := len(before.Nodes) < 2 && len(before.Streams) == 0 // a new cluster begins with the format
	if after.Format > before.Format && after.Format >= catalog.FloorFormat && !isNew {
		e.Changes = append(e.Changes, timeline.Change{
			Field:  "data_format",
			Before: fmt.Sprint(before.Format),
			After:  fmt.Sprint(after.Format),
		})
	}
	if e.Changes != nil {
		all = append(all, e)
	}
	if n := len(is.Actions); n > 0 &&
		(len(was.Actions) == 0 || !sameAction(&was.Actions[len(was.Actions)-1], &is.Actions[n-1])) {
		a := &is.Actions[n-1]
		acted := timeline.Event{
			Kind:   timeline.AutopilotActed,
			Node:   a.Node,
			Detail: fmt.Sprintf("(%s): %s %s", a.Kind, a.Reason, strings.TrimSuffix(a.Change, ".")),
		}
		if st := after.Streams[a.Stream]; st != nil {
			acted.Node = 0
			acted.Streams = []timeline.Stream{streamOf(st)}
			acted.Detail = "on stream " + st.Name + " " + acted.Detail
		}
		all = append(all, acted)
	}
	return all
}

func sameAction(a, b *catalog.Action) bool {
	return a.Time == b.Time && a.Kind == b.Kind && a.Node == b.Node && a.Change == b.Change
}
