package sources

import (
	"bytes"
	"encoding/binary"
	"math"
	"slices"
)

// Saved is a source with its pins, or with some of them, as snapshots and backups have it.
type Saved struct {
	State
	Pins []Pin // ascending
}

// MaxSavedPins is how many pins Save puts into one Saved. Such a Saved has less than 512 KiB.
const MaxSavedPins = 1 << 13

// Save returns a copy of all sources, from the one that has been unused longest. A source with more than MaxSavedPins
// takes several items.
func (t *Table) Save() (all []Saved) {
	for _, s := range slices.Concat(byUse(t.consumers.byKey), byUse(t.imports.byKey)) {
		part := Saved{State: s.State}
		s.pins.ascend(Pin{}, func(p Pin) bool {
			if len(part.Pins) == MaxSavedPins {
				all = append(all, part)
				part.Pins = nil
			}
			part.Pins = append(part.Pins, p)
			return true
		})
		all = append(all, part)
	}
	return all
}

// Append appends the encoded table.
func (t *Table) Append(b []byte) []byte {
	all := t.Save()
	b = binary.AppendUvarint(b, uint64(len(all)))
	for i := range all {
		b = all[i].Append(b)
	}
	return b
}

// Decode decodes the table at the start of b, and returns the bytes after it. Error: ErrFormat.
func Decode(b []byte) (t Table, rest []byte, err error) {
	d := decoder{b: b}
	for range d.count(minKeyBytes) {
		if saved := d.saved(); d.err == nil {
			t.restore(&saved)
		}
	}
	if d.err == nil && !bytes.Equal(t.Append(nil), b[:len(b)-len(d.b)]) { // a table has exactly one encoding
		d.fail("the sources are out of order")
	}
	return t, d.b, d.err
}

// Append appends the encoded source.
func (s *Saved) Append(b []byte) []byte {
	b = binary.AppendUvarint(s.Key.append(b), s.Finished)
	b = binary.AppendUvarint(appendString(b, s.Digest), s.Start)
	b = binary.AppendUvarint(b, s.End)
	b = binary.AppendUvarint(b, uint64(s.Restored))
	b = binary.AppendUvarint(b, uint64(len(s.Pins)))
	sequence := uint64(0)
	for _, p := range s.Pins {
		b = binary.LittleEndian.AppendUint64(binary.AppendUvarint(b, p.Sequence-sequence), p.Tag)
		b = binary.AppendUvarint(binary.AppendUvarint(b, p.Generation), p.Offset)
		sequence = p.Sequence
	}
	return b
}

// DecodeSaved decodes what Saved.Append has written. Error: ErrFormat.
func DecodeSaved(b []byte) (Saved, error) {
	d := decoder{b: b}
	s := d.saved()
	return s, d.done()
}

func (d *decoder) saved() Saved {
	s := Saved{State: State{
		Key:      d.key(),
		Finished: d.number(),
		Digest:   d.digest(),
		Start:    d.number(),
		End:      d.number(),
		Restored: int64(d.below(math.MaxInt64)),
	}}
	n := d.count(minPinBytes)
	if n > MaxSavedPins {
		d.fail("%d pins, limit %d", n, MaxSavedPins)
		return s
	}
	var last Pin
	for i := range n {
		p := Pin{Sequence: d.sequence(last.Sequence), Tag: d.tag(), Generation: d.number(), Offset: d.below(s.End)}
		if i > 0 && !last.before(&p) {
			d.fail("the pin of sequence %d is out of order", p.Sequence)
		}
		s.Pins = append(s.Pins, p)
		last = p
	}
	return s
}
