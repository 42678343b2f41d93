package consumers

import (
	"encoding/binary"
	"iter"
	"maps"

	"github.com/tidewire/tidewire/proto/wire"
)

// Binding ties a consumer's progress in a partition to its definition in the catalog. The partition keeps the settings
// of the revision under which the progress was made, and only Commands.Bind changes them.
type Binding struct {
	Definition uint64 // the consumer's ID in the catalog; 0: the partition defines the consumer by itself
	Revision   uint64
	Dormant    bool // its filters do not match the stream at present, so only State.Progress returns it
}

// Bind is the command that applies a consumer's definition from the catalog to a partition.
type Bind struct {
	Binding
	Name        string
	Config      wire.ConsumerConfig
	PausedUntil int64
	Fresh       bool   // forget the progress under this name
	Offset      uint64 // the floor, if there is no progress
}

// Bind adds the command b. Applying it does nothing to a consumer with a Note, which is a NATS consumer.
func (c *Commands) Bind(b *Bind) {
	c.numbers(opBind, b.Offset, uint64(b.PausedUntil))
	c.b = appendBool(c.b, b.Fresh)
	c.b = appendString(c.b, b.Name)
	c.b = appendConfig(c.b, &b.Config)
	c.b = appendBinding(c.b, b.Binding)
}

// bind reads and applies a Bind command. It calls placed if it creates the consumer.
func (s *State) bind(d *decoder, placed func(c, before *Consumer)) {
	b := Bind{
		Offset:      d.number(),
		PausedUntil: int64(d.number()),
		Fresh:       d.bool(),
		Name:        d.string(),
		Config:      d.config(),
		Binding:     d.binding(),
	}
	c := s.byName[b.Name]
	switch {
	case d.err != nil, b.Definition == 0:
		return
	case c == nil: // created below
	case c.Note != "": // a NATS consumer
		return
	case b.Fresh:
		s.drop(c)
	case c.Config.Kind != b.Config.Kind: // only the floor means the same for both
		s.drop(c)
		b.Offset = c.Floor
	}
	c = s.byName[b.Name]
	if c == nil {
		c = &Consumer{Name: b.Name, Config: b.Config, Floor: b.Offset, Binding: b.Binding}
		s.add(c)
		placed(c, nil)
	}
	c.setConfig(b.Config)
	c.Binding = b.Binding
	c.PausedUntil = b.PausedUntil
	c.Since = 0
}

// Progress returns the consumer with this name, or nil. Unlike Consumer, it also returns a dormant one.
func (s *State) Progress(name string) *Consumer { return s.byName[name] }

// Names yields the names for which Progress returns a consumer.
func (s *State) Names() iter.Seq[string] { return maps.Keys(s.byName) }

// UsedLocally reports whether there ever was a consumer that the catalog did not define.
func (s *State) UsedLocally() bool { return s.last%idGap > s.bound }

func appendBinding(b []byte, v Binding) []byte {
	b = binary.AppendUvarint(b, v.Definition)
	b = binary.AppendUvarint(b, v.Revision)
	return appendBool(b, v.Dormant)
}

func (d *decoder) binding() Binding {
	b := Binding{Definition: d.number(), Revision: d.number(), Dormant: d.bool()}
	if b.Definition == 0 && b != (Binding{}) {
		d.fail("revision %d without a definition", b.Revision)
	}
	return b
}

func appendBool(b []byte, v bool) []byte {
	if v {
		return append(b, 1)
	}
	return append(b, 0)
}
