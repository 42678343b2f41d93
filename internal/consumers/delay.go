package consumers

// A record may have a due time, before which no worker gets it. Due times are not replicated, and the queue does not
// remember them for records that wait for an earlier one of their key. So the caller calls Delay each time that it has
// read such a record, before it calls Take.

// Delay keeps an offered record from the workers until the time due. delay is the record's whole delay in ms, which is
// kept only for Delayed. Delay does nothing if the record is done, was delivered, or waits for an earlier one of its
// key. more means the same as for Offer.
func (q *Queue) Delay(offset uint64, due, delay, now int64) (more bool) {
	if due <= now {
		return q.wanted > 0
	}
	i, found := q.find(offset)
	if found && q.live[i].deliveries == 0 && q.live[i].available(now) {
		q.live[i].due = due
		q.live[i].delay = delay
		q.wakeAt(due)
		q.wanted++ // Offer has counted the record as deliverable
	}
	return q.wanted > 0 && !q.refused
}

func (r *record) delayed(now int64) bool { return r.deliveries == 0 && r.due > now }

// Recheck makes the delayed records of r available, so that the caller reads them again: some may not exist any more.
// It reports whether there are any.
func (q *Queue) Recheck(r Range, now int64) (some bool) {
	for i, _ := q.find(r.Start); i < len(q.live) && q.live[i].offset < r.End; i++ {
		if q.live[i].delayed(now) {
			q.requeue(i, 0, now)
			some = true
		}
	}
	return some
}

// Delays describes the records of a queue that are not due.
type Delays struct {
	Records uint64  // including those that wait for one of them because of their key
	Next    int64   // when the first one is due
	Longest int64   // the longest delay
	Ranges  []Range // cover these records, and no others that the queue wants; unsorted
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
			d.Ranges = append(d.Ranges, Range{Start: r.from, End: r.offset + 1})
		}
		for _, later := range q.keys[r.key] {
			d.Ranges = append(d.Ranges, later)
			d.Records += later.End - later.Start
		}
	}
	return d
}
