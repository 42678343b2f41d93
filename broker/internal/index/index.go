package index

import (
	"slices"

	"github.com/tidewire/tidewire/proto/wire"
)

// Index knows the subject of every record that clients of a stream can see. It needs about 4 bytes for a record, or none if thousands in a row have
// the same subject, and subjectBytes for a subject. The caller guards it.
type Index struct {
	First  uint64 // offset of the first record of blocks[0]
	Next   uint64 // offset of the next record
	blocks []block
	Names  []Subject // by their number; 0 stands for no record
	ByName map[string]uint32
	free   []uint32 // numbers of subjects that have no records any more
	Seen   uint64   // records that clients can see
	Bytes  uint64   // their size
	per    int      // how many records of each subject they can see; 0: all

	nameBytes int64 // of the names of all subjects
	mixed     int   // blocks that have each

	Deleted uint64 // retention has deleted or hidden all records below this offset
	lost    []Loss // damaged records whose subjects nobody knows; ascending

	Cursors map[*Cursor]struct{}
}

// Subject is what the index knows of one subject.
type Subject struct {
	Name   string
	Count  uint64   // records that clients can see
	Last   uint64   // offset of the newest of them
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

// SubjectBytes is about how much memory a subject needs, without its name.
const SubjectBytes = 200

func New(first uint64, per int) *Index {
	return &Index{First: first, Next: first, per: per, Names: make([]Subject, 1), ByName: make(map[string]uint32), Cursors: make(map[*Cursor]struct{})}
}

// Add adds the record at an offset. Offsets must ascend. Those that are left out have no record.
func (x *Index) Add(offset uint64, name []byte) {
	if offset < x.Next {
		return
	}
	x.Pass(offset)
	id, known := x.ByName[string(name)]
	if !known {
		id = x.number(string(name))
	}
	x.put(id)
	s := &x.Names[id]
	s.Count++
	s.Last = offset
	x.Seen++
	for c := range x.Cursors {
		if c.wants(x, id) {
			c.Left++
		}
	}
	if x.per > 0 {
		if s.recent, s.sizes = append(s.recent, offset), append(s.sizes, 0); len(s.recent) > x.per {
			x.Hide(s.recent[0])
		}
	}
}

// Weigh sets the size of the record that was just added.
func (x *Index) Weigh(size uint32) {
	s := &x.Names[x.At(x.Next-1)]
	s.bytes += uint64(size)
	x.Bytes += uint64(size)
	if x.per > 0 {
		s.sizes[len(s.sizes)-1] = size
	}
}

// number gives a subject a number.
func (x *Index) number(name string) (id uint32) {
	if n := len(x.free); n > 0 {
		id, x.free = x.free[n-1], x.free[:n-1]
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

// Pass notes that there are no records up to an offset.
func (x *Index) Pass(to uint64) {
	for x.Next < to {
		x.put(0)
	}
}

// put notes the subject of the next record.
func (x *Index) put(id uint32) {
	at := int(x.Next-x.First) % blockSize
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
	x.Next++
}

// open gives each record of the block a subject of its own. count is how many there are.
func (b *block) open(count int) {
	b.each = make([]uint32, count, blockSize)
	for i := range b.each {
		b.each[i] = b.all
	}
	b.all = 0
}

// At returns the subject of the record at an offset; 0 if there is none.
func (x *Index) At(offset uint64) uint32 {
	if offset < x.First || offset >= x.Next {
		return 0
	}
	b := &x.blocks[(offset-x.First)/blockSize]
	if b.each == nil {
		return b.all
	}
	return b.each[(offset-x.First)%blockSize]
}

// Hide has clients not see the record at an offset any more.
func (x *Index) Hide(offset uint64) {
	id := x.At(offset)
	if id == 0 {
		return
	}
	i := (offset - x.First) / blockSize
	b := &x.blocks[i]
	if b.each == nil {
		b.open(int(min(x.Next-x.First-i*blockSize, blockSize)))
		x.mixed++
	}
	b.each[(offset-x.First)%blockSize] = 0
	b.seen--
	x.Seen--
	s := &x.Names[id]
	size := s.bytes / s.Count // without per, the index knows only the sum for each subject
	if at, found := slices.BinarySearch(s.recent, offset); found {
		size = uint64(s.sizes[at])
		s.recent, s.sizes = slices.Delete(s.recent, at, at+1), slices.Delete(s.sizes, at, at+1)
	}
	s.Count--
	s.bytes -= size
	x.Bytes -= size
	for c := range x.Cursors {
		c.lost(x, offset, id)
	}
	switch {
	case s.Count == 0:
		delete(x.ByName, s.Name)
		x.nameBytes -= int64(len(s.Name))
		*s = Subject{}
		x.free = append(x.free, id)
	case s.Last == offset:
		for s.Last--; x.At(s.Last) != id; s.Last-- {
		}
	}
}

// Keep sets how many records of each subject clients can see.
func (x *Index) Keep(per int) {
	if per == x.per || x.per == 0 {
		return
	}
	x.per = per
	for id := range x.Names {
		for len(x.Names[id].recent) > per {
			x.Hide(x.Names[id].recent[0])
		}
	}
}

// Limit hides the oldest records until most are left. If per is set, the newest record of each subject stays in any case.
func (x *Index) Limit(most uint64) {
	if x.per > 0 {
		most = max(most, uint64(len(x.ByName)))
	}
	for at := x.First; x.Seen > most; at++ {
		if at, _ = x.Find(at, nil); x.per == 0 || x.Names[x.At(at)].Last != at {
			x.Hide(at)
		}
	}
}

// Replaced returns how many records clients no longer see after another one with this subject, and their size.
func (x *Index) Replaced(name string) (records, bytes int64) {
	if s := &x.Names[x.ByName[name]]; x.per > 0 && len(s.sizes) == x.per {
		return 1, int64(s.sizes[0])
	}
	return 0, 0
}

// Trim hides the records below an offset.
func (x *Index) Trim(to uint64) {
	x.Pass(to)
	for at := x.First; at < to; at++ {
		if b := &x.blocks[(at-x.First)/blockSize]; b.seen == 0 {
			at += blockSize - 1 - (at-x.First)%blockSize
			continue
		}
		x.Hide(at)
	}
	for len(x.blocks) > 1 && x.First+blockSize <= to {
		if x.blocks[0].each != nil {
			x.mixed--
		}
		x.blocks = slices.Delete(x.blocks, 0, 1)
		x.First += blockSize
	}
}

// Oldest returns the offset of the oldest record that clients can see, or next if there is none.
func (x *Index) Oldest() uint64 {
	at, _ := x.Find(x.First, nil)
	return at
}

// Find returns the first record from an offset on that the selection wants; nil wants all.
func (x *Index) Find(from uint64, want *Selection) (offset uint64, found bool) {
	for at := max(from, x.First); at < x.Next; at++ {
		b := &x.blocks[(at-x.First)/blockSize]
		if b.seen == 0 || b.each == nil && !want.Wants(x, b.all) {
			at += blockSize - 1 - (at-x.First)%blockSize
			continue
		}
		if id := x.At(at); id != 0 && want.Wants(x, id) {
			return at, true
		}
	}
	return x.Next, false
}

// Count returns how many records from an offset on the selection wants.
func (x *Index) Count(from uint64, want *Selection) (n uint64) {
	for at := max(from, x.First); at < x.Next; {
		i := (at - x.First) / blockSize
		b, end := &x.blocks[i], min(x.First+(i+1)*blockSize, x.Next)
		switch whole := at == x.First+i*blockSize; {
		case b.each == nil:
			if want.Wants(x, b.all) {
				n += end - at
			}
		case whole && want == nil:
			n += uint64(b.seen)
		default:
			for _, id := range b.each[at-x.First-i*blockSize:] {
				if id != 0 && want.Wants(x, id) {
					n++
				}
			}
		}
		at = end
	}
	return n
}

// Each calls visit for each subject that clients can see and that the filters match.
func (x *Index) Each(want *Selection, visit func(*Subject)) {
	for id := range x.Names {
		if s := &x.Names[id]; s.Count > 0 && want.Wants(x, uint32(id)) {
			visit(s)
		}
	}
}

// Newest returns the newest record that the selection wants.
func (x *Index) Newest(want *Selection) (offset uint64, found bool) {
	x.Each(want, func(s *Subject) {
		if !found || s.Last > offset {
			offset, found = s.Last, true
		}
	})
	return offset, found
}

// Selection is a set of subjects: those that one of the filters matches. A nil selection has all. One that is not of an open cursor must not be
// used after the index has changed.
type Selection struct {
	filters []string
	Known   []int8 // by the number of the subject: 1 wanted, -1 not, 0 not known yet
}

// NewSelection returns nil if there are no filters.
func NewSelection(filters ...string) *Selection {
	if len(filters) == 0 || slices.Contains(filters, ">") {
		return nil
	}
	return &Selection{filters: filters}
}

func (s *Selection) Wants(x *Index, id uint32) bool {
	if s == nil {
		return true
	}
	if int(id) >= len(s.Known) {
		s.Known = append(s.Known, make([]int8, len(x.Names)-len(s.Known))...)
	}
	if s.Known[id] == 0 {
		s.Known[id] = -1
		if s.Matches(x.Names[id].Name) {
			s.Known[id] = 1
		}
	}
	return s.Known[id] > 0
}

// forget notes that another subject gets a number.
func (s *Selection) forget(id uint32) {
	if s != nil && int(id) < len(s.Known) {
		s.Known[id] = 0
	}
}

func (s *Selection) Matches(subject string) bool {
	return s == nil || slices.ContainsFunc(s.filters, func(f string) bool { return wire.Match(f, subject) })
}

// Cursor is where a consumer is in the index, which counts for it how many records are left.
type Cursor struct {
	Want *Selection
	Only []uint64 // first it wants just these records; ascending
	Next uint64   // then all from this offset on
	Left uint64

	Missed Loss // records that retention has deleted before the cursor came to them
}

// Open begins to count for c.
func (x *Index) Open(c *Cursor) {
	c.Left = uint64(len(c.Only)) + x.Count(c.Next, c.Want)
	x.Cursors[c] = struct{}{}
}

func (c *Cursor) wants(x *Index, id uint32) bool { return x.Next > c.Next && c.Want.Wants(x, id) }

// lost notes that a record is hidden.
func (c *Cursor) lost(x *Index, offset uint64, id uint32) {
	if offset >= c.Next {
		if c.Want.Wants(x, id) {
			c.Left--
			c.miss(x, offset)
		}
	} else if at, found := slices.BinarySearch(c.Only, offset); found {
		c.Only = slices.Delete(c.Only, at, at+1)
		c.Left--
		c.miss(x, offset)
	}
}

// miss notes a hidden record that the cursor wanted, unless a newer one has replaced it.
func (c *Cursor) miss(x *Index, offset uint64) {
	if offset < x.Deleted {
		c.Missed.Add(Loss{offset, offset + 1, 1})
	}
}

// Take returns the next record for the consumer, if there is one, and how many are left after it.
func (x *Index) Take(c *Cursor) (offset, left uint64, ok bool) {
	if len(c.Only) > 0 {
		offset, c.Only = c.Only[0], c.Only[1:]
	} else if offset, ok = x.Find(c.Next, c.Want); !ok {
		c.Next = max(c.Next, x.Next)
		return 0, 0, false
	} else {
		c.Next = offset + 1
	}
	c.Left--
	return offset, c.Left, true
}

func (x *Index) Size() int64 {
	size := int64(len(x.ByName))*SubjectBytes + x.nameBytes + int64(x.mixed)*4*blockSize
	if x.per > 0 {
		size += 12 * int64(x.Seen)
	}
	return size
}
