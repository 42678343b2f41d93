package storage

import (
	"errors"
	"fmt"
	"io"
	"sync"
)

// Reader reads the entries that hold records, in order, and follows the end of the log as it grows. While it is in a
// segment, that segment's file is neither closed nor recycled, so close a Reader that you no longer need. It is not
// safe for concurrent use.
type Reader struct {
	log      *Log
	position Offset
	entries  []Entry // the result of the last call

	// The place of position in a file; nil if it is not known. The reader holds this segment.
	segment    *segment
	scan       scanner
	generation uint64
	window     []byte // a buffer for the scanner of the next segment

	// Older has the records before the log start. Set it before the first read. Default: there are none.
	Older Older
	// Largest, if above 0, is the largest payload that a read may begin with, in bytes. At a larger entry, the read
	// fails with a *LargeError. So the caller can find memory first.
	Largest int
}

// LargeEntry is more than the payload of any entry without a large batch, in bytes.
const LargeEntry = 2 << 20

// LargeError means that an entry exceeds Reader.Largest. The reader has not moved.
type LargeError struct {
	Bytes int // of the payload
}

func (e *LargeError) Error() string {
	return fmt.Sprintf("storage: the next entry has %d bytes", e.Bytes)
}

// checkLargest returns a *LargeError if an entry exceeds a limit. 0 means none.
func checkLargest(e *Entry, limit int) error {
	if limit > 0 && len(e.Payload) > limit {
		return &LargeError{Bytes: len(e.Payload)}
	}
	return nil
}

// checkFirst returns entries, which were just read from offset from. If the first entry exceeds r.Largest, it moves the
// reader back to from and returns a *LargeError instead.
func (r *Reader) checkFirst(entries []Entry, from Offset) ([]Entry, error) {
	if len(entries) > 0 {
		if err := checkLargest(&entries[0], r.Largest); err != nil {
			clear(r.entries)
			r.position = from
			return nil, err
		}
	}
	return entries, nil
}

// Older is a source of records that the log has deleted after they were stored elsewhere, as in tiered storage.
type Older interface {
	// Has reports whether there are records from an offset on. It never blocks.
	Has(Offset) bool
	// Read reads as Reader.Next does, starting at from, and returns the offset of the next read. The entries stay
	// valid. It may block for a long time.
	Read(from, limit Offset, maxBytes int) (entries []Entry, next Offset, err error)
}

// olderWithin is an Older that can refuse an entry above Reader.Largest before it has read it.
type olderWithin interface {
	ReadWithin(from, limit Offset, maxBytes, largest int) (entries []Entry, next Offset, err error)
}

// maxIdleWindow is the largest buffer that a Reader keeps when it leaves a segment, in bytes.
const maxIdleWindow = LargeEntry

// maxIdleEntries is how many entries a Reader keeps room for after Leave.
const maxIdleEntries = 16

// windowPool holds the buffers of readers that have called Leave. Without the pool, each reader would allocate a new
// buffer, and garbage would pile up faster than it is collected.
var windowPool = sync.Pool{New: func() any { return new([]byte) }}

// Reader returns a reader that starts at from. That record need not exist yet.
func (l *Log) Reader(from Offset) *Reader { return &Reader{log: l, position: from} }

// Position returns the offset of the next record to be read.
func (r *Reader) Position() Offset { return r.position }

// Seek moves to an offset. That record need not exist yet.
func (r *Reader) Seek(to Offset) {
	if to != r.position {
		r.position = to
		r.releaseSegment()
	}
}

// Close releases everything that the reader holds. The result of the last call is then no longer valid.
func (r *Reader) Close() { r.Leave() }

// Holds reports whether the reader holds a segment. The file of a held segment stays, even if retention drops the
// segment.
func (r *Reader) Holds() bool { return r.segment != nil }

