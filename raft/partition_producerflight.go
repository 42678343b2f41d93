package raft

// flight lists the batches of one producer that are queued or in flight.
type flight struct {
	epoch  uint16
	next   uint64
	ranges []flightRange // ascending
}

// flightRange is a range of records of one producer that follow each other in an entry.
type flightRange struct {
	sequence uint64
	count    uint64
	entry    *outgoing
	at       uint64 // number of records before it in the entry
	first    int    // position of its first batch in entry.pendings
}

func (r flightRange) end() uint64 { return r.sequence + r.count }

// holds reports whether the range has a batch that begins at sequence and is equal to b.
func (r flightRange) holds(sequence uint64, b batchSum) bool {
	at := r.sequence
	for _, pend := range r.entry.pendings[r.first:] {
		if at >= sequence {
			return at == sequence && b == batchSum{count: pend.Count, sum: pend.sum}
		}
		at += uint64(pend.Count)
	}
	return false
}

// flightLocked returns the producer's flight. It creates one if the producer has no batches queued or in flight.
func (p *Partition) flightLocked(pend *Pending) *flight {
	f := p.flights[pend.Producer]
	if f == nil {
		if n := len(p.spareFlight); n > 0 {
			f = p.spareFlight[n-1]
			p.spareFlight = p.spareFlight[:n-1]
		} else {
			f = new(flight)
		}
		p.flights[pend.Producer] = f
	}
	return f
}

// forgetFlightLocked removes a flight that has no batches left.
func (p *Partition) forgetFlightLocked(id uint64, f *flight) {
	delete(p.flights, id)
	const maxSpare = 64
	if len(p.spareFlight) < maxSpare {
		*f = flight{ranges: f.ranges[:0]}
		p.spareFlight = append(p.spareFlight, f)
	}
}

// add appends a range that was just queued. If the range continues the last one, they are merged.
func (f *flight) add(r flightRange, epoch uint16) {
	if epoch != f.epoch {
		// Batches of the older epoch that are in flight are still committed, but the producer can no longer ask for
		// them.
		f.epoch = epoch
		f.ranges = f.ranges[:0]
	}
	f.next = r.end()
	if n := len(f.ranges); n > 0 {
		last := &f.ranges[n-1]
		continues := last.entry == r.entry && last.end() == r.sequence && last.at+last.count == r.at
		if continues {
			last.count += r.count
			return
		}
	}
	f.ranges = append(f.ranges, r)
}

// remove removes the ranges of an entry that was applied.
func (f *flight) remove(o *outgoing) {
	keep := f.ranges[:0]
	for _, r := range f.ranges {
		if r.entry != o {
			keep = append(keep, r)
		}
	}
	clear(f.ranges[len(keep):])
	f.ranges = keep
}
