package steps

import (
	"slices"

	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/timeline"
)

// Clients come and go all the time, so one is often just before a step. This file decides when it is related to the step.

func cameOrLeft(e *timeline.Event) bool {
	return e.Kind == timeline.ClientCame || e.Kind == timeline.ClientLeft
}

// contributes reports whether a client that came or left, in the scope of a step, has a part in the step's series.
func (ev *Evidence) contributes(e *timeline.Event, step *Step) bool {
	came, rose := e.Kind == timeline.ClientCame, step.To > step.From
	if came != rose && step.Metric != recordSize {
		return false
	}
	switch step.Metric {
	case publishRate, recordSize, ackLatency:
		return ev.publishesTo(e, step.Object.Name)
	case speed:
		return e.Reads && ev.membersFollow(step) || e.Publishes && !e.Reads
	case subscriptions, members:
		return e.Reads
	}
	return step.Metric == connections
}

// publishesTo reports whether the client of an event publishes to one of its streams. The event alone does not say which
// of several streams the client only reads.
func (ev *Evidence) publishesTo(e *timeline.Event, stream string) bool {
	if !e.Publishes || !e.Reads || len(e.Streams) == 1 {
		return e.Publishes
	}
	return slices.ContainsFunc(ev.Snapshot.PublishersOf(ev.Snapshot.Named[stream]), func(p diagnose.Publisher) bool { return p.Sender == e.Client })
}

// membersFollow reports whether the members of a consumer have changed with its speed. Otherwise a reader of its streams is
// not one of them.
func (ev *Evidence) membersFollow(speed *Step) bool {
	return slices.ContainsFunc(ev.Steps, func(s Step) bool {
		return s.Object == speed.Object && s.Metric == members && s.At.Sub(speed.At).Abs() <= reach
	})
}

// onlyReaders reports whether a step says no more than that readers of a stream came or left. That is news only to a user
// who asks about the stream.
func (x *explained) onlyReaders() bool {
	return x.Metric == subscriptions && !slices.ContainsFunc(x.events, func(e *timeline.Event) bool { return !cameOrLeft(e) })
}
