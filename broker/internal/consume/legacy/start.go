package legacy

import (
	"cmp"
	"maps"
	"slices"

	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/proto/wire"
)

// A partition gets a consumer when a member joins it. That can be long after the other partitions, for example if it was
// down. A start such as "next" has moved on by then. So the partitions store the time that it meant at the first join, and
// a partition that gets the consumer later starts no later than that.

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

// Moved is called after a seek or a removal, which outdates the offsets of partitions in which the consumer has expired.
// After a removal, the time of the first join does not count either.
func (m *memory) Moved(name string, removed bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.expired.forget(name)
	if made, ok := m.madeFor[name]; ok && removed {
		m.madeFor[name] = reach{streams: made.streams}
	}
}

func (m *memory) reachOf(name string) reach {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.madeFor[name]
}

// forgetUnused forgets the reach of the consumers that the partition neither has nor is creating.
func (m *memory) forgetUnused(a *consume.Partition) {
	m.mu.Lock()
	names := slices.Collect(maps.Keys(m.madeFor))
	m.mu.Unlock()
	names = slices.DeleteFunc(names, func(name string) bool { return a.Claimed(name) || a.Has(name) })
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, name := range names {
		delete(m.madeFor, name)
	}
}

// startOf returns where a consumer begins if this partition lacks it, and its Since. elsewhere and stored are the results
// of Definer.elsewhere.
func (d *Definer) startOf(a *consume.Partition, q *wire.Consume, elsewhere []consume.State, stored int64) (at uint64, since int64, err error) {
	if moves(q.Start) {
		since = d.consumers.TimeOf(q.Start)
	}
	first, holds := d.noteReach(a, q, elsewhere, earliest(since, stored)) // with stored, this is not the first join
	first = cmp.Or(stored, first)
	if e, ok := memoryOf(a).expiredHere(q, first, elsewhere); ok {
		return e.floor, e.since, nil
	}
	if !holds && stored == 0 {
		at, err = a.Replica().Resolve(wire.Start{From: wire.FromFirst})
		return at, 0, err
	}
	if at, err = a.Replica().Resolve(q.Start); err == nil && q.Join == wire.JoinAgain { // its start would skip what came while it was away
		var unread uint64 // below Committed only after a restore
		unread, err = a.Replica().Resolve(wire.Start{From: wire.FromTime, Value: q.Time + 1})
		at = min(at, q.Committed, unread)
	}
	if err != nil || first == 0 || first >= since {
		return at, since, err
	}
	then, err := a.Replica().Resolve(wire.Start{From: wire.FromTime, Value: uint64(first)})
	return min(at, then), first, err
}

// noteReach reports whether the start of q holds here, and returns the time that it meant first. It holds only in the
// streams that the filters reached when the consumer got them. The consumer must read all that a later stream has.
//
// The partition remembers those streams, and tells the others. That is not replicated. After a new leader, the streams
// that still lack the consumer count as later ones, which loses nothing.
func (d *Definer) noteReach(a *consume.Partition, q *wire.Consume, elsewhere []consume.State, since int64) (first int64, holds bool) {
	m := memoryOf(a)
	c := a.View(q.Consumer)
	m.forgetUnused(a)
	m.mu.Lock()
	defer m.mu.Unlock()
	here := a.Replica().Stream().ID
	var before []string
	var made reach
	if c != nil {
		before = c.Config.Filters
		made = m.madeFor[q.Consumer]
	}
	delete(m.madeFor, q.Consumer)
	switch i := slices.IndexFunc(elsewhere, func(c consume.State) bool { return c.MadeFor == nil || slices.Contains(c.MadeFor, here) }); {
	case i < 0 && len(elsewhere) > 0:
		return 0, false
	case i >= 0 && elsewhere[i].MadeFor != nil:
		made = reach{slices.Compact(slices.Sorted(slices.Values(elsewhere[i].MadeFor))), elsewhere[i].MadeSince}
	default:
		for _, st := range d.Catalog.State().Living() {
			if st.ID != here && scope.Reaches(q.Config.Filters, st) && !scope.Reaches(before, st) && !slices.Contains(made.streams, st.ID) {
				made = reach{append(made.streams, st.ID), since}
			}
		}
	}
	if len(made.streams) > 0 {
		m.madeFor[q.Consumer] = made
	}
	return made.since, true
}
