package storage

import (
	"errors"
	"fmt"
	"io"
	"sort"
)

// Entry returns the entry at index i. It returns an entry from memory if the log still has it there; the caller must
// not change its payload. Else it reads and verifies the entry from disk into new memory. The payload stays valid for
// ever.
//
// Errors: ErrNotFound outside [First, Last]; *CorruptError if the entry lies in a damaged range; ErrClosed.
func (l *Log) Entry(i Index) (Entry, error) {
	const withPayload = true
	return l.entry(i, withPayload)
}

// Header returns the entry at index i without its payload. It reads no file for entries of the active segment.
func (l *Log) Header(i Index) (Entry, error) {
	const withPayload = false
	return l.entry(i, withPayload)
}

func (l *Log) entry(i Index, withPayload bool) (Entry, error) {
	for {
		e, err := l.tryEntry(i, withPayload)
		if !errors.Is(err, errGone) {
			return e, err
		}
	}
}

func (l *Log) tryEntry(i Index, withPayload bool) (Entry, error) {
	l.mu.RLock()
	if err := l.checkEntryLocked(i); err != nil {
		l.mu.RUnlock()
		return Entry{}, err
	}
	if e := l.hot.entry(i); e != nil {
		found := *e
		l.mu.RUnlock()
		if !withPayload {
			found.Payload = nil
		}
		return found, nil
	}
	p := l.placeLocked(l.segmentOf(i), i)
	if p.item != nil && !withPayload {
		// The index of the active segment has the whole header, so no file is read.
		e := Entry{
			Index:   i,
			Term:    p.item.term,
			Type:    p.item.kind,
			Records: p.item.records,
			Base:    p.item.base,
			Time:    p.item.time,
		}
		l.mu.RUnlock()
		return e, nil
	}
	key := headerKey{segment: p.segment, generation: l.generation, index: i}
	l.reading.Add(1)
	l.mu.RUnlock()
	defer l.reading.Done()
	if withPayload {
		return l.readEntry(p, i)
	}
	return l.readHeader(p, key)
}

// checkEntryLocked returns nil if entry i can be read, ErrClosed, or ErrNotFound if the log does not hold it.
func (l *Log) checkEntryLocked(i Index) error {
	if l.closed {
		return ErrClosed
	}
	if first, last := l.head.index+1, l.tail.index; i < first || i > last {
		return fmt.Errorf("%w: entry %d, the log holds [%d, %d]", ErrNotFound, i, first, last)
	}
	return nil
}

// place says in which segment, and where in it, a scan for an entry begins. It is a copy of state that Log.mu guards,
// so that the scan needs no lock.
type place struct {
	segment *segment
	end     mark  // end of the segment
	sealed  bool  // the segment has a sparse index, which finds a better start than from
	from    mark  // the position of the entry, or of the last readable entry before it
	item    *item // the entry itself, if it lies in the active segment and is not damaged
}

// placeLocked returns where to look for entry i, which lies in s.
func (l *Log) placeLocked(s *segment, i Index) place {
	p := place{segment: s, end: l.endLocked(s), sealed: s.meta.sealed, from: s.beginning()}
	if p.sealed {
		return p
	}
	if it := l.index.entry(i); !it.damaged {
		p.item = it
	}
	// A damaged entry has no position, so go back to the nearest one that has.
	for ; i > s.meta.first; i-- {
		if it := l.index.entry(i); !it.damaged {
			p.from = mark{position: int64(it.position), index: i - 1, offset: it.base}
			break
		}
	}
	return p
}

// scan returns a scanner at p.from. For a sealed segment the scanner starts at the
// last indexed frame for which before returns true. The caller holds the segment.
func (p *place) scan(before func(sparseItem) bool) (scanner, error) {
	if p.sealed {
		return p.segment.locate(p.end, before)
	}
	scan := p.segment.scanner(p.end)
	// The index has no checksums, so the CRC of the previous frame is known only at the start of the segment.
	crcKnown := p.from.position == headerBytes
	scan.moveTo(p.from, crcKnown)
	return scan, nil
}

