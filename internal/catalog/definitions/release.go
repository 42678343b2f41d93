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
			isC := func(d *Consumer) bool { return d == c }
			next.put(base, c.Name, slices.DeleteFunc(slices.Clone(next.Named(c.Name)), isC))
		}
	}
	return next.StandBy(st.ID)
}

// StandBy returns the table after a stream has become a standby. It records the number of the last change, so that the
// consumers of the stream's source later take precedence over all definitions up to that change.
func (t *Table) StandBy(stream uint64) *Table {
	next := new(*t)
	next.Released = make(map[uint64]uint64)
	maps.Copy(next.Released, t.Released)
	next.Released[stream] = t.Last
	return next
}

// Stale reports whether the consumer c must give way to a copy with the settings copied, which a standby stream has
// brought from its source. A consumer that has changed since the stream became a standby keeps its settings, unless the
// copy reads other records: it cannot take the offsets of such a copy.
func (t *Table) Stale(c *Consumer, copied *wire.ConsumerConfig, stream uint64) bool {
	last, released := t.Released[stream]
	return released && (c.Revision <= last || !SameRecords(copied, &c.Config))
}

// Unbinds reports whether progress that a stream has stored for this id and revision of a consumer now counts only as a
// copy. That is so if the catalog has lost the consumer, or if the stream has become a standby since that revision.
func (t *Table) Unbinds(stream, id, revision uint64) bool {
	return t.Lost(id) || revision <= t.Released[stream]
}
