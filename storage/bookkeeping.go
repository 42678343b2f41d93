package storage

import (
	"errors"
	"slices"
)

// "Bookkeeping" means the frames without records: Raft's own entries, and the state that the caller replicates beside
// its records. These bytes do not count toward a size limit. The log counts them as it writes, and stores the count of
// a sealed segment in its index file. A compacted segment has no bookkeeping.

// tally is the count of bookkeeping bytes in a segment, together with the position at which the segment ended when they
// were counted. The count is invalid once the segment has another end.
type tally struct{ end, bookkeeping int64 }

// Usage describes what a segment holds.
type Usage struct {
	ID          uint64
	Last        Index // its last entry
	Bytes       int64
	Bookkeeping int64 // the part of Bytes in frames without records; 0 until it is counted (CountBookkeeping)
}

// Usage describes the segments, oldest first.
func (l *Log) Usage() []Usage {
	l.mu.RLock()
	defer l.mu.RUnlock()
	out := make([]Usage, len(l.segments))
	for i, s := range l.segments {
		end := l.endLocked(s)
		out[i] = Usage{ID: s.meta.id, Last: end.index, Bytes: end.position, Bookkeeping: l.bookkeepingLocked(s)}
	}
	return out
}

// RecordBytes returns the size of the segments without their bookkeeping.
func (l *Log) RecordBytes() int64 {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.recordBytesLocked(l.segments...)
}

func (l *Log) recordBytesLocked(segments ...*segment) (bytes int64) {
	for _, s := range segments {
		if end := l.endLocked(s); end.offset > s.meta.base {
			// Only a segment that has records counts. Any other is bookkeeping as a whole, including its header.
			bytes += end.position - l.bookkeepingLocked(s)
		}
	}
	return bytes
}

func (l *Log) bookkeepingLocked(s *segment) int64 {
	if !s.meta.sealed {
		return l.index.bookkeeping
	}
	bytes, _ := s.sealedBookkeeping()
	return bytes
}

// sealedBookkeeping returns the bookkeeping of a sealed segment, and whether that is known. The caller holds Log.mu.
func (s *segment) sealedBookkeeping() (bytes int64, known bool) {
	switch m := &s.meta; {
	case m.compacted:
		return 0, true
	case m.end.offset == m.base:
		// The segment has no records, so all of its frames are bookkeeping.
		return m.end.position - headerBytes, true
	case m.end.position == s.tally.end:
		// The tally is valid only for the end at which it was counted. A truncation moves the end.
		return s.tally.bookkeeping, true
	}
	return 0, false
}

// CountBookkeeping counts the bookkeeping bytes of the segments that were sealed before the log was opened, newest
// first. If an index file lacks the count, CountBookkeeping scans the segment and rewrites the index file. It begins no
// further scan once it has read maxBytes, and returns how many bytes it has read. A later call continues the work.
//
// Errors: ErrClosed; errors from reading the disk.
func (l *Log) CountBookkeeping(maxBytes int64) (read int64, err error) {
	l.mu.RLock()
	if l.closed {
		l.mu.RUnlock()
		return 0, ErrClosed
	}
	var unknown []place
	for _, s := range slices.Backward(l.segments) {
		if _, known := s.sealedBookkeeping(); s.meta.sealed && !known {
			unknown = append(unknown, place{segment: s, end: s.meta.end})
		}
	}
	l.reading.Add(1)
	l.mu.RUnlock()
	defer l.reading.Done()

	for _, p := range unknown {
		t := p.segment.storedTally()
		// Scan the segment only if its index file has no tally for the current end.
		if t.end != p.end.position {
			if read >= maxBytes {
				break
			}
			read += p.end.position
			t, err = p.segment.scanTally(p.end)
		}
		l.mu.Lock()
		// Store the tally even after an error. All bytes that were not counted then count toward the size limit.
		p.segment.tally = t
		l.mu.Unlock()
		if err != nil {
			break
		}
	}
	return read, err
}

// storedTally returns the tally in the index file; zero if there is none.
func (s *segment) storedTally() tally {
	index := s.mapIndex()
	if index == nil {
		return tally{}
	}
	defer index.close()
	return index.tally
}

// scanTally counts the bookkeeping of a segment that is sealed at end, and stores the result in a new index file.
func (s *segment) scanTally(end mark) (tally, error) {
	t := tally{end: end.position}
	if err := s.hold(); errors.Is(err, errGone) || isMissing(err) {
		return t, nil
	} else if err != nil {
		return t, err
	}
	defer s.release()
	s.building.Lock()
	defer s.building.Unlock()
	_, t, err := s.rebuildIndex(end)
	return t, err
}
