package storage

import (
	"cmp"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"math"
	"time"
)

const (
	// minGrowth and maxGrowth bound how many zeros a log without a WAL writes at a time to extend a segment. So an idle
	// partition uses little disk, and a busy one rarely changes the file's length, which makes a sync slower. A write
	// of minGrowth or more (less in small segments) gains nothing from zeros written ahead of it: they would only write
	// everything twice.
	minGrowth = 64 << 10
	maxGrowth = 1 << 20
)

// Append writes entries, which must continue the log, and returns when they are durable. It sets Base in
// them. It usually needs one write and one sync, of the WAL or of the segment.
// commit is the highest index known to be committed. The log stores it as a hint for the next start.
//
// The log keeps the payloads in memory, so the caller must never change or
// reuse them. Readers see the entries when Append returns, or a moment earlier.
//
// Errors: ErrSequence and ErrTooLarge, with nothing written; ErrClosed. Any other error is a *FailedError, and the log
// takes no more writes. Some of the entries may then be on disk, but none were acknowledged.
func (l *Log) Append(entries []Entry, commit Index) error {
	if len(entries) == 0 {
		return nil
	}
	if err := l.beginWrite(); err != nil {
		return err
	}
	defer l.writeMu.Unlock()
	if err := l.checkSequence(entries); err != nil {
		return err
	}
	defer l.writing.Store(0)
	for len(entries) > 0 {
		l.writing.Store(sinceEpoch()) // for WriteAge; calling l.timed would allocate a closure
		s, err := l.makeRoom(frameSize(len(entries[0].Payload)))
		if err != nil {
			return err
		}
		n, err := l.appendTo(s, entries, commit)
		if err != nil {
			return err
		}
		entries = entries[n:]
	}
	return nil
}

// checkSequence checks that entries continue the log, and assigns their offsets.
func (l *Log) checkSequence(entries []Entry) error {
	l.mu.RLock()
	at := l.tail
	l.mu.RUnlock()
	for i := range entries {
		e := &entries[i]
		switch {
		case e.Index != at.index+1:
			return fmt.Errorf("%w: entry %d after %d", ErrSequence, e.Index, at.index)
		case e.Term < at.term:
			return fmt.Errorf("%w: entry %d of term %d after term %d", ErrSequence, e.Index, e.Term, at.term)
		case len(e.Payload) > MaxPayloadBytes:
			return fmt.Errorf("%w: entry %d has %d bytes", ErrTooLarge, e.Index, len(e.Payload))
		}
		e.Base = at.offset
		at.index = e.Index
		at.term = e.Term
		at.offset += Offset(e.Records)
	}
	return nil
}

// appendTo writes as many entries as fit into the active segment s, at least one, and returns how many it wrote.
func (l *Log) appendTo(s *segment, entries []Entry, commit Index) (int, error) {
	l.mu.RLock()
	at := l.tail
	room := maxItems - l.index.n
	l.mu.RUnlock()
	n := 0
	size := int64(0)
	for ; n < min(len(entries), room); n++ {
		frameLen := frameSize(len(entries[n].Payload))
		// makeRoom has made sure that the first entry fits.
		if n > 0 && at.position+size+frameLen > s.meta.capacity {
			break
		}
		size += frameLen
	}
	entries = entries[:n]
	end := l.encode(s, entries, at, commit)
	waited, err := l.store(s, at.position, end)
	clear(l.vector)
	if err != nil {
		return 0, err
	}
	if l.cfg.Observer != nil {
		l.cfg.Observer.Appended(n, size, waited)
	}
	l.publish(entries, at, end, commit)
	return n, nil
}

