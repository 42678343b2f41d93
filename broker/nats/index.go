package nats

import (
	"slices"

	"github.com/tidewire/tidewire/proto/wire"
)

// index knows the subject of every record that clients of a stream can see. It needs about 4 bytes for a record, or none if thousands in a row have
// the same subject, and subjectBytes for a subject. The caller guards it.
type index struct {
	first  uint64 // offset of the first record of blocks[0]
	next   uint64 // offset of the next record
	blocks []block
	names  []subject // by their number; 0 stands for no record
	byName map[string]uint32
	free   []uint32 // numbers of subjects that have no records any more
	seen   uint64   // records that clients can see
	bytes  uint64   // their size
	per    int      // how many records of each subject they can see; 0: all

	nameBytes int64 // of the names of all subjects
	mixed     int   // blocks that have each

	deleted uint64 // retention has deleted or hidden all records below this offset

	cursors map[*cursor]struct{}
}

// subject is what the index knows of one subject.
type subject struct {
	name   string
	count  uint64   // records that clients can see
	last   uint64   // offset of the newest of them
	recent []uint64 // their offsets, if per is set; ascending
	sizes  []uint32 // of those records
	bytes  uint64   // of all that clients can see
}

// block has the subjects of blockSize records in a row.
type block struct {
	seen int
	all  uint32   // the subject of all; 0: look into each
	each []uint32 // nil if all is set
}

const blockSize = 4096

// subjectBytes is about how much memory a subject needs, without its name.
const subjectBytes = 200

func newIndex(first uint64, per int) *index {
	return &index{first: first, next: first, per: per, names: make([]subject, 1), byName: make(map[string]uint32), cursors: make(map[*cursor]struct{})}
}

// add adds the record at an offset. Offsets must ascend. Those that are left out have no record.
func (x *index) add(offset uint64, name []byte) {
	if offset < x.next {
		return
	}
	x.pass(offset)
	id, known := x.byName[string(name)]
	if !known {
		id = x.number(string(name))
	}
	x.put(id)
	s := &x.names[id]
	s.count++
	s.last = offset
	x.seen++
	for c := range x.cursors {
		if c.wants(x, id) {
			c.left++
		}
	}
	if x.per > 0 {
		if s.recent, s.sizes = append(s.recent, offset), append(s.sizes, 0); len(s.recent) > x.per {
			x.hide(s.recent[0])
		}
	}
}

// weigh sets the size of the record that was just added.
func (x *index) weigh(size uint32) {
	s := &x.names[x.at(x.next-1)]
	s.bytes += uint64(size)
	x.bytes += uint64(size)
	if x.per > 0 {
		s.sizes[len(s.sizes)-1] = size
	}
}

// number gives a subject a number.
func (x *index) number(name string) (id uint32) {
	if n := len(x.free); n > 0 {
		id, x.free = x.free[n-1], x.free[:n-1]
		for c := range x.cursors {
			c.want.forget(id)
		}
	} else {
		id = uint32(len(x.names))
		x.names = append(x.names, subject{})
	}
	x.names[id].name = name
	x.byName[name] = id
	x.nameBytes += int64(len(name))
	return id
}

// pass notes that there are no records up to an offset.
func (x *index) pass(to uint64) {
	for x.next < to {
		x.put(0)
	}
}

// put notes the subject of the next record.
func (x *index) put(id uint32) {
	at := int(x.next-x.first) % blockSize
	if at == 0 {
		x.blocks = append(x.blocks, block{all: id})
		if id == 0 {
			x.blocks[len(x.blocks)-1].each = make([]uint32, 0, blockSize)
			x.mixed++
		}
	}
	b := &x.blocks[len(x.blocks)-1]
	if b.each == nil && id != b.all {
		b.open(at)
		x.mixed++
	}
	if b.each != nil {
		b.each = append(b.each, id)
	}
	if id != 0 {
		b.seen++
	}
	x.next++
}

// open gives each record of the block a subject of its own. count is how many there are.
func (b *block) open(count int) {
	b.each = make([]uint32, count, blockSize)
	for i := range b.each {
		b.each[i] = b.all
	}
	b.all = 0
}

