package recorder

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/catalog/definitions"
	"github.com/tidewire/tidewire/internal/catalog/streamsettings"
	"github.com/tidewire/tidewire/internal/timeline"
	"github.com/tidewire/tidewire/proto/wire"
)

// consumerEvents returns the events for the consumers that were created, changed or removed between two states.
func consumerEvents(before, after *catalog.State) (all []timeline.Event) {
	old, now := before.Consumers, after.Consumers
	if old == now || old == nil || old.Imports != now.Imports { // an import changes no consumer
		return nil
	}
	for _, name := range now.ChangedSince(old) {
		for _, was := range old.Named(name) {
			if now.Owner(name, was.ID) == nil {
				e := consumerEvent(timeline.ConsumerRemoved, was, was)
				streamsUnchanged := before.MapVersion == after.MapVersion // otherwise the consumer went with its stream
				if streamsUnchanged && now.Expired(name, was.ID, was.Config.Expire) {
					e.Detail = "(it has expired)"
				}
				all = append(all, e)
			}
		}
		for _, is := range now.Named(name) {
			all = append(all, changesOfConsumer(after, old.Owner(name, is.ID), is)...)
		}
	}
	return all
}

// changesOfConsumer returns the events for one consumer. was is nil if the consumer is new.
func changesOfConsumer(state *catalog.State, was, is *definitions.Consumer) (all []timeline.Event) {
	if was == nil {
		e := consumerEvent(timeline.ConsumerCreated, is, is)
		e.Changes = timeline.Differences(nil, valuesOfConsumer(is))
		return []timeline.Event{e}
	}
	add := func(kind timeline.Kind) *timeline.Event {
		all = append(all, consumerEvent(kind, was, is))
		return &all[len(all)-1]
	}
	if changes := timeline.Differences(effectiveValuesOfConsumer(was), effectiveValuesOfConsumer(is)); len(changes) > 0 {
		add(timeline.ConsumerChanged).Changes = changes
	}
	switch until := is.PausedUntil; {
	case until == was.PausedUntil:
	case until == 0:
		add(timeline.ConsumerResumed)
	default:
		e := add(timeline.ConsumerPaused)
		e.Undo = []string{"consumer", "resume", is.Name}
		if until != wire.PausedUntilResumed {
			e.Detail = "until " + time.UnixMilli(until).UTC().Format(time.RFC3339)
		}
		reads := func(st *catalog.Stream) bool { return is.Reads(st.ForConsumers()) }
		if i := slices.IndexFunc(state.Living(), reads); i >= 0 && len(state.Consumers.Named(is.Name)) > 1 {
			e.Undo = append(e.Undo, "--stream", state.Living()[i].Name)
		}
	}
	for _, m := range is.Moves {
		if m.Kind == definitions.Seek && m.Revision == is.Revision && is.Revision != was.Revision {
			add(timeline.ConsumerMoved).Detail = "to " + startText(m.Start)
		}
	}
	return all
}

// consumerEvent returns an event that has the consumer's filters from before and after the change.
func consumerEvent(kind timeline.Kind, was, is *definitions.Consumer) timeline.Event {
	filters := slices.Compact(slices.Sorted(slices.Values(slices.Concat(was.Config.Filters, is.Config.Filters))))
	return timeline.Event{Kind: kind, Name: is.Name, Filters: filters}
}

// LocalChange returns the event of a change that the partitions have made without the catalog.
func LocalChange(c *api.ConsumerChange, user string) timeline.Event {
	e := timeline.Event{Kind: timeline.ConsumerMoved, Name: c.Name, User: user}
	for _, one := range c.Authorized {
		e.Filters = append(e.Filters, one.Reads...)
	}
	switch {
	case c.Remove:
		e.Kind = timeline.ConsumerRemoved
	case c.PauseUntil == nil && c.Partition != nil:
		e.Detail = fmt.Sprintf("to %s in partition %d", startText(c.Start), *c.Partition)
	case c.PauseUntil == nil:
		e.Detail = "to " + startText(c.Start)
	case *c.PauseUntil == 0:
		e.Kind = timeline.ConsumerResumed
	default:
		e.Kind = timeline.ConsumerPaused
	}
	return e
}

// valuesOfConsumer returns the settings of a consumer as text. A setting that is not set has the value "".
func valuesOfConsumer(c *definitions.Consumer) map[string]string {
	duration := func(d time.Duration) string { return valueOf(streamsettings.Duration, uint64(d)) }
	var backoff []string
	for _, d := range c.Config.Backoff {
		backoff = append(backoff, cmp.Or(duration(d), "0s"))
	}
	kind := "group"
	if c.Config.Kind == wire.KindQueue {
		kind = "queue"
	}
	discards := ""
	if c.Config.DiscardFailed {
		discards = "true"
	}
	return map[string]string{
		"discard_failed": discards,
		"kind":           kind,
		"filters":        strings.Join(c.Config.Filters, " "),
		"ack_wait":       duration(c.Config.AckWait),
		"max_deliveries": numberValue(c.Config.MaxDeliveries),
		"backoff":        strings.Join(backoff, " "),
		"dead_letter":    c.Config.DeadLetter,
		"expire":         duration(c.Config.Expire),
	}
}

// startText describes the position to which a consumer was moved.
func startText(s wire.Start) string {
	switch s.From {
	case wire.FromFirst:
		return "the first record"
	case wire.FromLast:
		return "the last record"
	case wire.FromNext:
		return "the end"
	case wire.FromTime:
		return time.UnixMilli(int64(s.Value)).UTC().Format(time.RFC3339)
	}
	return fmt.Sprint("offset ", s.Value)
}