// store makes the encoded frames in l.vector durable, through the WAL if possible, and otherwise in the segment's own
// file. The frames begin at position pos of s, and last is the state after them. It returns how long it waited for the
// sync.
func (l *Log) store(s *segment, pos int64, last mark) (time.Duration, error) {
	end := last.position
	if l.chooseWAL(end - pos) {
		began := time.Now()
		if err := l.writeAhead(s, pos, last); err == nil {
			return time.Since(began), nil
		} else if err != errNoRoom {
			return 0, l.fail("write", err)
		}
	}
	// First write and sync the frames that so far only the WAL has (flushActive). They need a sync of their own:
	// recovery relies on the zeros after them to tell whether this write is torn.
	if err := l.flushActive(); err != nil {
		return 0, err
	}
	if err := l.grow(s, pos, end); err != nil {
		return 0, l.fail("extend segment", err)
	}
	if _, err := s.file.WriteVAt(l.vector, pos); err != nil {
		return 0, l.fail("write", err)
	}
	began := time.Now()
	if err := l.cfg.Syncs.sync(s.file); err != nil {
		return 0, l.fail("sync", err)
	}
	return time.Since(began), nil
}

// encode fills l.vector with the frames of entries, to be written at position at, and returns the state after them.
// l.headers holds the headers and the padding. Payloads are written from where they are.
func (l *Log) encode(s *segment, entries []Entry, at mark, commit Index) mark {
	if need := len(entries) * (frameBytes + frameAlign); cap(l.headers) < need {
		l.headers = make([]byte, 0, 2*need)
	}
	l.headers = l.headers[:0]
	l.vector = l.vector[:0]
	// Everything before this write is synced. Each frame records that position, which lets recovery tell damage from a
	// torn tail (scanActive).
	synced := uint32(at.position)
	// from is the start of the header bytes that are not in the vector yet. A frame's padding is written together with
	// the next header.
	from := 0
	for i := range entries {
		e := &entries[i]
		f := frame{
			length:   uint32(len(e.Payload)),
			previous: at.crc,
			records:  e.Records,
			index:    e.Index,
			term:     e.Term,
			base:     e.Base,
			time:     e.Time,
			commit:   commit,
			synced:   synced,
			kind:     e.Type,
		}
		head := len(l.headers)
		l.headers = l.headers[:head+frameBytes]
		f.encode(l.headers[head:], s.seed, e.Payload)
		if len(e.Payload) > 0 {
			l.vector = append(l.vector, l.headers[from:], e.Payload)
			from = len(l.headers)
			l.headers = append(l.headers, zeroPad[:padding(len(e.Payload))]...)
		}
		at = mark{position: at.position + f.size(), index: e.Index, term: e.Term, offset: f.end(), crc: f.crc}
	}
	if from < len(l.headers) {
		l.vector = append(l.vector, l.headers[from:])
	}
	return at
}

// publish makes entries, which are durable, visible to readers.
func (l *Log) publish(entries []Entry, at, end mark, commit Index) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := range entries {
		e := &entries[i]
		l.index.add(item{
			base:     e.Base,
			time:     e.Time,
			term:     e.Term,
			position: uint32(at.position),
			length:   uint32(len(e.Payload)),
			records:  e.Records,
			kind:     e.Type,
		})
		at.position += frameSize(len(e.Payload))
		l.hot.push(e)
	}
	l.tail = end
	l.commit = min(max(l.commit, commit), end.index)
}

// grow makes sure that zeros follow the bytes that are about to be written to [from, end). It writes the zeros first,
// and always up to the end of a block. So if a file has any other length, something else has truncated it.
func (l *Log) grow(s *segment, from, end int64) error {
	target := s.zeroedTo(end)
	if target <= s.ready {
		return nil
	}
	if !s.isLargeWrite(end-from) && !l.cfg.WAL.running() {
		// Write zeros ahead of small writes, in steps that grow with the file.
		step := min(max(s.ready, s.minGrowthBytes()), maxGrowth)
		target = max(min(roundUp(target, step), s.meta.capacity), target)
	} else if last := roundUp(end, indexBlock) - indexBlock; from <= s.ready && last > s.ready {
		s.ready = last // the write itself fills everything before the last block
	}
	return l.extendWithZeros(s, target)
}

