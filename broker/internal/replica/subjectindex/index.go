package subjectindex

import (
	"slices"

	"github.com/tidewire/tidewire/internal/record/offsets"
)

// Index knows the subject of every record that a stream holds. It needs SubjectBytes for a subject, and about 4 bytes
// for a record, or none if thousands in a row have the same subject. It also has the sizes of the newest million
// records. The caller must guard it with a lock.
//
// A record is visible until it is hidden, which takes it out of the index. There are two special cases of that:
//   - A dropped record is hidden here, but the log still has it. It is "unstored" until the caller has written the
//     drop to the log; see Unstored.
//   - A deleted record is below the offset Deleted, because retention has removed it.
type Index struct {
	From       uint64 // the index knows nothing of the records below this offset
	First      uint64 // offset of the first record of blocks[0]
	Next       uint64 // offset of the next record
	low        uint64 // no record is below this offset
	blocks     []block
	Names      []Subject // by subject ID; the ID 0 stands for no record
	ByName     map[string]uint32
	free       []uint32 // IDs of subjects that have no records any more
	Seen       uint64   // the number of visible records
	Bytes      uint64   // their size
	perSubject int      // how many records of each subject they can see; 0: all
	keepsAll   bool     // the limit for each subject has ended; see KeepAll

	nameBytes  int64 // of the names of all subjects
	blockBytes int64

	Deleted     uint64 // retention has deleted or hidden all records below this offset
	lost        []Loss // damaged records whose subjects nobody knows; ascending
	tracksDrops bool   // dropped records are tracked; see NoteDropped

	Skipped offsets.Skipped                // the caller keeps it current
	Missed  func(start, end uint64) uint64 // counts the records of a deleted range that the index has not read
	Cursors map[*Cursor]struct{}
}

// Subject is what the index knows of one subject.
type Subject struct {
	Name   string
	Count  uint64   // records that clients can see
	Last   uint64   // offset of the newest of them
	Marker uint64   // the caller's: the offset after the subject's last delete marker
	recent []uint64 // the offsets of the visible records, if there is a limit for each subject; ascending
}

// SubjectBytes is about how much memory a subject needs, without its name.
const SubjectBytes = 200

// shortList is the length up to which Subject.recent shifts its offsets in place when the oldest one is removed, so
// that it needs no new memory.
const shortList = 64

// New returns an index that begins at an offset, and keeps per records of each subject; 0: all.
func New(first uint64, per int) *Index {
	return &Index{
		First:      first,
		Next:       first,
		perSubject: per,
		Names:      make([]Subject, 1),
		ByName:     make(map[string]uint32),
		Cursors:    make(map[*Cursor]struct{}),
		Missed:     offsets.Skipped(nil).Records,
	}
}

// Add adds the record at an offset, which is not below Next. Offsets that are left out have no record. The result is
// valid until the next change.
func (x *Index) Add(offset uint64, name []byte, size uint32) *Subject {
	x.Pass(offset)
	id, known := x.ByName[string(name)]
	if !known {
		id = x.assignID(string(name))
	}
	b, at := x.appendOffsets(id, 1)
	// sizes is indexed by the position in the block, so pad it with zeros up to this record.
	had := cap(b.sizes)
	b.sizes = append(append(b.sizes, make([]uint32, at-len(b.sizes))...), size)
	x.blockBytes += 4 * int64(cap(b.sizes)-had)
	b.visible++
	b.bytes += uint64(size)
	x.Seen++
	x.Bytes += uint64(size)
	s := &x.Names[id]
	s.Count++
	s.Last = offset
	for c := range x.Cursors {
		if c.wants(x, id) {
			c.Left++
		}
	}
	if x.perSubject > 0 {
		s.recent = append(s.recent, offset)
		if len(s.recent) > x.perSubject {
			x.Drop(s.recent[0])
		}
	}
	return s
}

// assignID gives a new subject an ID, and reuses a free one if it can.
func (x *Index) assignID(name string) (id uint32) {
	if n := len(x.free); n > 0 {
		id = x.free[n-1]
		x.free = x.free[:n-1]
		// Cursors cache by ID whether they want a subject. That answer was for the ID's previous subject.
		for c := range x.Cursors {
			c.Want.forget(id)
		}
	} else {
		id = uint32(len(x.Names))
		x.Names = append(x.Names, Subject{})
	}
	x.Names[id].Name = name
	x.ByName[name] = id
	x.nameBytes += int64(len(name))
	return id
}

// Pass advances Next to an offset, and notes that the offsets in between have no records.
func (x *Index) Pass(to uint64) {
	if len(x.blocks) == 0 && x.Next < to { // a mirror may begin at any offset
		x.First, x.Next = to, to
	}
	for x.Next < to {
		x.appendOffsets(0, to-x.Next)
	}
}

// At returns the subject ID of the record at an offset; 0 if there is none.
func (x *Index) At(offset uint64) uint32 {
	if offset < x.First || offset >= x.Next {
		return 0
	}
	b, i := x.locate(offset)
	if b.subjectIDs == nil {
		return b.commonID
	}
	return b.subjectIDs[i]
}

