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
		*l = Loss{Start: min(l.Start, more.Start), End: max(l.End, more.End), Count: l.Count + more.Count}
	}
}

// lossOf returns the loss of all records of [start, end). Skipped offsets alone count as one, so that a client is told.
func (x *Index) lossOf(start, end uint64) Loss {
	return Loss{Start: start, End: end, Count: max(x.Skipped.Records(start, end), 1)}
}

// missedIn returns the loss of a cursor that had not come to the deleted offsets [start, end).
func (x *Index) missedIn(start, end uint64) Loss {
	if count := x.Missed(start, end); count > 0 {
		return Loss{Start: start, End: end, Count: count}
	}
	return Loss{}
}

// NoteDeleted notes that the log begins at start, and that clients see only the records from first on. It adds what
// cursors miss by that to their Missed. Call it before the index gets newer records.
func (x *Index) NoteDeleted(start, first uint64) {
	if unread := max(x.Next, x.Deleted); unread < start { // nobody knows the subjects of these
		for c := range x.Cursors {
			c.Missed.Add(x.missedIn(max(c.Next, unread), start))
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
		x.lost = append(x.lost, x.lossOf(x.Next, to))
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
		lost.Add(x.lossOf(max(l.Start, from, x.Deleted), min(l.End, to)))
	}
	return lost
}

// MissedSince returns which records retention has deleted while a durable consumer did not run. The consumer has acked
// the records below to, except for the offsets in open.
func (x *Index) MissedSince(open []uint64, to uint64) (missed Loss) {
	for _, offset := range open {
		if offset < x.Deleted {
			missed.Add(Loss{Start: offset, End: offset + 1, Count: 1})
		}
	}
	missed.Add(x.missedIn(to, x.Deleted))
	return missed
}

// OldestOrLost returns Oldest, or the offset of a lost record before it.
func (x *Index) OldestOrLost() uint64 {
	if lost := x.LostIn(0, x.Oldest()); lost.Count > 0 {
		return lost.Start
	}
	return x.Oldest()
}
