package definitions

import (
	"iter"
	"maps"
	"slices"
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
	next.Released = map[uint64]uint64{st.ID: t.Last}
	maps.Copy(next.Released, base.Released)
	return next
}

// Unbinds reports whether progress that a stream has stored for a revision of a consumer is only a copy by now.
func (t *Table) Unbinds(stream, id, revision uint64) bool {
	return t.Lost(id) || revision <= t.Released[stream]
}
