package sources

import (
	"bytes"
	"cmp"
	"fmt"

	"github.com/tidewire/tidewire/internal/record/offsets"
	"github.com/tidewire/tidewire/proto/wire"
)

// These limits are part of the state machine: all replicas must have the same.
const (
	// MaxUnfinished is how many pins a source may have in a partition. A pin needs about 40 bytes of memory.
	MaxUnfinished = 1 << 19
	// MaxPins is how many pins all consumers may have in a partition. Imports may have as many, and then the oldest
	// ones are forgotten.
	MaxPins = 1 << 20
	// MaxImports is how many imports a partition remembers.
	MaxImports = 1 << 14
)

// Key names a source. It has names and no numbers of the cluster, so it stays valid in a backup or a standby.
type Key struct {
	Consumer  string
	Stream    string // that the consumer reads
	Partition uint32
	Import    wire.ID // a hash of its id and its subject; zero for a consumer
}

// IsImport reports whether the source is an import.
func (k Key) IsImport() bool { return k.Import != wire.ID{} }

// Compare orders keys.
func (k Key) Compare(other Key) int {
	return cmp.Or(cmp.Compare(k.Consumer, other.Consumer), cmp.Compare(k.Stream, other.Stream),
		cmp.Compare(k.Partition, other.Partition), bytes.Compare(k.Import[:], other.Import[:]))
}

func (k Key) String() string {
	if k.IsImport() {
		return "the import"
	}
	return fmt.Sprintf("consumer %q in %s/%d", k.Consumer, k.Stream, k.Partition)
}

// Ref is a source as a record names it. The zero Ref stands for none.
type Ref struct {
	Key
	Generation uint64 // of a consumer
}

// State is what a partition remembers of a source, apart from its pins.
type State struct {
	Key
	Finished uint64 // no pin at or above this sequence was ever released
	Digest   string // of an import: what its client has stored with Finished
	Start    uint64 // where the partition ended before it first heard of the source
	End      uint64 // no record of the source is at or above this offset
	Restored int64  // when the source came from a backup, Unix ms; 0: it did not
}

type source struct {
	State
	pins pinSet
	used uint64 // Table.clock at its last use
}

// kind has the consumers of a Table, or its imports.
type kind struct {
	byKey map[Key]*source
	pins  int
}

// Table has the sources of one partition. It is replicated: only Store, Apply and Decode change it. The zero value is
// empty.
type Table struct {
	consumers, imports kind
	clock              uint64 // counts the uses of sources. Only its order matters, so a snapshot does not have it
}

func (t *Table) kindOf(k Key) *kind {
	if k.IsImport() {
		return &t.imports
	}
	return &t.consumers
}

func (t *Table) find(k Key) *source { return t.kindOf(k).byKey[k] }

// use returns a source, and makes it the most recently used one. It creates a missing one with this Start.
func (t *Table) use(k Key, start uint64) *source {
	all := t.kindOf(k)
	s := all.byKey[k]
	if s == nil {
		if all.byKey == nil {
			all.byKey = make(map[Key]*source)
		}
		s = &source{State: State{Key: k, Start: start}}
		all.byKey[k] = s
	}
	t.clock++
	s.used = t.clock
	return s
}

func (t *Table) drop(s *source) {
	all := t.kindOf(s.Key)
	all.pins -= s.pins.count
	delete(all.byKey, s.Key)
}

func (t *Table) pin(s *source, p Pin) {
	before := s.pins.count
	s.pins.put(p)
	t.kindOf(s.Key).pins += s.pins.count - before
	s.End = max(s.End, p.Offset+1)
}

// unpin removes the pins of s for which goes returns true, and raises s.Finished above them.
func (t *Table) unpin(s *source, goes func(Pin) bool) {
	before := s.pins.count
	s.pins.remove(func(p Pin) bool {
		if !goes(p) {
			return false
		}
		s.Finished = max(s.Finished, p.Sequence+1)
		return true
	})
	t.kindOf(s.Key).pins -= before - s.pins.count
}

// Empty reports whether the table has no source.
func (t *Table) Empty() bool { return len(t.consumers.byKey)+len(t.imports.byKey) == 0 }

// Pins returns how many pins all consumers have, and how many all imports.
func (t *Table) Pins() (ofConsumers, ofImports int) { return t.consumers.pins, t.imports.pins }

// Has reports whether the table has a source.
func (t *Table) Has(k Key) bool { return t.find(k) != nil }

// Span returns the offsets between which the records of a source are. It is empty if the table lacks the source.
func (t *Table) Span(k Key) offsets.Range {
	s := t.find(k)
	if s == nil {
		return offsets.Range{}
	}
	return offsets.Range{Start: s.Start, End: s.End}
}

// Summary describes a source.
type Summary struct {
	State
	Unfinished int // the number of its pins
}

// Consumers yields the sources that are consumers, in any order.
func (t *Table) Consumers(yield func(Summary) bool) { t.consumers.all(yield) }

// Imports yields the sources that are imports, in any order.
func (t *Table) Imports(yield func(Summary) bool) { t.imports.all(yield) }

func (all *kind) all(yield func(Summary) bool) {
	for _, s := range all.byKey {
		if !yield(Summary{State: s.State, Unfinished: s.pins.count}) {
			return
		}
	}
}

// Store pins the records of an entry. base is the offset of the entry's first record.
func (t *Table) Store(m *Marks, base uint64) {
	used := make([]*source, len(m.Sources))
	for i, ref := range m.Sources {
		used[i] = t.use(ref.Key, base)
	}
	for _, r := range m.Records {
		generation := m.Sources[r.Source].Generation
		t.pin(used[r.Source], Pin{Sequence: r.Sequence, Tag: r.Tag, Generation: generation, Offset: base + uint64(r.Record)})
	}
	t.forgetImports()
}
