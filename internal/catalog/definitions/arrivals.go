package definitions

import (
	"cmp"
	"iter"
	"maps"
	"slices"
)

// A partition stores nothing for a consumer that has not moved there. To tell which deleted records such a consumer has
// lost, the partition has to know since when the consumer reads the stream.

// Since returns the number of the change with which the consumer began to read a stream.
func (c *Consumer) Since(stream uint64) uint64 { return cmp.Or(c.Arrivals[stream], c.ID) }

// arrivalsOf returns the Arrivals of c, a new revision that is about to replace some of the consumers with its name.
func (t *Table) arrivalsOf(c *Consumer, streams iter.Seq[Stream]) (arrivals map[uint64]uint64) {
	old := t.Owner(c.Name, c.ID)
	switch {
	case old == nil: // an import keeps the numbers of a consumer that the catalog has lost
		arrivals = maps.Clone(c.Arrivals)
		maps.DeleteFunc(arrivals, func(_, since uint64) bool { return !t.Lost(since) })
		return arrivals
	case slices.Equal(old.Config.Filters, c.Config.Filters) && slices.Equal(old.Without, c.Without) &&
		slices.Equal(old.Merged, c.Merged):
		return old.Arrivals
	}
	for st := range streams {
		if !c.Reads(st) {
			continue
		}
		since := c.Revision
		if reader := t.Reading(c.Name, st); reader != nil && c.Owns(reader.ID) {
			since = reader.Since(st.ID)
		}
		if since == c.ID {
			continue
		}
		if arrivals == nil {
			arrivals = make(map[uint64]uint64)
		}
		arrivals[st.ID] = since
	}
	return arrivals
}

// Arrive returns the table after a change of a stream, which may have brought it more consumers. before is the stream
// before the change, without subjects if no consumer could read it.
func (t *Table) Arrive(before, after Stream) *Table {
	arriving := slices.DeleteFunc(t.Readers(after), func(c *Consumer) bool { return c.Reads(before) })
	if len(arriving) == 0 {
		return t
	}
	next := t.rewritten(slices.Values(arriving), func(c *Consumer) bool {
		arrivals := make(map[uint64]uint64)
		maps.Copy(arrivals, c.Arrivals)
		arrivals[after.ID] = t.Last + 1
		c.Arrivals = arrivals
		return true
	})
	next.Last++
	return next
}
