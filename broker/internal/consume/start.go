package consume

import (
	"cmp"
	"maps"
	"slices"

	"github.com/tidewire/tidewire/broker/internal/scope"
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

// forgetStarts is called after a seek or a removal, which outdates the offsets of partitions in which the consumer has
// expired. A stream from which it is removed must also not count as late at the next join.
func (cs *Consumers) forgetStarts(name string, removed bool) {
	for _, p := range cs.replicas.Partitions.All() {
		a := Of(p)
		a.mu.Lock()
		a.expired.forget(name)
		if made, ok := a.madeFor[name]; ok && removed {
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
	first, holds := a.noteReach(q, elsewhere, earliest(since, stored)) // a late partition makes no first join
	first = cmp.Or(stored, first)
	if e, ok := a.expiredHere(q, first, elsewhere); ok {
		return e.floor, e.since, nil
	}
	if !holds && stored == 0 {
		at, err = a.part.Resolve(wire.Start{From: wire.FromFirst})
		return at, 0, err
	}
	if at, err = a.part.Resolve(q.Start); err == nil && q.Join == wire.JoinAgain { // its start would skip what came while it was away
		var unread uint64 // below Committed only after a restore
		unread, err = a.part.Resolve(wire.Start{From: wire.FromTime, Value: q.Time + 1})
		at = min(at, q.Committed, unread)
	}
	if err != nil || first == 0 || first >= since {
		return at, since, err
	}
	then, err := a.part.Resolve(wire.Start{From: wire.FromTime, Value: uint64(first)})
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
