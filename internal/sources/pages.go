package sources

import (
	"cmp"
	"encoding/binary"
	"maps"
	"slices"
)

// MaxPageBytes is the largest size of an encoded Page.
const MaxPageBytes = 1 << 20

// Page has some of the sources of a partition, for a copy outside the cluster. A source may take several items, also in
// different pages.
type Page []Saved

// Cursor returns the place after s, for Table.Page.
func (s *Saved) Cursor() Saved {
	return Saved{Key: s.Key, End: s.End, Pins: s.Pins[max(len(s.Pins)-1, 0):]}
}

// Page returns the sources after a cursor, or the first ones if that is nil. more reports whether others follow. It
// leaves out the consumers without pins.
//
// Imports come first. A copy needs the records up to where the partition ended when its imports were read, and the
// consumers' pins of all these records.
func (t *Table) Page(after *Saved) (page Page, more bool) {
	size := binary.MaxVarintLen64
	var encoded []byte
	for _, key := range t.keysFrom(after) {
		var last *Pin // of the previous item
		if after != nil && key == after.Key {
			if len(after.Pins) == 0 {
				continue
			}
			last = &after.Pins[len(after.Pins)-1]
		}
		for rest := true; rest; {
			var item Saved
			item, rest = t.find(key).savedAfter(last)
			if item.Empty() {
				break
			}
			encoded = item.Append(encoded[:0])
			size += len(encoded)
			if size > MaxPageBytes {
				return page, true
			}
			page = append(page, item)
			if rest {
				last = &item.Pins[len(item.Pins)-1]
			}
		}
	}
	return page, false
}

// keysFrom returns the keys from that of a cursor on, in the order of pages.
func (t *Table) keysFrom(cursor *Saved) []Key {
	keys := slices.AppendSeq(slices.Collect(maps.Keys(t.imports.byKey)), maps.Keys(t.consumers.byKey))
	if cursor != nil {
		keys = slices.DeleteFunc(keys, func(k Key) bool { return k.Compare(cursor.Key) < 0 })
	}
	slices.SortFunc(keys, Key.Compare) // an import has no consumer, so it sorts first
	return keys
}

// savedAfter returns s with the pins after last, which may be nil. rest reports whether they are too many for one item.
func (s *source) savedAfter(last *Pin) (item Saved, rest bool) {
	item.State = s.State
	s.pins.ascend(*cmp.Or(last, new(Pin)), func(p Pin) bool {
		if last != nil && !last.before(&p) {
			return true
		}
		rest = len(item.Pins) == MaxSavedPins
		if !rest {
			item.Pins = append(item.Pins, p)
		}
		return !rest
	})
	return item, rest
}

// Empty reports whether a copy has no use for s.
func (s *Saved) Empty() bool { return len(s.Pins) == 0 && (s.Finished == 0 || !s.IsImport()) }

// Without returns s for a copy of its partition that lacks the records with the offsets [start, end).
func (s Saved) Without(start, end uint64) Saved {
	if s.IsImport() && start < s.End { // any of its finished records may be among them
		s.Finished = 0
		s.Digest = ""
	}
	s.Pins = slices.DeleteFunc(slices.Clone(s.Pins), func(p Pin) bool { return start <= p.Offset && p.Offset < end })
	return s
}

// Encode returns the encoded page, or nil if it is empty.
func (p Page) Encode() (b []byte) {
	if len(p) == 0 {
		return nil
	}
	b = binary.AppendUvarint(b, uint64(len(p)))
	for i := range p {
		b = p[i].Append(b)
	}
	return b
}

// DecodePage decodes what Page.Encode has returned. Error: ErrFormat.
func DecodePage(b []byte) (page Page, err error) {
	if len(b) == 0 {
		return nil, nil
	}
	d := decoder{b: b}
	if len(b) > MaxPageBytes {
		d.fail("a page of %d bytes, limit %d", len(b), MaxPageBytes)
	}
	for n := d.count(minKeyBytes); n > 0 && d.err == nil; n-- {
		page = append(page, d.saved())
	}
	if err := d.done(); err != nil {
		return nil, err
	}
	return page, nil
}