// extendWithZeros writes zeros from s.ready up to end.
func (l *Log) extendWithZeros(s *segment, end int64) error {
	if l.cfg.Observer != nil && end > s.ready {
		l.cfg.Observer.Grew(end - s.ready)
	}
	if err := writeZeros(s.file, s.ready, end); err != nil {
		return err
	}
	s.ready = max(s.ready, end)
	return nil
}

func roundUp(n, unit int64) int64 { return (n + unit - 1) / unit * unit }

// makeRoom returns an active segment that has room for an entry of size bytes. It begins a new segment if needed.
func (l *Log) makeRoom(size int64) (*segment, error) {
	l.mu.RLock()
	s := l.activeLocked()
	at := l.tail
	n := l.index.n
	l.mu.RUnlock()
	fits := s != nil && at.position+size <= s.meta.capacity && n < maxItems
	full := n > 0 && at.position >= l.segmentBytes()
	if fits && !full {
		return s, nil
	}
	return l.roll(size)
}

// Roll seals the active segment, unless it is empty, so that retention can delete it. The next Append begins a new one.
func (l *Log) Roll() error {
	if err := l.beginWrite(); err != nil {
		return err
	}
	defer l.writeMu.Unlock()
	l.mu.RLock()
	s := l.activeLocked()
	at := l.tail
	l.mu.RUnlock()
	if s == nil || at.position == headerBytes {
		return nil
	}
	return l.timed(func() error {
		if err := l.commitManifest(func(m *manifest) { m.segments[len(m.segments)-1].sealed = true }); err != nil {
			return err
		}
		l.seal(s)
		l.cfg.OnRoll()
		return nil
	})
}

// roll seals the active segment, if there is one, and begins a segment with room for size bytes. One commit does both.
func (l *Log) roll(size int64) (*segment, error) {
	l.mu.RLock()
	old := l.activeLocked()
	at := l.tail
	entries := l.index.n
	l.mu.RUnlock()
	next := segmentMeta{
		id:      l.manifest.nextFile,
		salt:    newSalt(),
		first:   at.index + 1,
		base:    at.offset,
		before:  at.term,
		maxTime: math.MinInt64,
	}
	// A segment is larger than its predecessor only if that one ended more than half full. So a quiet log keeps small
	// segments.
	if n := len(l.manifest.segments); n > 0 {
		last := &l.manifest.segments[n-1]
		used := last.end.position
		full := true // false if the segment ended because it has too many entries: it would not fill a larger one
		if !last.sealed {
			used = at.position
			full = entries < maxItems
		}
		next.capacity = l.nextCapacity(last.capacity, full && used > last.capacity/2)
	} else {
		next.capacity = l.firstCapacity()
	}
	next.capacity = max(next.capacity, roundUp(headerBytes+size, indexBlock)) // a large entry must fit in any case
	// Create the file before the manifest lists it. A crash in between leaves only an orphan without frames.
	s, err := l.createSegment(next)
	if err != nil {
		return nil, l.fail("create segment", err)
	}
	next = s.meta
	err = l.commitManifest(func(m *manifest) {
		if old != nil {
			m.segments[len(m.segments)-1].sealed = true
		}
		m.segments = append(m.segments, next)
		m.nextFile++
	})
	if err != nil {
		s.release()
		return nil, err
	}
	if old != nil {
		l.seal(old)
	}
	l.mu.Lock()
	l.segments = append(l.segments, s)
	l.index = newDenseIndex(next.first)
	l.tail.position = headerBytes
	l.tail.crc = s.seed
	l.mu.Unlock()
	if old != nil {
		l.cfg.OnRoll()
	}
	return s, nil
}

// nextCapacity returns the capacity of a new segment, given the capacity of the previous segment (0 if there is none).
// The capacity doubles if the previous segment was filled.
func (l *Log) nextCapacity(capacity int64, filled bool) int64 {
	switch {
	case capacity == 0:
		return l.firstCapacity()
	case filled:
		return min(2*capacity, l.segmentBytes())
	}
	return min(capacity, l.segmentBytes())
}

