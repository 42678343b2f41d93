package streamrules

import (
	"github.com/tidewire/tidewire/broker/internal/replica/subjectindex"
	"github.com/tidewire/tidewire/internal/record/offsets"
)

// removedWith returns the offsets to remove if the record at offset is removed, in ascending order. For the tombstone
// of a key, they include the key's older values, because otherwise one of them would become its value again.
func removedWith(x *subjectindex.Index, offset uint64, tombstone bool) []uint64 {
	if id := x.At(offset); id != 0 && tombstone && x.Kept() > 0 {
		return x.Offsets(x.Names[id].Name, offset+1)
	}
	return []uint64{offset}
}

// Delete removes the one record that a client has chosen, as Remove does. If it is a tombstone, Delete also removes the
// older values of its key.
func (s *Stream) Delete(offset uint64, remove func(offsets.Set) error) error {
	tombstone := false
	if s.Rules().perSubject() > 1 {
		if _, err := s.log.At(offset, func(rec *Record) { tombstone = headersOf(rec).tombstone }); err != nil {
			return err
		}
	}
	var all []uint64
	if err := s.Look(func(x *subjectindex.Index) { all = removedWith(x, offset, tombstone) }); err != nil {
		return err
	}
	return s.Remove(offsets.Of(all...), remove)
}
