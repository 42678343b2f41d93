package subjectindex

import "slices"

// Cursor is the position of a consumer in the index. The index keeps Left and Missed up to date.
//
// A cursor can be below Index.From if the caller knows that each offset there has a record that the cursor wants.
type Cursor struct {
	Want *Selection
	Only []uint64 // the cursor first wants just these records; ascending
	Next uint64   // then all from this offset on
	Left uint64   // how many records the cursor has yet to get

	Missed Loss // records that retention has deleted before the cursor came to them
}

// Open registers c, so that the index keeps its counts up to date.
func (x *Index) Open(c *Cursor) {
	c.Left = uint64(len(c.Only)) + x.Count(c.Next, c.Want)
	x.Cursors[c] = struct{}{}
}

func (c *Cursor) wants(x *Index, id uint32) bool { return x.Next > c.Next && c.Want.Wants(x, id) }

// noteHidden updates the cursor for a record that the index has hidden.
func (c *Cursor) noteHidden(x *Index, offset uint64, id uint32) {
	if offset >= c.Next {
		if c.Want.Wants(x, id) {
			c.Left--
			c.noteMissed(x, offset)
		}
	} else if at, found := slices.BinarySearch(c.Only, offset); found {
		c.Only = slices.Delete(c.Only, at, at+1)
		c.Left--
		c.noteMissed(x, offset)
	}
}

// noteMissed adds a hidden record that the cursor wanted to Missed, if retention has deleted it. A record that a newer
// one has replaced is not missed.
func (c *Cursor) noteMissed(x *Index, offset uint64) {
	if offset < x.Deleted {
		c.Missed.Add(Loss{Start: offset, End: offset + 1, Count: 1})
	}
}

// missUnread notes that the records of [from, to), which the index has not read, are deleted.
func (c *Cursor) missUnread(from, to uint64) {
	for ; len(c.Only) > 0 && c.Only[0] < to; c.Only = c.Only[1:] {
		c.Left--
		c.Missed.Add(Loss{Start: c.Only[0], End: c.Only[0] + 1, Count: 1})
	}
	from = max(from, c.Next)
	if from < to {
		c.Left -= to - from
		c.Missed.Add(Loss{Start: from, End: to, Count: to - from})
	}
}

// Peek returns the first record from c.Next on that the cursor wants.
func (x *Index) Peek(c *Cursor) (offset uint64, found bool) {
	if n := x.Unread(c.Next); n > 0 {
		return x.From - n, true
	}
	return x.Find(c.Next, c.Want)
}

// Take returns the next record for the consumer, if there is one, and how many are left after it.
func (x *Index) Take(c *Cursor) (offset, left uint64, ok bool) {
	if len(c.Only) > 0 {
		offset = c.Only[0]
		c.Only = c.Only[1:]
	} else {
		offset, ok = x.Peek(c)
		if !ok {
			c.Next = max(c.Next, x.Next)
			return 0, 0, false
		}
		c.Next = offset + 1
	}
	c.Left--
	return offset, c.Left, true
}
