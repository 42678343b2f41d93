package steps

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/text/prose"
	"github.com/tidewire/tidewire/internal/timeline"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// The kinds of findings.
const (
	KindSuddenChange = "sudden-change"
	KindRecentChange = "recent-change"
)

// A step is a lasting change of a metric, such as a publish rate that halves. This file matches steps with the timeline
// events shortly before them, and writes notes for `tidewire why`, such as "Publishes to stream orders fell from X to Y
// at 12:00:10, 5s after ...".

const (
	// An event can explain a step that begins within causeWindow after it.
	causeWindow = time.Minute
	// If some events are within nearWindow of the step, only those count.
	nearWindow = 20 * time.Second

	// unexplainedRatio is how large a step without an event must be in a report about the whole cluster.
	unexplainedRatio = 2

	maxNamed    = 3 // events or other steps in one finding
	maxFindings = 5
)

// Evidence is what one user may know of a cluster.
type Evidence struct {
	Snapshot *diagnose.Snapshot
	Steps    []Step           // also of objects that the snapshot lacks; these are ignored
	Events   []timeline.Event // the oldest first

	// Uses reports whether a client, or a member of a role, has a permission for a stream.
	Uses func(holder string, stream uint64) bool
}

// explained is a step with the events before it, the most likely first.
type explained struct {
	Step
	*metric
	rank   int // the position of its metric in the table metrics
	events []*timeline.Event
}

// Explain adds notes to the report about a target: its steps with the events before them, and its other recent changes.
func (ev *Evidence) Explain(r *diagnose.Report, t diagnose.Target) {
	objects, scope := ev.objectsAndScope(t)
	var all []explained
	for _, step := range ev.Steps {
		rank := slices.IndexFunc(metrics[step.Object.Kind], func(m metric) bool { return m.name == step.Metric })
		scopeOf, wanted := objects[step.Object]
		if rank < 0 || !wanted { // another version may have other metrics
			continue
		}
		x := explained{Step: step, metric: &metrics[step.Object.Kind][rank], rank: rank}
		x.events = ev.eventsBefore(&x, scopeOf())
		wholeCluster := t.Kind == ""
		large := max(x.From, x.To) >= unexplainedRatio*min(x.From, x.To)
		// A report about the whole cluster leaves out small steps without an event, because load varies all the time.
		if len(x.events) > 0 || !wholeCluster || large {
			all = append(all, x)
		}
	}
	slices.SortStableFunc(all, func(a, b explained) int { return slices.Compare(a.order(), b.order()) })

	var notes diagnose.Findings
	named := make(map[*timeline.Event]bool) // the events that a finding mentions
	reverts := ev.reverts()
	// Each note is about the most important remaining step, and takes along the steps with the same cause.
	for len(all) > 0 && len(notes) < maxFindings {
		lead := all[0]
		others := []explained{}
		if lead.onlyReaders() && t.Kind != diagnose.KindStream && t.Kind != diagnose.KindSubject {
			all = all[1:]
			continue
		}
		all = slices.DeleteFunc(all[1:], func(x explained) bool {
			if lead.sharesCause(&x) {
				others = append(others, x)
			}
			return lead.sharesCause(&x)
		})
		notes = append(notes, lead.finding(others, ev.publishers(&lead), reverts))
		for _, e := range lead.events {
			named[e] = true
		}
	}
	brief := r.OK && t.Kind == "" // about a whole cluster that is healthy
	if f, has := ev.recentChanges(t, scope, named, reverts, brief); has {
		notes = append(notes, f)
	}
	r.Findings = slices.Insert(r.Findings, len(r.Findings.Serious()), notes...)
	r.Checked = append(r.Checked,
		"changes: steps in rates, latencies and readers, and the timeline, in the last 20 minutes")
}