// at returns the subject of the record at an offset; 0 if there is none.
func (x *index) at(offset uint64) uint32 {
	if offset < x.first || offset >= x.next {
		return 0
	}
	b := &x.blocks[(offset-x.first)/blockSize]
	if b.each == nil {
		return b.all
	}
	return b.each[(offset-x.first)%blockSize]
}

// hide has clients not see the record at an offset any more.
func (x *index) hide(offset uint64) {
	id := x.at(offset)
	if id == 0 {
		return
	}
	i := (offset - x.first) / blockSize
	b := &x.blocks[i]
	if b.each == nil {
		b.open(int(min(x.next-x.first-i*blockSize, blockSize)))
		x.mixed++
	}
	b.each[(offset-x.first)%blockSize] = 0
	b.seen--
	x.seen--
	s := &x.names[id]
	size := s.bytes / s.count // without per, the index knows only the sum for each subject
	if at, found := slices.BinarySearch(s.recent, offset); found {
		size = uint64(s.sizes[at])
		s.recent, s.sizes = slices.Delete(s.recent, at, at+1), slices.Delete(s.sizes, at, at+1)
	}
	s.count--
	s.bytes -= size
	x.bytes -= size
	for c := range x.cursors {
		c.lost(x, offset, id)
	}
	switch {
	case s.count == 0:
		delete(x.byName, s.name)
		x.nameBytes -= int64(len(s.name))
		*s = subject{}
		x.free = append(x.free, id)
	case s.last == offset:
		for s.last--; x.at(s.last) != id; s.last-- {
		}
	}
}

// keep sets how many records of each subject clients can see.
func (x *index) keep(per int) {
	if per == x.per || x.per == 0 {
		return
	}
	x.per = per
	for id := range x.names {
		for len(x.names[id].recent) > per {
			x.hide(x.names[id].recent[0])
		}
	}
}

// limit hides the oldest records until most are left. If per is set, the newest record of each subject stays in any case.
func (x *index) limit(most uint64) {
	if x.per > 0 {
		most = max(most, uint64(len(x.byName)))
	}
	for at := x.first; x.seen > most; at++ {
		if at, _ = x.find(at, nil); x.per == 0 || x.names[x.at(at)].last != at {
			x.hide(at)
		}
	}
}

// replaced returns how many records clients no longer see after another one with this subject, and their size.
func (x *index) replaced(name string) (records, bytes int64) {
	if s := &x.names[x.byName[name]]; x.per > 0 && len(s.sizes) == x.per {
		return 1, int64(s.sizes[0])
	}
	return 0, 0
}

// trim hides the records below an offset.
func (x *index) trim(to uint64) {
	x.pass(to)
	for at := x.first; at < to; at++ {
		if b := &x.blocks[(at-x.first)/blockSize]; b.seen == 0 {
			at += blockSize - 1 - (at-x.first)%blockSize
			continue
		}
		x.hide(at)
	}
	for len(x.blocks) > 1 && x.first+blockSize <= to {
		if x.blocks[0].each != nil {
			x.mixed--
		}
		x.blocks = slices.Delete(x.blocks, 0, 1)
		x.first += blockSize
	}
}

// oldest returns the offset of the oldest record that clients can see, or next if there is none.
func (x *index) oldest() uint64 {
	at, _ := x.find(x.first, nil)
	return at
}

// find returns the first record from an offset on that the selection wants; nil wants all.
func (x *index) find(from uint64, want *selection) (offset uint64, found bool) {
	for at := max(from, x.first); at < x.next; at++ {
		b := &x.blocks[(at-x.first)/blockSize]
		if b.seen == 0 || b.each == nil && !want.wants(x, b.all) {
			at += blockSize - 1 - (at-x.first)%blockSize
			continue
		}
		if id := x.at(at); id != 0 && want.wants(x, id) {
			return at, true
		}
	}
	return x.next, false
}

