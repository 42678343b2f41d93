package consume

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/scope"
	"github.com/tidewire/tidewire/consumers"
	"github.com/tidewire/tidewire/proto/wire"
)

// A partition gets a consumer when a member joins it. That can be long after the other partitions, for example if it was
// down. A start such as "next" has moved on by then. So the partitions store the time that it meant at the first join, and
// a late partition starts no later than that.

// reach is the other streams in which the start of a join holds, and the time that it meant.
type reach struct {
	streams []uint64
	since   int64 // see consumers.Consumer.Since
}

// moves reports whether a program that repeats a start later can mean later records. A time may be "ten minutes ago".
func moves(start wire.Start) bool {
	return start.From == wire.FromNext || start.From == wire.FromLast || start.From == wire.FromTime
}

// earliest returns the earlier of two times, of which 0 is unknown.
func earliest(a, b int64) int64 { return min(cmp.Or(a, b), cmp.Or(b, a)) }

// timeOf returns the Since of a consumer that starts now, or is moved now.
func (cs *Consumers) timeOf(start wire.Start) int64 {
	next := cs.Config().Clock().UnixMilli() + 1
	switch start.From {
	case wire.FromNext, wire.FromLast:
		return next
	case wire.FromTime:
		return max(1, int64(min(start.Value, uint64(next))))
	}
	return 1
}

// expired is a consumer that has expired in this partition. An election restarts the timer, so other partitions may
// keep it for longer. If a member returns then, this partition continues at floor: it is not a late one.
type expired struct {
	name   string
	since  int64
	expiry time.Duration
	floor  uint64
}

// mostExpired is how many expired consumers a leader remembers. Without that memory it repeats records, and skips none.
const mostExpired = 64

func (a *Partition) noteExpiredLocked(c *consumers.Consumer) {
	if since := cmp.Or(c.Since, a.madeFor[c.Name].since); since != 0 {
		a.expired = slices.DeleteFunc(a.expired, func(e expired) bool { return e.name == c.Name })
		a.expired = append(a.expired[max(0, len(a.expired)+1-mostExpired):], expired{c.Name, since, c.Config.Expire, c.Floor})
	}
}

// startSince returns the start in this partition of a consumer that has the Since first in other partitions.
//
// The Since of one consumer differs slightly between partitions that were joined at once. That of a new consumer with the
// same name is later by at least the expiry, unless it starts at a time in the past.
func (a *Partition) startSince(q *wire.Consume, first int64) wire.Start {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, e := range a.expired {
		if e.name == q.Consumer && q.Start.From != wire.FromTime && max(first-e.since, e.since-first) < e.expiry.Milliseconds() {
			return wire.Start{From: wire.FromOffset, Value: e.floor}
		}
	}
	return wire.Start{From: wire.FromTime, Value: uint64(first)}
}

// forgetFirstJoin keeps a stream from which a consumer is removed from counting as late at the next join.
func (cs *Consumers) forgetFirstJoin(name string) {
	for _, p := range cs.replicas.Partitions.All() {
		a := Of(p)
		a.mu.Lock()
		if made, ok := a.madeFor[name]; ok {
			a.madeFor[name] = reach{streams: made.streams}
		}
		a.mu.Unlock()
	}
}

// startOf returns where a consumer begins if this partition lacks it, and its Since. elsewhere and stored are the results
// of Consumers.elsewhere.
func (a *Partition) startOf(q *wire.Consume, elsewhere []State, stored int64) (at uint64, since int64, err error) {
	if moves(q.Start) {
		since = a.consumers.timeOf(q.Start)
	}
	first, holds := a.noteReach(q, elsewhere, since)
	if !holds && stored == 0 {
		at, err = a.part.Resolve(wire.Start{From: wire.FromFirst})
		return at, 0, err
	}
	first = cmp.Or(stored, first)
	if at, err = a.part.Resolve(q.Start); err != nil || first == 0 || first >= since {
		return at, since, err
	}
	then, err := a.part.Resolve(a.startSince(q, first))
	return min(at, then), first, err
}

// noteReach reports whether the start of q holds here, and returns the time that it meant first. It holds only in the
// streams that the filters reached when the consumer got them. The consumer must read all that a later stream has.
//
// The partition remembers those streams, and tells the others. That is not replicated. After a new leader, the streams
// that still lack the consumer count as later ones, which loses nothing.
func (a *Partition) noteReach(q *wire.Consume, elsewhere []State, since int64) (first int64, holds bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	here := a.part.Stream().ID
	var before []string
	var made reach
	if c := a.state.Consumer(q.Consumer); c != nil {
		before, made = c.Config.Filters, a.madeFor[q.Consumer]
	}
	delete(a.madeFor, q.Consumer)
	switch i := slices.IndexFunc(elsewhere, func(c State) bool { return c.MadeFor == nil || slices.Contains(c.MadeFor, here) }); {
	case i < 0 && len(elsewhere) > 0:
		return 0, false
	case i >= 0 && elsewhere[i].MadeFor != nil:
		made = reach{slices.Compact(slices.Sorted(slices.Values(elsewhere[i].MadeFor))), elsewhere[i].MadeSince}
	default:
		for _, st := range a.consumers.Catalog.State().Living() {
			if st.ID != here && scope.Reaches(q.Config.Filters, st) && !scope.Reaches(before, st) && !slices.Contains(made.streams, st.ID) {
				made = reach{append(made.streams, st.ID), since}
			}
		}
	}
	if len(made.streams) > 0 {
		maps.DeleteFunc(a.madeFor, func(name string, _ reach) bool { return a.state.Consumer(name) == nil && a.claims[name] == nil })
		a.madeFor[q.Consumer] = made
	}
	return made.since, true
}
