package storage

import (
	"errors"
	"slices"
)

// SealedSegment describes a sealed segment.
type SealedSegment struct {
	ID     uint64 // changes when the segment is rewritten
	Bytes  int64
	Newest int64 // greatest time of an entry with records, Unix milliseconds; MinInt64 if there is none
}

// Sealed returns the sealed segments, oldest first.
func (l *Log) Sealed() []SealedSegment {
	l.mu.RLock()
	defer l.mu.RUnlock()
	var out []SealedSegment
	for _, s := range l.segments {
		if s.meta.sealed {
			out = append(out, SealedSegment{ID: s.meta.id, Bytes: s.meta.end.position, Newest: s.meta.maxTime})
		}
	}
	return out
}

// SegmentIDs returns the ids of all segments, with the active one, oldest first.
func (l *Log) SegmentIDs() (ids []uint64) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	for _, s := range l.segments {
		ids = append(ids, s.meta.id)
	}
	return ids
}

// pauseBytes is how much Check reads between two calls of pause.
const pauseBytes = 1 << 20

// Check scrubs a segment: it reads all of it and returns the damaged ranges. Old segments may go unread for years, so
// the caller checks each from time to time, to find damage while other replicas still have a good copy.
//
// Check calls pause after about each MiB, with the number of bytes read. pause may wait. If it returns an error, Check
// returns that error.
//
// Errors: ErrNotFound if the log no longer has the segment; ErrClosed; those of pause.
func (l *Log) Check(id uint64, pause func(bytes int64) error) (damage []*CorruptError, err error) {
	l.mu.RLock()
	if l.closed {
		l.mu.RUnlock()
		return nil, ErrClosed
	}
	at := slices.IndexFunc(l.segments, func(s *segment) bool { return s.meta.id == id })
	if at < 0 {
		l.mu.RUnlock()
		return nil, errReplaced
	}
	s := l.segments[at]
	end := l.endLocked(s)
	l.reading.Add(1)
	l.mu.RUnlock()
	defer l.reading.Done()
	err = l.scanForDamage(s, end, pause, func(c *CorruptError) { damage = append(damage, c) })
	if errors.Is(err, errGone) {
		err = errReplaced
	}
	return damage, err
}
