package definitions

import (
	"iter"
	"maps"
	"slices"
)

// withoutStored returns the table without the moves and imports that are no longer needed. upTo has, by stream, the
// number of the last change that all its partitions have stored.
func (t *Table) withoutStored(upTo map[uint64]uint64) *Table {
	next := t.rewritten(t.All, func(c *Consumer) (changed bool) {
		var moves []Move
		for _, m := range c.Moves {
			streams := len(m.Offsets)
			m.Offsets = maps.Clone(m.Offsets)
			maps.DeleteFunc(m.Offsets, func(stream uint64, _ []int64) bool { return m.Revision <= upTo[stream] })
			changed = changed || len(m.Offsets) < streams
			if len(m.Offsets) > 0 {
				moves = append(moves, m)
			}
		}
		c.Moves = moves
		return changed
	})
	next.Imported = make(map[uint64]map[string]uint64)
	for stream, ids := range t.Imported {
		ids = maps.Clone(ids)
		maps.DeleteFunc(ids, func(_ string, id uint64) bool { return id <= upTo[stream] })
		if len(ids) > 0 {
			next.Imported[stream] = ids
		}
	}
	return next
}

// Purged returns the table without any mention of a stream, whose ID a restored stream may get.
func (t *Table) Purged(stream uint64) *Table {
	next := t.withoutStored(map[uint64]uint64{stream: t.Last})
	next = next.rewritten(next.All, func(c *Consumer) bool {
		before := len(c.Without) + len(c.Awaits) + len(c.Arrivals)
		isStream := func(id uint64) bool { return id == stream }
		c.Without = slices.DeleteFunc(slices.Clone(c.Without), isStream)
		c.Awaits = slices.DeleteFunc(slices.Clone(c.Awaits), isStream)
		c.Arrivals = maps.Clone(c.Arrivals)
		delete(c.Arrivals, stream)
		return len(c.Without)+len(c.Awaits)+len(c.Arrivals) < before
	})
	next.Unsurveyed = maps.Clone(t.Unsurveyed)
	delete(next.Unsurveyed, stream)
	next.Released = maps.Clone(t.Released)
	delete(next.Released, stream)
	return next
}

// rewritten calls change with a copy of each of some consumers. It returns a table in which the copies for which change
// returns true replace their originals. Their revisions stay.
func (t *Table) rewritten(some iter.Seq[*Consumer], change func(*Consumer) bool) *Table {
	next := new(*t)
	var c Consumer
	for old := range some {
		c = *old
		if change(&c) {
			named := slices.Clone(next.Named(c.Name))
			named[slices.Index(named, old)] = new(c)
			next.put(t, c.Name, named)
		}
	}
	return next
}