// count returns how many records from an offset on the selection wants.
func (x *index) count(from uint64, want *selection) (n uint64) {
	for at := max(from, x.first); at < x.next; {
		i := (at - x.first) / blockSize
		b, end := &x.blocks[i], min(x.first+(i+1)*blockSize, x.next)
		switch whole := at == x.first+i*blockSize; {
		case b.each == nil:
			if want.wants(x, b.all) {
				n += end - at
			}
		case whole && want == nil:
			n += uint64(b.seen)
		default:
			for _, id := range b.each[at-x.first-i*blockSize:] {
				if id != 0 && want.wants(x, id) {
					n++
				}
			}
		}
		at = end
	}
	return n
}

// each calls visit for each subject that clients can see and that the filters match.
func (x *index) each(want *selection, visit func(*subject)) {
	for id := range x.names {
		if s := &x.names[id]; s.count > 0 && want.wants(x, uint32(id)) {
			visit(s)
		}
	}
}

// newest returns the newest record that the selection wants.
func (x *index) newest(want *selection) (offset uint64, found bool) {
	x.each(want, func(s *subject) {
		if !found || s.last > offset {
			offset, found = s.last, true
		}
	})
	return offset, found
}

// selection is a set of subjects: those that one of the filters matches. A nil selection has all. One that is not of an open cursor must not be
// used after the index has changed.
type selection struct {
	filters []string
	known   []int8 // by the number of the subject: 1 wanted, -1 not, 0 not known yet
}

// newSelection returns nil if there are no filters.
func newSelection(filters ...string) *selection {
	if len(filters) == 0 || slices.Contains(filters, ">") {
		return nil
	}
	return &selection{filters: filters}
}

func (s *selection) wants(x *index, id uint32) bool {
	if s == nil {
		return true
	}
	if int(id) >= len(s.known) {
		s.known = append(s.known, make([]int8, len(x.names)-len(s.known))...)
	}
	if s.known[id] == 0 {
		s.known[id] = -1
		if s.matches(x.names[id].name) {
			s.known[id] = 1
		}
	}
	return s.known[id] > 0
}

// forget notes that another subject gets a number.
func (s *selection) forget(id uint32) {
	if s != nil && int(id) < len(s.known) {
		s.known[id] = 0
	}
}

func (s *selection) matches(subject string) bool {
	return s == nil || slices.ContainsFunc(s.filters, func(f string) bool { return wire.Match(f, subject) })
}

// cursor is where a consumer is in the index, which counts for it how many records are left.
type cursor struct {
	want *selection
	only []uint64 // first it wants just these records; ascending
	next uint64   // then all from this offset on
	left uint64

	missed loss // records that retention has deleted before the cursor came to them
}

// open begins to count for c.
func (x *index) open(c *cursor) {
	c.left = uint64(len(c.only)) + x.count(c.next, c.want)
	x.cursors[c] = struct{}{}
}

func (c *cursor) wants(x *index, id uint32) bool { return x.next > c.next && c.want.wants(x, id) }

// lost notes that a record is hidden.
func (c *cursor) lost(x *index, offset uint64, id uint32) {
	if offset >= c.next {
		if c.want.wants(x, id) {
			c.left--
			c.miss(x, offset)
		}
	} else if at, found := slices.BinarySearch(c.only, offset); found {
		c.only = slices.Delete(c.only, at, at+1)
		c.left--
		c.miss(x, offset)
	}
}

// miss notes a hidden record that the cursor wanted, unless a newer one has replaced it.
func (c *cursor) miss(x *index, offset uint64) {
	if offset < x.deleted {
		c.missed.add(loss{offset, offset + 1, 1})
	}
}

// take returns the next record for the consumer, if there is one, and how many are left after it.
func (x *index) take(c *cursor) (offset, left uint64, ok bool) {
	if len(c.only) > 0 {
		offset, c.only = c.only[0], c.only[1:]
	} else if offset, ok = x.find(c.next, c.want); !ok {
		c.next = max(c.next, x.next)
		return 0, 0, false
	} else {
		c.next = offset + 1
	}
	c.left--
	return offset, c.left, true
}
