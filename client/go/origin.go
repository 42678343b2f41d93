package client

import (
	"fmt"
	"slices"

	"github.com/tidewire/tidewire/proto/wire"
)

// Origin says from which repeatable work a message comes, so that it is stored once however late that work is repeated.
// Forward sets it, and so does `tidewire pub --id`. Set it yourself only with Input.Result, or for an import
// (Client.Import).
type Origin struct {
	Source   wire.Source
	Sequence uint64 // at most wire.MaxSequence
	Tag      uint64 // tells apart the messages of one sequence; in an import, a hash of the message
}

// errOriginWithCondition refuses an Origin in a call that stores all of a batch or nothing.
var errOriginWithCondition = &Error{
	Code:    wire.CodeMalformed,
	Message: "a message with an Origin cannot have a condition, or be part of PublishAll",
}

// withOrigin returns the terms for a message with an Origin. t may be nil. It gives the message an ID if it has none,
// because a cluster that stores no sources deduplicates only by the ID.
func withOrigin(m *Message, t *terms) (*terms, error) {
	o := m.Origin
	if t != nil && t.needsOwnBatch() {
		return nil, errOriginWithCondition
	}
	if err := o.Source.Check(); err != nil {
		return nil, publicError(err)
	}
	if o.Sequence > wire.MaxSequence {
		return nil, &Error{Code: wire.CodeMalformed, Message: fmt.Sprintf("the sequence %d exceeds 63 bits", o.Sequence)}
	}
	if t == nil {
		s := o.Source
		m.ID = fmt.Sprintf("%x/%s/%d/%d/%d/%d", s.Import, s.Consumer, s.Stream, s.Partition, o.Sequence, o.Tag)
		t = termsOf(m)
	}
	t.origin = *o
	return t, nil
}

// hasOrigin reports whether the record has a source.
func (t *terms) hasOrigin() bool {
	return t.origin.Source.Generation != 0 || t.origin.Source.Import != wire.ID{}
}

// takesSourceOf reports whether the batch has room for the source of a record with these terms.
func (b *batch) takesSourceOf(t *terms) bool {
	if b.conditions == nil || len(b.conditions.Sources) < wire.MaxSources || !t.hasOrigin() {
		return true
	}
	return slices.Contains(b.conditions.Sources, t.origin.Source)
}

// addOrigin notes the origin of the batch's record at an index, which is the last one.
func (b *batch) addOrigin(index int, o *Origin) {
	c := b.conditions
	i := slices.Index(c.Sources, o.Source)
	if i < 0 {
		i = len(c.Sources)
		c.Sources = append(c.Sources, o.Source)
	}
	b.padOrigins(index)
	if len(c.Origins) == cap(c.Origins) { // append alone would copy a full batch's origins five times
		c.Origins = slices.Grow(c.Origins, 3*len(c.Origins))
	}
	c.Origins = append(c.Origins, wire.Origin{Source: uint8(i + 1), Sequence: o.Sequence, Tag: o.Tag})
}

// padOrigins extends the list of origins to n records with zero values, which mean that a record has none.
func (b *batch) padOrigins(n int) {
	if missing := n - len(b.conditions.Origins); missing > 0 {
		b.conditions.Origins = append(b.conditions.Origins, make([]wire.Origin, missing)...)
	}
}

// originAt returns the origin of a record of a batch with conditions. It is zero if the record has none.
func (b *batch) originAt(index uint32) Origin {
	c := b.conditions
	if int(index) >= len(c.Origins) || c.Origins[index].Source == 0 {
		return Origin{}
	}
	o := c.Origins[index]
	return Origin{Source: c.Sources[o.Source-1], Sequence: o.Sequence, Tag: o.Tag}
}

// keepOrigins replaces the origins of a batch by some of them, and drops the sources that none of them names. The node
// would otherwise refuse the batch again for a source whose records are gone.
func (b *batch) keepOrigins(kept []wire.Origin) {
	before := b.conditions.Sources
	b.conditions.Sources = nil
	b.conditions.Origins = nil
	for i, o := range kept {
		if o.Source != 0 {
			b.addOrigin(i, &Origin{Source: before[o.Source-1], Sequence: o.Sequence, Tag: o.Tag})
		}
	}
}

// isSourceVerdict reports whether a refusal says what the partition knows of the sources of some records. The node checks
// the batch's sequence first, so such a refusal proves that no earlier attempt has stored the batch.
func isSourceVerdict(e *wire.Error) bool {
	return e.Code == wire.CodeSourceFinished || e.Code == wire.CodeSourceConflict
}