// objectsAndScope returns the streams, consumers and nodes whose steps matter for a target, and the scope of the
// target. A scope selects the events that concern something; it is nil for the whole cluster. Each object comes with a
// function that computes its own scope.
func (ev *Evidence) objectsAndScope(t diagnose.Target) (objects map[Object]func() *timeline.Scope, scope *timeline.Scope) {
	s := ev.Snapshot
	objects = make(map[Object]func() *timeline.Scope)
	var streams []*diagnose.Stream
	for _, st := range s.Streams {
		captures := t.Kind == diagnose.KindSubject && slices.ContainsFunc(st.Subjects, func(f string) bool {
			return wire.Overlap(f, t.Name)
		})
		read := t.Kind == diagnose.KindConsumer && slices.ContainsFunc(st.Consumers, func(c *adminv1.Consumer) bool {
			return c.Name == t.Name
		})
		if t.Kind == "" || t.String() == st.About() || captures || read {
			streams = append(streams, st)
			objects[streamObject(st)] = func() *timeline.Scope { return ev.scopeOf("", st) }
		}
	}
	for _, c := range s.Consumers {
		read := s.StreamsOf(c)
		ofStreams := slices.ContainsFunc(read, func(st *diagnose.Stream) bool { return objects[streamObject(st)] != nil })
		if ofStreams && (t.Kind != diagnose.KindConsumer || t.Name == c.Name) {
			objects[consumerObject(c)] = func() *timeline.Scope { return ev.scopeOf(c.Name, read...) }
		}
	}
	switch t.Kind {
	case diagnose.KindStream:
		scope = ev.scopeOf("", streams...)
		scope.Streams = append(scope.Streams, timeline.Stream{Name: t.Name}) // it may be deleted
	case diagnose.KindSubject:
		scope = ev.scopeOf("", streams...)
		scope.Subjects = []string{t.Name}
	case diagnose.KindConsumer:
		scope = ev.scopeOf(t.Name, streams...)
	case diagnose.KindNode:
		scope = new(timeline.Scope)
	}
	for _, n := range s.Nodes {
		if t.String() == n.About() {
			scope.Nodes = []uint64{n.Id}
		}
		if scope == nil || slices.Contains(scope.Nodes, n.Id) {
			objects[nodeObject(n)] = func() *timeline.Scope { return &timeline.Scope{Nodes: []uint64{n.Id}} }
		}
	}
	return objects, scope
}

func (ev *Evidence) scopeOf(consumer string, streams ...*diagnose.Stream) *timeline.Scope {
	scope := &timeline.Scope{Consumer: consumer, UsedBy: func(holder string) bool {
		return slices.ContainsFunc(streams, func(st *diagnose.Stream) bool { return ev.Uses(holder, st.Id) })
	}}
	for _, st := range streams {
		scope.Streams = append(scope.Streams, timeline.Stream{ID: st.Id, Name: st.Name})
		scope.Subjects = append(scope.Subjects, st.Subjects...)
		scope.Nodes = append(scope.Nodes, st.Activity.Nodes...)
	}
	return scope
}

// eventsBefore returns the events of a scope that came shortly before a step, the most likely cause first.
func (ev *Evidence) eventsBefore(x *explained, scope *timeline.Scope) (found []*timeline.Event) {
	for i := range ev.Events {
		e := &ev.Events[i]
		inTime := x.At.Sub(e.Time) <= causeWindow && !e.Time.After(x.Latest)
		if !inTime || !x.mayFollow(e) || !scope.Has(e) {
			continue
		}
		// A client that came or left explains a step only if it contributes to it.
		if !cameOrLeft(e) || ev.contributes(e, &x.Step) {
			found = append(found, e)
		}
	}
	far := func(e *timeline.Event) bool { return x.At.Sub(e.Time) > nearWindow }
	// found is in the order of time. If its last event is near the step, the far ones are unlikely causes.
	if len(found) > 0 && !far(found[len(found)-1]) {
		found = slices.DeleteFunc(found, far)
	}
	gap := func(e *timeline.Event) time.Duration { return x.At.Sub(e.Time).Abs() }
	slices.SortStableFunc(found, func(a, b *timeline.Event) int {
		return cmp.Or(cmp.Compare(rankOf(a), rankOf(b)), cmp.Compare(gap(a), gap(b)))
	})
	return found[:min(len(found), maxNamed)]
}

