package consumers

// A record may have a time before which no worker gets it. Nothing of that is replicated, and the queue does not
// remember it for a record that waits for an earlier one of its key. So the caller calls Delay whenever it has read such
// a record, and before Take.

// Delay keeps a record that was offered from the workers until due, which is delay after it was stored. It does nothing
// if the record is finished, was given out, or waits for an earlier one of its key. more is as in Offer.
func (q *Queue) Delay(offset uint64, due, delay, now int64) (more bool) {
	if due <= now {
		return q.wanted > 0
	}
	if i, found := q.find(offset); found && q.live[i].deliveries == 0 && q.live[i].free(now) {
		q.live[i].due, q.live[i].delay = due, delay
		q.wakeAt(due)
		q.wanted++
	}
	return q.wanted > 0 && !q.refused
}

func (r *record) delayed(now int64) bool { return r.deliveries == 0 && r.due > now }

// Recheck has the caller read the delayed records of r again, because some may not exist any more. It returns whether
// there are any.
func (q *Queue) Recheck(r Range, now int64) (some bool) {
	for i, _ := q.find(r.Start); i < len(q.live) && q.live[i].offset < r.End; i++ {
		if q.live[i].delayed(now) {
			q.free(i, 0, now)
			some = true
		}
	}
	return some
}

// Delays describes the records of a queue that are not due.
type Delays struct {
	Records uint64  // with those that wait for one of them because of their key
	Next    int64   // when the first one is due
	Longest int64   // the longest delay
	Ranges  []Range // have these records and no others that the queue wants; in no order
}

// Add counts a record with a delay.
func (d *Delays) Add(due, delay int64) {
	if d.Next == 0 || due < d.Next {
		d.Next = due
	}
	d.Records++
	d.Longest = max(d.Longest, delay)
}

// Delayed returns the records that are not due.
func (q *Queue) Delayed(now int64) (d Delays) {
	for i := range q.live {
		r := &q.live[i]
		if !r.delayed(now) {
			continue
		}
		d.Add(r.due, r.delay)
		if n := len(d.Ranges); n > 0 && d.Ranges[n-1].End == r.from {
			d.Ranges[n-1].End = r.offset + 1
		} else {
			d.Ranges = append(d.Ranges, Range{r.from, r.offset + 1})
		}
		for _, later := range q.keys[r.key] {
			d.Ranges = append(d.Ranges, later)
			d.Records += later.End - later.Start
		}
	}
	return d
}