// readEntry reads entry i from its segment.
func (l *Log) readEntry(p place, i Index) (Entry, error) {
	s := p.segment
	if err := s.hold(); err != nil {
		return Entry{}, l.openError(s, p.end, err)
	}
	defer l.releaseLater(s)
	scan, err := p.scan(func(it sparseItem) bool { return it.index <= i })
	if err != nil {
		return Entry{}, err
	}
	scan.chunk = indexBlock + frameBytes
	if p.item != nil {
		scan.chunk = int(frameSize(int(p.item.length)))
	}
	for {
		f, b, g, err := scan.next()
		switch {
		case errors.Is(err, io.EOF):
			panic(fmt.Sprintf("storage: %s ends at entry %d, but the scan did not find entry %d", s.name(), p.end.index, i))
		case err != nil:
			return Entry{}, err
		case g != nil && g.to.index >= i:
			return Entry{}, l.corrupt(s, g)
		case g != nil || f.index < i:
			// The scan began before entry i, and has not reached it yet.
			continue
		}
		if cap(scan.window) > 2*len(b) {
			b = append([]byte(nil), b...) // so that the entry does not keep the whole window in memory
		}
		return f.entry(b), nil
	}
}

// Scan calls each for every entry of [from, to], in order, including entries without records. A payload is valid only
// until each returns, because Scan reads through one window, and each must not change it. If each returns an error,
// Scan stops and returns that error.
//
// Errors: ErrNotFound if an entry is not in the log; *CorruptError if an entry is damaged; ErrClosed; and errors from
// reading the disk.
func (l *Log) Scan(from, to Index, each func(Entry) error) error {
	var window []byte
	for from <= to {
		l.mu.RLock()
		if err := l.checkEntryLocked(from); err != nil {
			l.mu.RUnlock()
			return err
		}
		p := l.placeLocked(l.segmentOf(from), from)
		l.reading.Add(1)
		l.mu.RUnlock()
		var err error
		from, window, err = l.scanPlace(p, from, to, window, each)
		l.reading.Done()
		if err != nil && !errors.Is(err, errGone) { // errGone: the segment was dropped at this moment, so look again
			return err
		}
	}
	return nil
}

// scanPlace calls each for the entries of [from, to] in one segment. It returns the next entry to read, and the window
// for reuse.
func (l *Log) scanPlace(
	p place, from, to Index, window []byte, each func(Entry) error,
) (next Index, kept []byte, err error) {
	if err := p.segment.hold(); err != nil {
		return from, window, l.openError(p.segment, p.end, err)
	}
	defer p.segment.release()
	scan, err := p.scan(func(it sparseItem) bool { return it.index <= from })
	if err != nil {
		return from, window, err
	}
	scan.chunk = 4 * scanChunk
	scan.window = window[:0]
	for from <= min(to, p.end.index) {
		f, payload, g, err := scan.next()
		switch {
		case errors.Is(err, io.EOF):
			panic(fmt.Sprintf("storage: %s ends at entry %d, but the scan did not find entry %d",
				p.segment.name(), p.end.index, from))
		case err != nil:
			return from, scan.window, err
		case g != nil && g.to.index >= from:
			return from, scan.window, l.corrupt(p.segment, g)
		case g != nil || f.index < from:
			continue
		}
		if err := each(f.entry(payload)); err != nil {
			return from, scan.window, err
		}
		from = f.index + 1
	}
	return from, scan.window, nil
}

// releaseLater releases s only when another segment takes its place, so that s stays open: entries on disk are mostly
// read in order.
func (l *Log) releaseLater(s *segment) {
	if old := l.idle.Swap(s); old != nil {
		old.release()
	}
	// Log.drop may have checked l.idle before the swap above. Then nobody else would release the dropped segment.
	if s.isDropped() && l.idle.CompareAndSwap(s, nil) {
		s.release()
	}
}

// openError returns what a failure to open segment s means. If the file is missing, all its entries are damaged.
func (l *Log) openError(s *segment, end mark, err error) error {
	if !isMissing(err) {
		return err
	}
	return l.corrupt(s, &gap{from: s.beginning(), to: end, reason: "the file is missing"})
}

// corrupt describes the gap g in segment s as an error.
func (l *Log) corrupt(s *segment, g *gap) *CorruptError {
	l.knownHeaders.forget()
	return &CorruptError{
		Path:       s.name(),
		Position:   g.from.position,
		FirstIndex: g.from.index + 1,
		EndIndex:   g.to.index + 1,
		Start:      g.from.offset,
		End:        g.to.offset,
		Reason:     g.reason,
	}
}

// segmentOf returns the segment that holds entry i. The caller has checked that there is one.
func (l *Log) segmentOf(i Index) *segment {
	n := sort.Search(len(l.segments), func(n int) bool { return l.segments[n].meta.first > i })
	return l.segments[n-1]
}

// segmentAt returns the segment that holds the record at offset. The caller has checked that there is one. It is the
// last segment that begins at or before offset, because a segment without records begins at the same offset as the next
// one.
func (l *Log) segmentAt(offset Offset) *segment {
	n := sort.Search(len(l.segments), func(n int) bool { return l.segments[n].meta.base > offset })
	return l.segments[n-1]
}
