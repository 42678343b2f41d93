package consume

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// ValidSettings returns an error if the name or a subject of a consumer is not valid.
func ValidSettings(name string, c *wire.ConsumerConfig) error {
	if err := wire.ValidConsumerName(name); err != nil {
		return err
	}
	for _, f := range c.Filters {
		if err := wire.ValidFilter(f); err != nil {
			return err
		}
	}
	if c.DeadLetter == "" {
		return nil
	}
	if err := wire.ValidSubject(c.DeadLetter); err != nil {
		return err
	}
	return checkLetterLoop(c)
}

// checkLetterLoop returns an error if a queue would get its own dead letters.
func checkLetterLoop(c *wire.ConsumerConfig) error {
	for _, f := range c.Filters {
		if c.DeadLetter != "" && wire.Match(f, c.DeadLetter) {
			return &wire.Error{Code: wire.CodeUnsupported, Message: fmt.Sprintf(
				"dead letters with subject %q would come back to the queue, which wants %q: choose another subject",
				c.DeadLetter, f)}
		}
	}
	return nil
}

// Differences names the settings that differ, with both values. It returns "" if none does.
func Differences(from, to *wire.ConsumerConfig) string {
	var all []string
	note := func(differs bool, format string, was, is any) {
		if differs {
			all = append(all, fmt.Sprintf(format, was, is))
		}
	}
	note(!slices.Equal(from.Filters, to.Filters), "the filter from %q to %q", from.Filters, to.Filters)
	note(from.AckWait != to.AckWait, "AckWait from %v to %v", from.AckWait, to.AckWait)
	note(from.MaxDeliveries != to.MaxDeliveries, "MaxDeliveries from %d to %d", from.MaxDeliveries, to.MaxDeliveries)
	note(!slices.Equal(from.Backoff, to.Backoff), "Backoff from %v to %v", from.Backoff, to.Backoff)
	note(from.DeadLetter != to.DeadLetter, "DeadLetter from %q to %q", from.DeadLetter, to.DeadLetter)
	note(from.DiscardFailed != to.DiscardFailed, "DiscardFailed from %t to %t", from.DiscardFailed, to.DiscardFailed)
	note(from.Expire != to.Expire, "Expire from %v to %v", from.Expire, to.Expire)
	return strings.Join(all, ", ")
}

// CheckDeadLetters returns an error if the dead-letter subject keeps the request q from changing the settings of a
// queue. current is nil for a new queue, and next is the settings after the change. hasACLs says that clients may have
// different permissions.
func CheckDeadLetters(state *catalog.State, q *wire.Consume, hasACLs bool,
	current, next *wire.ConsumerConfig) error {
	requested := q.Config.DeadLetter
	switch {
	case next.DeadLetter != requested && hasACLs && !env.CoversFilters(current.Filters, next.Filters):
		// The client that chose the dead-letter subject may be able to read it, and needed the permission to read only
		// the old filters. With wider filters, it could read other records as dead letters.
		return ErrExists(q.Consumer, "queue %q has a subject for dead letters that was chosen for a narrower filter: "+
			"give the settings of the queue, or choose another name", q.Consumer)
	case current != nil && current.DeadLetter == next.DeadLetter:
	// The subject is unchanged. If its stream was deleted, the queue keeps its dead letters until there is one again.
	case requested != "" && q.Join == wire.JoinDeclare && state.StreamOf(requested) == nil:
		return &wire.Error{
			Code:     wire.CodeNoDeadLetters,
			Subject:  requested,
			Consumer: q.Consumer,
			Message: fmt.Sprintf(
				"no stream captures the subject %q of the dead letters of queue %q: create one first", requested, q.Consumer),
		}
	}
	return checkLetterLoop(next) // a new filter may match the subject that the queue keeps
}
