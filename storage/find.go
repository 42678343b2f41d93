package storage

import (
	"errors"
	"fmt"
	"io"
)

// FindOffset returns the index of the entry that holds the record at offset.
//
// Errors: ErrOutOfRange outside [Start, End); *CorruptError if the record lies in a damaged range; ErrClosed.
func (l *Log) FindOffset(offset Offset) (Index, error) {
	for {
		i, err := l.findOffset(offset)
		if !errors.Is(err, errGone) {
			return i, err
		}
	}
}

// checkOffsetLocked returns nil if the log holds the record at offset.
func (l *Log) checkOffsetLocked(offset Offset) error {
	if l.closed {
		return ErrClosed
	}
	if start, end := l.start, l.tail.offset; offset < start || offset >= end {
		return fmt.Errorf("%w: offset %d, the log holds [%d, %d)", ErrOutOfRange, offset, start, end)
	}
	return nil
}

// EntryAt calls read with the entry that holds the record at offset. If that record was removed (see Rewrite), the
// entry is the next one in the segment, which may have no records. The payload is valid only until read returns.
// EntryAt is the fastest way to read a single record, because a Reader reads ahead.
//
// If largest is above 0, EntryAt returns a *LargeError for an entry whose payload has more bytes.
//
// Errors: those of FindOffset, and that of read.
func (l *Log) EntryAt(offset Offset, largest int, read func(Entry) error) error {
	for {
		err := l.entryAt(offset, largest, read)
		if !errors.Is(err, errGone) {
			return err
		}
	}
}

// entryAt is one attempt of EntryAt. It returns errGone if the segment was recycled meanwhile.
func (l *Log) entryAt(offset Offset, largest int, read func(Entry) error) error {
	l.mu.RLock()
	if err := l.checkOffsetLocked(offset); err != nil {
		l.mu.RUnlock()
		return err
	}
	if i, ok := l.hot.find(offset); ok {
		found := *l.hot.at(i)
		l.mu.RUnlock()
		if err := checkLargest(&found, largest); err != nil {
			return err
		}
		return read(found)
	}
	p := l.placeOfLocked(offset)
	l.reading.Add(1)
	l.mu.RUnlock()
	defer l.reading.Done()

	s := p.segment
	if err := s.hold(); err != nil {
		return l.openError(s, p.end, err)
	}
	defer l.releaseLater(s)
	scan, err := p.scan(func(it sparseItem) bool { return it.offset <= offset })
	window := windowPool.Get().(*[]byte)
	scan.chunk = indexBlock + frameBytes
	scan.window = (*window)[:0]
	scan.largest = largest
	defer func() {
		*window = scan.window
		if cap(*window) <= maxIdleWindow {
			windowPool.Put(window)
		}
	}()
	// The scan starts at or before the record. Frames and gaps that end before the record are skipped.
	for err == nil {
		var f frame
		var b []byte
		var g *gap
		f, b, g, err = scan.next()
		switch {
		case err != nil:
		case g != nil && g.to.offset > offset: // the offset lies in a damaged range
			return l.corrupt(s, g)
		case g == nil && f.end() > offset:
			return read(f.entry(b))
		}
	}
	return err
}

// findOffset is one attempt of FindOffset. It returns errGone if the segment was recycled meanwhile.
func (l *Log) findOffset(offset Offset) (Index, error) {
	l.mu.RLock()
	if err := l.checkOffsetLocked(offset); err != nil {
		l.mu.RUnlock()
		return 0, err
	}
	if i, ok := l.hot.find(offset); ok {
		found := l.hot.at(i).Index
		l.mu.RUnlock()
		return found, nil
	}
	p := l.placeOfLocked(offset)
	if p.item != nil {
		// The index of the active segment knows the entry, so no file is read.
		l.mu.RUnlock()
		return p.from.index + 1, nil
	}
	l.reading.Add(1)
	l.mu.RUnlock()
	defer l.reading.Done()

	s := p.segment
	if err := s.hold(); err != nil {
		return 0, l.openError(s, p.end, err)
	}
	defer l.releaseLater(s)
	scan, err := p.scan(func(it sparseItem) bool { return it.offset <= offset })
	scan.chunk = indexBlock + frameBytes
	for err == nil {
		var f frame
		var g *gap
		f, _, g, err = scan.next()
		switch {
		case err != nil:
		case g != nil && g.to.offset > offset:
			return 0, l.corrupt(s, g)
		case g == nil && f.end() > offset:
			return f.index, nil
		}
	}
	return 0, err
}

