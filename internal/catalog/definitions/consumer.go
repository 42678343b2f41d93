// Package definitions is the part of the catalog that defines consumer groups and queues. It uses no goroutine, disk,
// network or clock. The catalog stores its types as JSON.
//
// One counter numbers all changes. A consumer's ID is the number of the change that created it, and its Revision that
// of its last change. A partition stores both with the consumer's progress. So its leader can always tell what it has
// missed, and whether its own copy of the catalog is behind.
//
// A consumer's progress is its committed offset or its acks in one partition. A copy is a consumer that a partition
// stores without a definition here; see History.
package definitions

import (
	"slices"

	"github.com/tidewire/tidewire/proto/wire"
)

// Consumer defines a consumer group or a queue. A published Consumer never changes.
type Consumer struct {
	ID          uint64              `json:"id"`
	Revision    uint64              `json:"revision"`
	Name        string              `json:"name"`
	Config      wire.ConsumerConfig `json:"config"`
	PausedUntil int64               `json:"paused_until,omitempty"` // Unix ms

	// Moves are the start and the seeks that some partitions may not have stored yet, oldest first. A partition without
	// progress and without a move begins at its first record.
	Moves []Move `json:"moves,omitempty"`

	Added    []string `json:"added,omitempty"`    // the filters that were added later, beside the earlier ones
	Without  []uint64 `json:"without,omitempty"`  // streams that it does not read, although its filters reach them
	Merged   []uint64 `json:"merged,omitempty"`   // consumers with its name whose progress it has taken over
	Revives  uint64   `json:"revives,omitempty"`  // the expired consumer whose member has created it
	Differed string   `json:"differed,omitempty"` // how the copies from which it was imported differed, in words

	// Arrivals has the streams that it began to read after its creation, with the number of that change; see Since.
	// If an import has replaced a consumer that the catalog had lost, it has the ID of that one for each stream.
	Arrivals map[uint64]uint64 `json:"arrivals,omitempty"`

	// Awaits lists the streams that it reads, and that could not report their copies of it when it was imported.
	Awaits []uint64 `json:"awaits,omitempty"`
	// Restored says that it comes from a backup, and no client has used it since. It may be a stale copy.
	Restored bool `json:"restored,omitempty"`
	// Provisional says that only members have declared it, and that it has never had a stream. See Table.Settle.
	Provisional bool `json:"provisional,omitempty"`
}

// Stream is what this package needs to know of a stream.
type Stream struct {
	ID       uint64
	Name     string
	Subjects []string // including former ones
}

// Reads reports whether the consumer belongs to a stream.
func (c *Consumer) Reads(st Stream) bool {
	return Overlap(c.Config.Filters, st.Subjects) && !slices.Contains(c.Without, st.ID)
}

// Owns reports whether progress that was stored for an ID belongs to the consumer.
func (c *Consumer) Owns(id uint64) bool { return id == c.ID || slices.Contains(c.Merged, id) }

// Continues reports whether c can take over the progress that another consumer, or one in a backup, has made in st.
// previous are the settings of that consumer. c cannot if its filters are wider, because that progress may have passed
// records which c wants. A filter in Added does not count, because such a filter may miss earlier records anyway.
func (c *Consumer) Continues(previous *wire.ConsumerConfig, st Stream) bool {
	wanted := c.Config.Filters
	if Subset(previous.Filters, wanted) {
		wanted = without(wanted, c.Added)
	}
	return previous.Kind == c.Config.Kind && !Widens(previous.Filters, wanted, st)
}

// Yields reports whether c must stop reading st, because st has a copy with the same name that becomes a consumer of
// its own. copied are the settings of that copy, and streamKnown says that st existed when c was imported.
//
// c yields if the copy reads other records, and c has only a weak claim on st: it still awaits the stream's copies, or
// it comes from a backup and did not know the stream. So the result does not depend on the order in which streams
// return or are restored.
func (c *Consumer) Yields(copied *wire.ConsumerConfig, st Stream, streamKnown bool) bool {
	weakClaim := slices.Contains(c.Awaits, st.ID) || (c.Restored && !streamKnown)
	return !SameRecords(copied, &c.Config) && weakClaim
}

func without(all, some []string) []string {
	return slices.DeleteFunc(slices.Clone(all), func(f string) bool { return slices.Contains(some, f) })
}

// Next returns a copy for an Edit. The caller may append to its slices.
func (c Consumer) Next() *Consumer {
	c.Revision = 0
	c.Moves = slices.Clip(c.Moves)
	c.Without = slices.Clip(c.Without)
	c.Merged = slices.Clip(c.Merged)
	// A client's change overrides whatever a copy in a partition or a backup says.
	c.Awaits = nil
	c.Restored = false
	return &c
}

// Overlap reports whether some subject matches both lists of filters.
func Overlap(a, b []string) bool {
	return slices.ContainsFunc(a, func(f string) bool {
		return slices.ContainsFunc(b, func(g string) bool { return wire.Overlap(f, g) })
	})
}

// Subset reports whether each filter of some is literally among all.
func Subset(some, all []string) bool {
	return !slices.ContainsFunc(some, func(f string) bool { return !slices.Contains(all, f) })
}

// Uncovered returns the filters that no single one of the others covers.
func Uncovered(filters, others []string) []string {
	return slices.DeleteFunc(slices.Clone(filters), func(f string) bool {
		return slices.ContainsFunc(others, func(other string) bool { return wire.Covers(other, f) })
	})
}

// SameFilters reports whether two lists have the same filters, in any order.
func SameFilters(a, b []string) bool { return Subset(a, b) && Subset(b, a) }

// SameRecords reports whether two consumers have the same kind and filters.
func SameRecords(a, b *wire.ConsumerConfig) bool {
	return a.Kind == b.Kind && SameFilters(a.Filters, b.Filters)
}

// Widens reports whether a change of filters, from old to next, may match additional records of a stream.
func Widens(old, next []string, st Stream) bool {
	uncovered := func(f string) bool {
		return !slices.ContainsFunc(old, func(g string) bool { return wire.Covers(g, f) })
	}
	return slices.ContainsFunc(st.Subjects, uncovered) &&
		slices.ContainsFunc(next, func(f string) bool { return uncovered(f) && Overlap([]string{f}, st.Subjects) })
}

// MoveKind says what a Move does to the progress in a partition.
type MoveKind string

// The kinds of moves.
const (
	Begin MoveKind = "begin" // sets the start, unless there is progress
	Seek  MoveKind = "seek"
	Drop  MoveKind = "drop"  // forgets the progress
	Widen MoveKind = "widen" // filters were added: a leader that learns this late returns to the records that it has passed
)

// Move changes the progress of a consumer in the partitions that existed at the time.
type Move struct {
	Revision uint64   `json:"revision"`
	Kind     MoveKind `json:"kind"`

	// Offsets has an element for each partition, by stream. A partition whose leader has not answered has Unresolved,
	// and resolves Start when it returns. With FromLast, its Value is the time before which that record was stored.
	Offsets map[uint64][]int64 `json:"offsets"`
	Start   wire.Start         `json:"start"`
}

// Unresolved is an unknown offset in a Move.
const Unresolved = -1

// In returns the target of the move in a partition. ok is false if the move does not concern the partition.
func (m *Move) In(stream uint64, partition uint32) (to wire.Start, ok bool) {
	switch offsets := m.Offsets[stream]; {
	case int(partition) >= len(offsets):
		return to, false
	case offsets[partition] == Unresolved:
		return m.Start, true
	default:
		return wire.Start{From: wire.FromOffset, Value: uint64(offsets[partition])}, true
	}
}
