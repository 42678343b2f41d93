package streamrules

import (
	"github.com/tidewire/tidewire/broker/internal/replica/subjectindex"
	"github.com/tidewire/tidewire/internal/record/offsets"
)

// goesWith returns the offset of a record that is to go, after those of the records that go with it. The delete marker
// of a key takes the older values along, or the key would have one of them again.
func goesWith(x *subjectindex.Index, offset uint64, tombstone bool) []uint64 {
	if id := x.At(offset); id != 0 && tombstone && x.Kept() > 0 {
		return x.Offsets(x.Names[id].Name, offset+1)
	}
	return []uint64{offset}
}

// Delete is Remove for the one record that a client has chosen.
func (s *Stream) Delete(offset uint64, remove func(offsets.Set) error) error {
	tombstone := false
	if s.Rules().perSubject() > 1 {
		if _, err := s.log.At(offset, func(rec *Record) { tombstone = headersOf(rec).tombstone }); err != nil {
			return err
		}
	}
	var all []uint64
	if err := s.Look(func(x *subjectindex.Index) { all = goesWith(x, offset, tombstone) }); err != nil {
		return err
	}
	return s.Remove(offsets.Of(all...), remove)
}