// rankOf orders the events before a step; a lower rank is a more likely cause. A change of the stream itself or of its
// users ranks first, then an event that concerns all streams of a node. That comes before the events of clients and
// leaders, because what happens to a node makes those move.
func rankOf(e *timeline.Event) int {
	topic := e.Kind.Topic()
	ofAll := len(e.Streams) == 0 &&
		slices.Contains([]timeline.Topic{timeline.OfCluster, timeline.OfNode, timeline.OfSettings}, topic)
	switch {
	case ofAll:
		return 1
	case e.Kind.IsChange() && !e.IsRoutine():
		return 0
	case topic == timeline.OfLeaders:
		return 3
	}
	return 2
}

// mayFollow reports whether the step can be an effect of the event. For example, what readers do cannot change what is
// published.
func (x *explained) mayFollow(e *timeline.Event) bool {
	ofReaders := e.Kind.Topic() == timeline.OfConsumer || (e.Reads && !e.Publishes)
	switch {
	case x.OfPublishers():
		return !ofReaders
	case x.Metric == fsyncTime, x.Metric == ackLatency: // a node is put on probation because it is slow
		return e.Kind != timeline.ProbationBegan
	case x.Metric == subscriptions:
		return e.Reads || !e.Publishes
	}
	return true
}

// order returns the sort key of a step; lower keys come first.
func (x *explained) order() []int {
	firstIf := func(is bool) int {
		if is {
			return 0
		}
		return 1
	}
	size := math.Abs(math.Log((x.To + x.minDifference) / (x.From + x.minDifference)))
	return []int{
		firstIf(len(x.events) > 0),
		firstIf(x.Object.Kind == diagnose.KindStream && x.Metric == publishRate),
		firstIf(x.worse()),
		x.rank,
		-int(100 * size),
	}
}

func (x *explained) worse() bool { return cmp.Compare(x.To, x.From) == x.worseIf }

// sharesCause reports whether another step has the same first event, or came at the same time without one.
func (x *explained) sharesCause(other *explained) bool {
	if len(x.events) == 0 || len(other.events) == 0 {
		return len(x.events) == len(other.events) && x.At.Sub(other.At).Abs() <= nearWindow
	}
	return x.events[0] == other.events[0]
}

func (x *explained) text() string {
	verb := "rose"
	if x.To < x.From {
		verb = "fell"
	}
	return fmt.Sprintf("%s %s from %s to %s", fmt.Sprintf(x.subject, x.Object), verb, x.format(x.From), x.format(x.To))
}

func timeOfDay(t time.Time) string { return t.UTC().Format("15:04:05 MST") }

// publishers names the clients behind a step in the publishes that no event explains: those that have fallen silent, or
// else the busiest one.
func (ev *Evidence) publishers(x *explained) (sentences []string) {
	st := ev.Snapshot.Named[x.Object.Name]
	now := ev.Snapshot.Now
	if !x.OfPublishers() || len(x.events) > 0 {
		return nil
	}
	all := slices.DeleteFunc(ev.Snapshot.PublishersOf(st), func(p diagnose.Publisher) bool {
		return x.At.Sub(p.Last) > nearWindow
	})
	slices.SortStableFunc(all, func(a, b diagnose.Publisher) int { return cmp.Compare(b.RateAt(now), a.RateAt(now)) })
	for _, p := range all {
		stopped := p.Last.Sub(x.Latest) <= nearWindow && now.Sub(p.Last) > nearWindow
		if stopped && len(sentences) < maxNamed {
			sentences = append(sentences, fmt.Sprintf("The %s stopped publishing at that time.", p.Sender))
		}
	}
	if len(all) > 0 && (sentences == nil || x.To > x.From) {
		return []string{fmt.Sprintf("The %s has published most in the last minutes.", all[0].Sender)}
	}
	return sentences
}

