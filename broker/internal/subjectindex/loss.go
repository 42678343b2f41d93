package subjectindex

import "slices"

// Loss is Count records in [Start, End) that retention has deleted before a cursor came to them.
type Loss struct{ Start, End, Count uint64 }

// Add widens the loss so that it includes another one.
func (l *Loss) Add(more Loss) {
	switch {
	case more.Start >= more.End:
	case l.Start >= l.End:
		*l = more
	default:
		*l = Loss{min(l.Start, more.Start), max(l.End, more.End), l.Count + more.Count}
	}
}

// NoteDeleted notes that the log begins at start, and that clients see the records from first on. Call it before the index learns of newer records.
func (x *Index) NoteDeleted(start, first uint64) {
	if unread := max(x.Next, x.Deleted); unread < start { // nobody knows the subjects of these
		for c := range x.Cursors {
			from := max(c.Next, unread)
			c.Missed.Add(Loss{from, start, start - from})
		}
	}
	if to := min(max(start, first), x.From); x.Deleted < to {
		for c := range x.Cursors {
			c.missUnread(x.Deleted, to)
		}
	}
	x.Deleted = max(x.Deleted, start, first)
	x.lost = slices.DeleteFunc(x.lost, func(l Loss) bool { return l.End <= x.Deleted })
}

// PassLost does what Pass does, for records that are damaged on all replicas.
func (x *Index) PassLost(to uint64) {
	if x.Next < to {
		x.lost = append(x.lost, Loss{x.Next, to, to - x.Next})
		x.Pass(to)
	}
}

// ForgetLost turns the lost records of [from, to) into an ordinary gap.
func (x *Index) ForgetLost(from, to uint64) {
	x.lost = slices.DeleteFunc(x.lost, func(l Loss) bool { return from <= l.Start && l.End <= to })
}

// LostIn returns the records of [from, to) that PassLost has passed, unless they are deleted by now.
func (x *Index) LostIn(from, to uint64) (lost Loss) {
	for _, l := range x.lost {
		start, end := max(l.Start, from, x.Deleted), min(l.End, to)
		lost.Add(Loss{start, end, end - start})
	}
	return lost
}

// MissedSince returns what a durable consumer has lost while it did not run. It has finished with the records below to, except for open.
func (x *Index) MissedSince(open []uint64, to uint64) (missed Loss) {
	for _, offset := range open {
		if offset < x.Deleted {
			missed.Add(Loss{offset, offset + 1, 1})
		}
	}
	missed.Add(Loss{to, x.Deleted, x.Deleted - to})
	return missed
}

// OldestOrLost returns Oldest, or the offset of a lost record before it.
func (x *Index) OldestOrLost() uint64 {
	if lost := x.LostIn(0, x.Oldest()); lost.Count > 0 {
		return lost.Start
	}
	return x.Oldest()
}
