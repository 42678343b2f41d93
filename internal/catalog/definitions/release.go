package definitions

import (
	"iter"
	"maps"
	"slices"

	"github.com/tidewire/tidewire/proto/wire"
)

// Release returns the table after a stream has become a standby, whose consumers the source defines. The progress in its
// partitions counts as copies from then on. A consumer that reads none of the other streams is deleted, because its
// settings would be stale at the next promotion.
func (t *Table) Release(st Stream, others iter.Seq[Stream]) *Table {
	base := t.Purged(st.ID)
	next := new(*base)
	for c := range base.All {
		if c.Reads(st) && !c.readsAny(others) {
			next.put(base, c.Name, slices.DeleteFunc(slices.Clone(next.Named(c.Name)), func(d *Consumer) bool { return d == c }))
		}
	}
	return next.StandBy(st.ID)
}

// StandBy returns the table in which the source of a stream knows its consumers better than all changes so far.
func (t *Table) StandBy(stream uint64) *Table {
	next := new(*t)
	next.Released = make(map[uint64]uint64)
	maps.Copy(next.Released, t.Released)
	next.Released[stream] = t.Last
	return next
}

// Stale reports whether a consumer yields to a copy that a standby stream has brought. A consumer that has changed since the
// stream became a standby keeps its settings, but cannot take the offsets of a copy that reads other records.
func (t *Table) Stale(c *Consumer, copied *wire.ConsumerConfig, stream uint64) bool {
	last, released := t.Released[stream]
	return released && (c.Revision <= last || !SameRecords(copied, &c.Config))
}

// Unbinds reports whether progress that a stream has stored for a revision of a consumer is only a copy by now.
func (t *Table) Unbinds(stream, id, revision uint64) bool {
	return t.Lost(id) || revision <= t.Released[stream]
}