// finding returns the note about a step. others are the steps with the same cause, and why has the first sentences of
// the explanation.
func (x *explained) finding(others []explained, why []string, reverts map[*timeline.Event]bool) diagnose.Finding {
	f := diagnose.Note(KindSuddenChange, x.Object.String())
	if len(x.events) == 0 {
		f.What = fmt.Sprintf("%s at %s.", x.text(), timeOfDay(x.At))
		why = append(why, "The timeline has no event before it that you may see.")
	} else {
		at := x.At
		gap := "just"
		if first := x.events[0].Time; at.Sub(first) >= 2*time.Second {
			gap = prose.Roughly(at.Sub(first))
		} else if first.After(at) {
			// The time of a step is an estimate. Do not show the step before the event that it is said to follow.
			at = first
		}
		f.What = fmt.Sprintf("%s at %s, %s after %s.", x.text(), timeOfDay(at), gap, x.events[0].Text())
	}
	for _, other := range others[:min(len(others), maxNamed)] {
		why = append(why, other.text()+".")
	}
	if more := len(others) - maxNamed; more > 0 {
		why = append(why, prose.Numbered(more, "more series has", "more series have")+" changed with them.")
	}
	for i, e := range x.events {
		if i > 0 {
			why = append(why, fmt.Sprintf("At %s, %s.", timeOfDay(e.Time), e.Text()))
		}
		// Do not suggest to undo an event that has reverted a change and made things better.
		if x.worse() || !reverts[e] {
			addUndo(&f, e)
		}
	}
	f.What = prose.Printable(f.What)
	f.Why = prose.Printable(strings.Join(why, " "))
	if len(x.events) == 0 && x.Object.Kind == diagnose.KindStream {
		f.Do = append(f.Do, diagnose.Advice("If that is not intended, see its clients:", "client", "ls",
			"--stream", x.Object.Name))
	} else {
		f.Do = append(f.Do, diagnose.Advice("See all that happened:", "events", "--"+x.Object.Kind, x.Object.Name))
	}
	return f
}

// addUndo adds the event's undo command to a finding. It offers none for a routine event, such as the creation of
// something that may well be in use.
func addUndo(f *diagnose.Finding, e *timeline.Event) {
	if command := e.UndoCommand(); command != "" && !e.IsRoutine() {
		f.Do = append(f.Do, diagnose.Remedy{
			Text:    "If the change to " + e.Object() + " is not intended, undo it:",
			Command: command,
		})
	}
}

// recentChanges returns a note about the changes that no step names. The autopilot has its own findings. A brief note
// offers no undo.
func (ev *Evidence) recentChanges(t diagnose.Target, scope *timeline.Scope, named, reverts map[*timeline.Event]bool,
	brief bool) (diagnose.Finding, bool) {
	var found []*timeline.Event
	for i := range slices.Backward(ev.Events) {
		e := &ev.Events[i]
		notable := ev.isRecent(e) && e.Kind.IsChange() && !e.IsRoutine() && e.Kind != timeline.AutopilotActed
		if notable && !named[e] && (scope == nil || scope.Has(e)) {
			found = append(found, e)
		}
	}
	if len(found) == 0 {
		return diagnose.Finding{}, false
	}
	f := diagnose.Note(KindRecentChange, t.String())
	f.What = fmt.Sprintf("At %s, %s.", timeOfDay(found[0].Time), found[0].Text())
	var why []string
	for i, e := range found[:min(len(found), maxNamed)] {
		if i > 0 {
			why = append(why, fmt.Sprintf("At %s, %s.", timeOfDay(e.Time), e.Text()))
		}
		if !brief && !reverts[e] {
			addUndo(&f, e)
		}
	}
	f.Why = strings.Join(why, " ")
	f.Do = append(f.Do, diagnose.Advice("See all recent changes, and how to undo them:", "events", "--changes",
		"--since", "20m", "-o", "wide"))
	return f, true
}

func (ev *Evidence) isRecent(e *timeline.Event) bool {
	return ev.Snapshot.Now.Sub(e.Time).Abs() <= Recent
}

// reverts returns the events that only revert the recent change before them. A finding does not suggest to undo those.
// An event that reverts such an event is not among them.
func (ev *Evidence) reverts() map[*timeline.Event]bool {
	found := make(map[*timeline.Event]bool)
	last := make(map[string]*timeline.Event)
	for i := range ev.Events {
		e := &ev.Events[i]
		if !ev.isRecent(e) || len(e.Changes) == 0 {
			continue
		}
		if earlier := last[e.About()]; earlier != nil && !found[earlier] {
			found[e] = slices.EqualFunc(earlier.Changes, e.Changes, func(a, b timeline.Change) bool {
				return a.Field == b.Field && a.Before == b.After && a.After == b.Before
			})
		}
		last[e.About()] = e
	}
	return found
}