// firstCapacity returns the capacity of a log's first segment.
func (l *Log) firstCapacity() int64 { return min(firstSegmentBytes, l.segmentBytes()) }

// LimitSegments keeps the active segment and later ones below Config.SegmentBytes, so that retention can free the log
// in smaller steps. 0 ends that. The log does not store the limit.
func (l *Log) LimitSegments(bytes int64) { l.segmentLimit.Store(roundUp(bytes, indexBlock)) }

// SegmentLimit returns what LimitSegments has set.
func (l *Log) SegmentLimit() int64 { return l.segmentLimit.Load() }

// segmentBytes returns the size of the largest segment: Config.SegmentBytes, or a lower limit from LimitSegments.
func (l *Log) segmentBytes() int64 {
	return min(cmp.Or(l.SegmentLimit(), l.cfg.SegmentBytes), l.cfg.SegmentBytes)
}

// seal makes s read-only in memory too, after the manifest has sealed it at the end of the log, and writes its index.
func (l *Log) seal(s *segment) {
	items := l.index.sparse() // only writers change the index, so reading it needs no lock yet
	counted := tally{end: l.tail.position, bookkeeping: l.index.bookkeeping}
	l.mu.Lock()
	s.meta.sealed = true
	s.meta.end = l.tail
	s.meta.maxTime = l.index.maxTime
	s.tally = counted
	l.index = newDenseIndex(l.tail.index + 1)
	l.countSealedLocked()
	l.seals++
	l.mu.Unlock()
	s.writeIndex(withTally(encodeIndex(s.id.id, s.seed, items), counted))
	s.release() // the writer's own reference
}

// createSegment durably creates the file of a new segment, from a file of the pool if it has one. The writer holds the
// segment.
func (l *Log) createSegment(meta segmentMeta) (*segment, error) {
	s := l.newSegment(meta)
	reused, err := l.cfg.Pool.take(meta.capacity, s.name())
	if err != nil {
		return nil, err
	}
	s.meta.reused = reused
	s.oldBytes.Store(reused)
	if !reused {
		f, err := l.fs.Create(s.name())
		if err != nil {
			return nil, err
		}
		s.file = f
	}
	if err := s.hold(); err != nil {
		return nil, err
	}
	if err := l.writeHeader(s); err != nil {
		s.release()
		return nil, err
	}
	s.meta.end = s.beginning()
	return s, nil
}

// writeHeader writes the header of a new segment durably, and makes the file's name durable too.
func (l *Log) writeHeader(s *segment) error {
	if err := l.grow(s, 0, headerBytes); err != nil {
		return err
	}
	var b [headerBytes]byte
	s.id.encodeHeader(b[:])
	if _, err := s.file.WriteAt(b[:], 0); err != nil {
		return err
	}
	if err := l.cfg.Syncs.sync(s.file); err != nil {
		return err
	}
	return stepwise{l.fs, l}.SyncDir(l.dir)
}

// newSegment returns the segment that meta describes, with its file not open yet.
func (l *Log) newSegment(meta segmentMeta) *segment {
	id := identity{cluster: l.cfg.Cluster, partition: l.cfg.Partition, id: meta.id, salt: meta.salt}
	s := &segment{
		fs:   l.fs,
		dir:  l.dir,
		id:   id,
		seed: id.seed(),
		meta: meta,
		recycle: func(name string) {
			recycleFile(l.fs, l.cfg.Pool, name)
			l.leaving.Add(-1)
		},
	}
	s.oldBytes.Store(meta.reused)
	return s
}

func newSalt() uint64 {
	var b [8]byte
	rand.Read(b[:]) // never fails: if there is no randomness, crypto/rand ends the program
	return binary.LittleEndian.Uint64(b[:])
}