// Hide removes the record at an offset from the index, so that clients do not see it any more.
func (x *Index) Hide(offset uint64) {
	id := x.At(offset)
	if id == 0 {
		return
	}
	b, i := x.locate(offset)
	if b.subjectIDs == nil {
		// The block has one ID for all its records. It needs an ID for each before a single one can be cleared.
		x.resize(b, func() { b.expand(int(min(x.Next-offset+uint64(i), blockSize))) })
	}
	size := b.size(i)
	b.subjectIDs[i] = 0
	b.visible--
	b.bytes -= size
	x.Seen--
	x.Bytes -= size
	// Shrink a block that has become empty, except the last one, which still gets new records.
	if number := x.blockOf(offset); b.visible == 0 && number < len(x.blocks)-1 {
		x.shrinkBlock(number)
	}
	s := &x.Names[id]
	// Removing the oldest offset is the common case. A long list is resliced, which avoids copying it each time.
	if at, found := slices.BinarySearch(s.recent, offset); found && at == 0 && len(s.recent) > shortList {
		s.recent = s.recent[1:]
	} else if found {
		s.recent = slices.Delete(s.recent, at, at+1)
	}
	s.Count--
	for c := range x.Cursors {
		c.noteHidden(x, offset, id)
	}
	switch {
	case s.Count == 0:
		// The subject's last record is gone, so its ID can be reused.
		delete(x.ByName, s.Name)
		x.nameBytes -= int64(len(s.Name))
		*s = Subject{}
		x.free = append(x.free, id)
	case s.Last == offset && x.perSubject > 0:
		// The newest record is gone. With a limit, recent has the one before it; without, the blocks must be searched.
		s.Last = s.recent[len(s.recent)-1]
	case s.Last == offset:
		s.Last = x.previousOf(offset, id)
	}
}

// HideRange hides the records of [from, to).
func (x *Index) HideRange(from, to uint64) {
	for at := range x.In(from, to) {
		x.Hide(at)
	}
	if from <= x.low {
		// No record is left below the end of the range, so later searches can start there.
		x.low = max(x.low, min(to, x.Next))
	}
}

// Keep sets how many records of each subject clients can see; 0: all. It reports whether it has dropped some.
func (x *Index) Keep(per int) (dropped bool) {
	if per == x.perSubject || x.keepsAll {
		return false
	}
	if x.perSubject == 0 {
		// Without a limit, recent was not maintained. Build it now.
		for at := range x.In(0, x.Next) {
			s := &x.Names[x.At(at)]
			s.recent = append(s.recent, at)
		}
	}
	x.perSubject = per
	had := x.Seen
	for id := range x.Names {
		if per == 0 {
			x.Names[id].recent = nil
		}
		for len(x.Names[id].recent) > per {
			x.Drop(x.Names[id].recent[0])
		}
	}
	return x.Seen < had
}

// KeepAll ends the limit for each subject. Keep has no effect afterwards.
func (x *Index) KeepAll() {
	x.Keep(0)
	x.keepsAll = true
}

// Kept returns how many records of each subject clients can see; 0: all.
func (x *Index) Kept() int { return x.perSubject }

// Replaced returns how many records a new one with this subject would displace, and their size.
func (x *Index) Replaced(name string) (records, bytes uint64) {
	if s := &x.Names[x.ByName[name]]; x.perSubject > 0 && len(s.recent) == x.perSubject {
		b, i := x.locate(s.recent[0])
		return 1, b.size(i)
	}
	return 0, 0
}

// Trim hides the records below an offset, and releases the blocks at the beginning that have neither records nor
// unstored drops.
func (x *Index) Trim(to uint64) {
	x.HideRange(0, to)
	for len(x.blocks) > 0 && x.blocks[0].visible == 0 && x.blocks[0].unstored == nil {
		if len(x.blocks) == 1 && to <= x.Next {
			break // the last block stays, unless Pass begins anew beyond it
		}
		x.blockBytes -= x.blocks[0].memory()
		x.First = x.blockEnd(x.First)
		x.blocks[0] = block{}
		x.blocks = x.blocks[1:]
	}
	x.Pass(to)
}

// Size returns about how much memory the index takes.
func (x *Index) Size() int64 {
	size := int64(len(x.ByName))*SubjectBytes + x.nameBytes + x.blockBytes
	if x.perSubject > 0 {
		size += 8 * int64(x.Seen)
	}
	return size
}

// Replace gives the index the contents of one that begins earlier in the same stream, and ends no earlier. The cursors
// stay, and what either index has dropped stays dropped. The caller must not use wider afterwards.
func (x *Index) Replace(wider *Index) {
	// First bring both indexes to the higher of their two Deleted offsets.
	x.NoteDeleted(wider.Deleted, 0)
	x.Trim(x.Deleted)
	wider.NoteDeleted(0, x.Deleted)
	wider.Trim(x.Deleted)
	// The log does not have these drops yet, so wider cannot have read them.
	for _, dropped := range x.Unstored() {
		for at := range wider.In(dropped.Start, dropped.End) {
			wider.Drop(at)
		}
	}
	wider.Cursors = x.Cursors
	*x = *wider
	for c := range x.Cursors {
		if c.Want != nil { // the subjects have other IDs
			c.Want.Known = nil
		}
		c.Only = slices.DeleteFunc(c.Only, x.Gone)
		x.Open(c)
	}
}