// Leave releases the segment and most of the reader's memory, but keeps the position. Call it if the reader will not be
// used for a while. The result of the last call is then no longer valid. If Holds returns true, Leave may access the
// disk. So may Seek and Close.
func (r *Reader) Leave() {
	r.releaseSegment()
	if w := r.window; w != nil {
		windowPool.Put(&w)
		r.window = nil
	}
	r.entries = r.entries[:cap(r.entries)]
	if len(r.entries) > maxIdleEntries {
		r.entries = nil
	}
	clear(r.entries) // they refer to payloads that the log may have freed from its memory
}

// releaseSegment forgets the place in the file, but keeps the buffer for the next segment.
func (r *Reader) releaseSegment() {
	if r.segment == nil {
		return
	}
	r.window = r.scan.window[:0]
	if cap(r.window) > maxIdleWindow {
		r.window = nil
	}
	s := r.segment
	r.segment = nil
	r.scan = scanner{}
	s.release()
}

// NextHot does what Next does, but only from memory. It never waits and reads neither disk nor mapped memory, so an
// event loop may call it. If the position is not in memory, it returns ErrCold. The caller must never change the
// payloads. They stay valid for ever, but the slice of entries only until the next call.
func (r *Reader) NextHot(limit Offset, maxBytes int) ([]Entry, error) {
	l := r.log
	l.mu.RLock()
	defer l.mu.RUnlock()
	if more, err := r.checkLocked(limit); !more {
		if r.isOlder(err) {
			return nil, ErrCold
		}
		return nil, err
	}
	from := r.position
	if !r.hotLocked(limit, maxBytes) {
		return nil, ErrCold
	}
	return r.checkFirst(r.entries, from)
}

// Next returns entries that hold records of [Position, limit), in order, and moves past them. If there is such an
// entry, it returns at least one. It returns at most maxBytes of payload, unless the first entry alone is larger, and
// may return fewer entries than there are. If there is nothing below limit yet, it returns nil, nil. The first entry
// may begin before Position. Next skips entries without records, and offsets that Rewrite removed, so Position may rise
// without a result.
//
// Entries and payloads are valid until the next call. The caller must not
// change them: they are in the log's memory or in the reader's buffer.
//
// Errors: ErrOutOfRange if Position is below the log start; *CorruptError if it lies in a damaged range (to continue,
// Seek to its End); *LargeError; ErrClosed; and errors from reading the disk.
func (r *Reader) Next(limit Offset, maxBytes int) ([]Entry, error) {
	for {
		entries, err := r.next(limit, maxBytes)
		if !errors.Is(err, errGone) {
			return entries, err
		}
		r.releaseSegment()
	}
}

// checkLocked reports whether there is anything to read. It returns an error if reading at the position is impossible.
func (r *Reader) checkLocked(limit Offset) (bool, error) {
	l := r.log
	r.entries = r.entries[:0]
	switch {
	case l.closed:
		return false, ErrClosed
	case r.position < l.start:
		return false, fmt.Errorf("%w: offset %d, the log starts at %d", ErrOutOfRange, r.position, l.start)
	}
	return r.position < min(limit, l.tail.offset), nil
}

// isOlder reports whether err, from checkLocked, means that the position is below the log start, and r.Older has it.
func (r *Reader) isOlder(err error) bool {
	return r.Older != nil && errors.Is(err, ErrOutOfRange) && r.Older.Has(r.position)
}

func (r *Reader) readOlder(limit Offset, maxBytes int) (entries []Entry, err error) {
	var next Offset
	if older, ok := r.Older.(olderWithin); ok {
		entries, next, err = older.ReadWithin(r.position, limit, maxBytes, r.Largest)
	} else {
		entries, next, err = r.Older.Read(r.position, limit, maxBytes)
	}
	if err != nil {
		return nil, err
	}
	from := r.position
	r.position = next
	return r.checkFirst(entries, from)
}

// hotLocked reads from memory. It returns false if the position is not in memory.
func (r *Reader) hotLocked(limit Offset, maxBytes int) bool {
	hot := &r.log.hot
	i, ok := hot.find(r.position)
	if !ok {
		return false
	}
	for size := 0; i < hot.n; i++ {
		e := hot.at(i)
		if e.Records == 0 {
			continue
		}
		size += len(e.Payload)
		full := len(r.entries) > 0 && size > maxBytes
		if e.Base >= limit || full {
			break
		}
		r.entries = append(r.entries, *e)
		r.position = e.Base + Offset(e.Records)
	}
	return true
}