// placeOfLocked returns where to look for the record at offset, which must lie in [l.start, l.tail.offset).
func (l *Log) placeOfLocked(offset Offset) place {
	s := l.segmentAt(offset)
	if s.meta.sealed {
		return l.placeLocked(s, s.meta.first)
	}
	return l.placeLocked(s, l.index.find(offset))
}

// FindTime returns the offset of the first record, at or after the log start,
// whose entry has a Time of ms or later. If there is none, it returns End.
//
// It ignores entries without records and damaged entries. Times may go backwards from one entry to the next,
// because a new leader's clock may be behind. FindTime returns the first match in log order. A reader that begins
// there misses no record from ms or later, but it may also see older records. The indexes keep the running
// maximum of the times. It never decreases, and it first reaches ms at the entry that FindTime looks for.
func (l *Log) FindTime(ms int64) (Offset, error) {
	for {
		o, err := l.findTime(ms)
		if !errors.Is(err, errGone) {
			return o, err
		}
	}
}

// findTime is one attempt of FindTime. It returns errGone if a segment was recycled meanwhile.
func (l *Log) findTime(ms int64) (Offset, error) {
	l.mu.RLock()
	if l.closed {
		l.mu.RUnlock()
		return 0, ErrClosed
	}
	start, end := l.start, l.tail.offset
	// Collect the sealed segments that may have a match, and search them without the lock. The active segment's result
	// counts only if none of them has one.
	var places []place
	for _, s := range l.segments {
		if s.meta.sealed && s.meta.maxTime >= ms && s.meta.end.offset > start {
			places = append(places, place{segment: s, end: s.meta.end, sealed: true})
		}
	}
	active, activeOK := l.findActiveTime(ms)
	l.reading.Add(1)
	l.mu.RUnlock()
	defer l.reading.Done()

	for i := range places {
		o, ok, err := l.findTimeIn(&places[i], ms, start)
		if err != nil || ok {
			return o, err
		}
	}
	if activeOK {
		return active, nil
	}
	return end, nil
}

// findActiveTime returns the first offset in the active segment with a time of ms or later. The caller holds l.mu.
func (l *Log) findActiveTime(ms int64) (Offset, bool) {
	if l.index.maxTime < ms {
		return 0, false
	}
	for i := range l.index.n {
		if it := l.index.at(i); it.records > 0 && it.time >= ms && it.base+Offset(it.records) > l.start {
			return max(it.base, l.start), true
		}
	}
	return 0, false
}

// findTimeIn searches the sealed segment p. It returns the first offset, not below start, whose entry has a time of ms
// or later.
func (l *Log) findTimeIn(p *place, ms int64, start Offset) (Offset, bool, error) {
	s := p.segment
	if err := s.hold(); err != nil {
		if isMissing(err) {
			return 0, false, nil // a missing file is damage, which FindTime ignores
		}
		return 0, false, err
	}
	defer l.releaseLater(s)
	scan, err := p.scan(func(it sparseItem) bool { return it.earlier < ms })
	if err != nil {
		return 0, false, err
	}
	for {
		f, _, g, err := scan.next()
		switch {
		case errors.Is(err, io.EOF):
			return 0, false, nil
		case err != nil:
			return 0, false, err
		case g != nil || f.records == 0:
		case f.time >= ms && f.end() > start:
			return max(f.base, start), true, nil
		}
	}
}
