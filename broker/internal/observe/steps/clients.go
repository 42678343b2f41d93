package steps

import (
	"slices"

	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/timeline"
)

// A step is a lasting change of a metric (see Step). Clients connect and disconnect all the time, so such an event often
// happens just before a step by chance. This file decides when the client can have caused the step.

func cameOrLeft(e *timeline.Event) bool {
	return e.Kind == timeline.ClientCame || e.Kind == timeline.ClientLeft
}

// contributes reports whether the client that came or left in event e can have affected the step's metric.
// The caller has checked that the event is in the step's scope.
func (ev *Evidence) contributes(e *timeline.Event, step *Step) bool {
	came := e.Kind == timeline.ClientCame
	rose := step.To > step.From
	if came != rose && step.Metric != recordSize { // only the record size can move against the number of clients
		return false
	}
	switch step.Metric {
	case publishRate, recordSize, ackLatency:
		return ev.publishesTo(e, step.Object.Name)
	case speed: // of a consumer: it depends on its members, and on the clients that publish its records
		onlyPublishes := e.Publishes && !e.Reads
		return (e.Reads && ev.membersChangedToo(step)) || onlyPublishes
	case subscriptions, members:
		return e.Reads
	}
	return step.Metric == connections
}

// publishesTo reports whether the client of an event publishes to the stream. If the client both publishes and reads, and
// uses several streams, the event does not say which is which. Then the snapshot's list of publishers decides.
func (ev *Evidence) publishesTo(e *timeline.Event, stream string) bool {
	if !e.Publishes || !e.Reads || len(e.Streams) == 1 {
		return e.Publishes
	}
	publishers := ev.Snapshot.PublishersOf(ev.Snapshot.Named[stream])
	return slices.ContainsFunc(publishers, func(p diagnose.Publisher) bool { return p.Sender == e.Client })
}

// membersChangedToo reports whether the number of a consumer's members has changed at about the same time as its speed.
// If not, a reader that came or left was not one of its members.
func (ev *Evidence) membersChangedToo(speedStep *Step) bool {
	return slices.ContainsFunc(ev.Steps, func(s Step) bool {
		return s.Object == speedStep.Object && s.Metric == members && s.At.Sub(speedStep.At).Abs() <= causeWindow
	})
}

// onlyReaders reports whether a step only shows that readers of a stream came or left. Such a step interests only a user
// who asks about that stream.
func (x *explained) onlyReaders() bool {
	return x.Metric == subscriptions &&
		!slices.ContainsFunc(x.events, func(e *timeline.Event) bool { return !cameOrLeft(e) })
}