func (r *Reader) next(limit Offset, maxBytes int) ([]Entry, error) {
	l := r.log
	l.mu.RLock()
	more, err := r.checkLocked(limit)
	if !more {
		l.mu.RUnlock()
		if err != nil {
			r.releaseSegment() // release the segment: it lies below the log start and waits to be recycled
		}
		if r.isOlder(err) {
			return r.readOlder(limit, maxBytes)
		}
		return nil, err
	}
	if from := r.position; r.hotLocked(limit, maxBytes) {
		l.mu.RUnlock()
		r.releaseSegment()
		return r.checkFirst(r.entries, from)
	}
	p := l.placeOfLocked(r.position)
	generation := l.generation
	l.reading.Add(1)
	l.mu.RUnlock()
	defer l.reading.Done()

	if err := r.goTo(p, generation); err != nil {
		return nil, err
	}
	r.scan.chunk = min(max(maxBytes, scanChunk/4), 4*scanChunk)
	r.scan.largest = r.Largest
	return r.readCold(limit, maxBytes)
}

// goTo puts the scanner at or before the position, in the segment that p names.
func (r *Reader) goTo(p place, generation uint64) error {
	// The scanner is still usable if the log has not been truncated or replaced since it was positioned.
	if r.segment == p.segment && r.generation == generation {
		// The active segment may have grown or been sealed.
		r.scan.end = p.end.position
		r.scan.known = p.end
		return nil
	}
	r.releaseSegment()
	if err := p.segment.hold(); err != nil {
		return r.log.openError(p.segment, p.end, err)
	}
	scan, err := p.scan(func(it sparseItem) bool { return it.offset <= r.position })
	if err != nil {
		p.segment.release()
		return err
	}
	r.segment = p.segment
	r.scan = scan
	r.generation = generation
	if r.window == nil {
		r.window = *windowPool.Get().(*[]byte)
	}
	r.scan.window = r.window[:0]
	r.window = nil
	return nil
}

// readCold reads from the segment's file. Once it has found entries to
// return, the scanner's window must not move, because they refer to it.
func (r *Reader) readCold(limit Offset, maxBytes int) ([]Entry, error) {
	size := 0
	for len(r.entries) == 0 || r.scan.buffered() {
		before := r.scan.at
		chained := r.scan.chained
		r.scan.inUse = len(r.entries) > 0
		f, payload, g, err := r.scan.next()
		switch {
		case err == errNotGood:
			return r.entries, nil // the next call searches for the good frame after it
		case errors.Is(err, io.EOF):
			if len(r.entries) > 0 {
				return r.entries, nil
			}
			if r.scan.compacted { // compaction has removed all records up to the end of the segment
				r.position = min(r.scan.known.offset, limit)
				return nil, errGone // makes Next try again from the new position
			}
			panic(fmt.Sprintf("storage: %s ends at offset %d, but the scan did not find offset %d",
				r.segment.name(), r.scan.known.offset, r.position))
		case err != nil:
			r.releaseSegment()
			return nil, err
		case g != nil && g.to.offset <= r.position:
			continue // the gap lies before the position
		case g != nil && len(r.entries) > 0:
			r.scan.moveTo(before, chained) // the next call reports the gap
			return r.entries, nil
		case g != nil:
			err := r.log.corrupt(r.segment, g)
			r.releaseSegment()
			return nil, err
		case f.records == 0 || f.end() <= r.position:
			continue
		}
		size += len(payload)
		full := len(r.entries) > 0 && size > maxBytes
		if f.base >= limit || full {
			// Step back, so that the next call begins with this frame.
			r.scan.moveTo(before, chained)
			if len(r.entries) == 0 {
				r.position = limit // compaction has removed all records below limit
			}
			return r.entries, nil
		}
		r.entries = append(r.entries, f.entry(payload))
		r.position = f.end()
	}
	return r.entries, nil
}
