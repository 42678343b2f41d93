package consumers

import (
	"encoding/binary"
	"maps"
	"slices"
)

// Snapshot returns the encoded state, or nothing if there never was a consumer, a fence or a start.
func (s *State) Snapshot() []byte {
	if s.empty() {
		return nil
	}
	v := s.version()
	b := binary.AppendUvarint([]byte{v}, s.last)
	b = binary.AppendUvarint(b, uint64(len(s.byID)))
	for _, id := range slices.Sorted(maps.Keys(s.byID)) {
		c := s.byID[id]
		b = binary.AppendUvarint(b, c.ID)
		b = appendConfig(appendString(b, c.Name), &c.Config)
		b = binary.AppendUvarint(b, c.Floor)
		b = binary.AppendUvarint(b, uint64(len(c.done)))
		at := c.Floor
		for _, r := range c.done {
			b = binary.AppendUvarint(b, r.Start-at)
			b = binary.AppendUvarint(b, r.End-r.Start)
			at = r.End
		}
		b = binary.AppendUvarint(b, uint64(len(c.failed)))
		at = c.Floor
		for i := range c.failed {
			b = appendFailure(b, &c.failed[i], at)
			at = c.failed[i].end()
		}
		if v >= lossVersion {
			for _, n := range []uint64{c.Lost, c.Untold.Start, c.Untold.End} {
				b = binary.AppendUvarint(b, n)
			}
		}
		if v >= noteVersion {
			b = appendString(appendString(b, c.Note), c.Mark)
			for i := range c.failed {
				b = binary.AppendUvarint(b, c.failed[i].Number)
			}
		}
		if v >= metadataVersion {
			b = appendString(appendBool(b, c.Committed), c.Metadata)
		}
		if v >= pauseVersion {
			b = binary.AppendUvarint(b, uint64(c.PausedUntil))
		}
		if v >= sinceVersion {
			b = binary.AppendUvarint(b, uint64(c.Since))
		}
		if v >= bindingVersion {
			b = appendBinding(b, c.Binding)
		}
		if v >= jobsVersion {
			b = appendFailedJobs(b, &c.jobs)
		}
	}
	if v >= bindingVersion {
		b = binary.AppendUvarint(b, s.bound)
	}
	if v >= fenceVersion {
		b = binary.AppendUvarint(b, s.fence)
	}
	if v >= startsVersion {
		b = appendStarts(b, s.starts)
	}
	return b
}

func (s *State) empty() bool { return s.last == 0 && s.fence == 0 && len(s.starts) == 0 }

// version returns the lowest version of a snapshot that can hold the state.
func (s *State) version() byte {
	for _, c := range s.byID {
		if c.jobs.used() || c.Config.DiscardFailed {
			return jobsVersion
		}
	}
	if len(s.starts) > 0 {
		return startsVersion
	}
	if s.fence > 0 {
		return fenceVersion
	}
	if s.bound > 0 {
		return bindingVersion
	}
	v := byte(version)
	for _, c := range s.byID {
		switch {
		case c.Definition != 0:
			return bindingVersion
		case c.Since != 0:
			v = sinceVersion
		case c.PausedUntil != 0:
			v = max(v, pauseVersion)
		case c.Committed || c.Metadata != "":
			v = max(v, metadataVersion)
		case c.Note != "" || c.Mark != "" || slices.ContainsFunc(c.failed, func(f Failure) bool { return f.Number > 0 }):
			v = max(v, noteVersion)
		case c.Lost > 0:
			v = max(v, lossVersion)
		}
	}
	return v
}

// Restore replaces the state by one that Snapshot returned. Error: ErrFormat. The state is then unchanged.
func (s *State) Restore(data []byte) error {
	if len(data) == 0 {
		*s = State{}
		return nil
	}
	d := decoder{b: data}
	v := d.byte()
	if v < version || v > jobsVersion {
		d.fail("a state of version %d, this binary reads up to %d", v, jobsVersion)
	}
	next := State{last: d.number()}
	before := uint64(0)
	for range d.count() {
		c := d.consumer()
		if v >= lossVersion {
			c.Lost = d.number()
			c.Untold = Range{Start: d.number(), End: d.number()}
		}
		if v >= noteVersion {
			c.Note = d.string()
			c.Mark = d.string()
			for i := range c.failed {
				c.failed[i].Number = d.number()
			}
		}
		if v >= metadataVersion {
			c.Committed = d.bool()
			c.Metadata = d.string()
		}
		if v >= pauseVersion {
			c.PausedUntil = int64(d.number())
		}
		if v >= sinceVersion {
			c.Since = int64(d.number())
		}
		if v >= bindingVersion {
			c.Binding = d.binding()
		}
		if v >= jobsVersion {
			d.failedJobs(c)
		}
		outOfOrder := c.ID <= before || c.ID > next.last || next.byName[c.Name] != nil
		if d.err == nil && outOfOrder {
			d.fail("consumer %d %q is out of order", c.ID, c.Name)
		}
		if d.err != nil {
			return d.err
		}
		before = c.ID
		next.put(c)
	}
	if v >= bindingVersion {
		next.bound = d.number()
	}
	if v >= fenceVersion {
		next.fence = d.number()
	}
	if v >= startsVersion {
		next.starts = d.starts()
	}
	tooLong := next.empty() || len(d.b) > 0 // the snapshot of an empty state has no bytes
	if d.err == nil && tooLong {
		d.fail("bytes after the last consumer")
	}
	if d.err == nil && v != next.version() {
		d.fail("version %d for a state that a lower one can hold", v)
	}
	if d.err == nil {
		*s = next
	}
	return d.err
}

// consumer reads the fields that a consumer has in every version of a snapshot.
func (d *decoder) consumer() *Consumer {
	c := &Consumer{ID: d.number(), Name: d.string(), Config: d.config(), Floor: d.number()}
	at := c.Floor
	for range d.count() {
		start := at + d.number()
		count := d.number()
		impossible := count == 0 || start <= at || start+count < start
		if d.err == nil && impossible {
			d.fail("impossible range of %d records from offset %d", count, start)
		}
		c.done = append(c.done, Range{start, start + count})
		at = start + count
	}
	at = c.Floor
	for range d.count() {
		f := d.failure(at)
		i := c.done.after(f.Offset + 1)
		overlapsDone := i < len(c.done) && c.done[i].Start < f.end()
		if d.err == nil && overlapsDone {
			d.fail("records from offset %d are done and have failed", f.Offset)
		}
		c.failed = append(c.failed, f)
		at = f.end()
	}
	return c
}
