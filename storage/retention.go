package storage

import "fmt"

// Trim moves the log start to the given offset. Reads below the log start are refused. Trim looks for the newest
// snapshot at or below that offset. That becomes the log-start snapshot: Trim drops the older snapshots, and recycles
// the sealed segments that it covers completely. If there is no such snapshot, only the log start moves, because a
// replica that lacks the older entries still needs them.
//
// An offset below the current log start changes nothing. An offset above the log's end is ErrOutOfRange.
func (l *Log) Trim(to Offset) error {
	if err := l.beginWrite(); err != nil {
		return err
	}
	defer l.writeMu.Unlock()
	l.mu.RLock()
	start := l.start
	tail := l.tail
	l.mu.RUnlock()
	if to > tail.offset {
		return fmt.Errorf("%w: trim to offset %d, the log ends at %d", ErrOutOfRange, to, tail.offset)
	}
	if to < start {
		return nil
	}
	head, snapshots, segments := l.trimPlan(to)
	dropsFiles := snapshots != 0 || segments != 0
	if to == start && head == l.manifest.head && !dropsFiles {
		return nil
	}
	return l.timed(func() error { return l.trim(to, head, snapshots, segments) })
}

// trimPlan returns what Trim(to) would do: the new entry before the first one in
// the log, and how many of the oldest snapshots and segments it would remove.
func (l *Log) trimPlan(to Offset) (head mark, snapshots, segments int) {
	m := &l.manifest
	head = m.head
	for i := range m.snapshots {
		if s := &m.snapshots[i]; s.Offset <= to {
			snapshots = i // the snapshots before this one are removed
			if s.Index > head.index {
				head = mark{index: s.Index, term: s.Term, offset: s.Offset}
			}
		}
	}
	for segments < len(m.segments) && m.segments[segments].covered(head, to) {
		segments++
	}
	return head, snapshots, segments
}

// covered reports whether a log that begins after head, and whose records begin at start, does not need the segment.
func (s *segmentMeta) covered(head mark, start Offset) bool {
	return s.sealed && s.end.index <= head.index && s.end.offset <= start
}

func (l *Log) trim(to Offset, head mark, snapshots, segments int) error {
	oldSnapshots := l.manifest.snapshots[:snapshots]
	oldSegments := l.segments[:segments]
	err := l.commitManifest(func(m *manifest) {
		m.start = to
		m.head = head
		m.snapshots = m.snapshots[snapshots:]
		m.segments = m.segments[segments:]
	})
	if err != nil {
		return err
	}
	l.mu.Lock()
	l.start = to
	l.head = head
	l.segments = append([]*segment(nil), l.segments[segments:]...)
	l.countSealedLocked()
	l.hot.trim(head.index + 1)
	l.mu.Unlock()
	l.setSnapshots()
	l.drop(oldSegments)
	l.removeSnapshots(oldSnapshots)
	return nil
}

// RetentionPoint returns the highest log start that the limits ask for, or the current log start if they ask for none.
// It counts only whole sealed segments. A segment can be deleted, oldest first, if any of these is true:
//
//	maxBytes    is more than 0, and the log without the segment still has at least that many bytes (RecordBytes)
//	maxRecords  is more than 0, and the log without the segment still has at least that many records
//	minTime     is more than 0, and all records of the segment are older than it (Unix milliseconds)
//
// The active segment always stays. To apply an age limit to its records, call Roll first.
func (l *Log) RetentionPoint(maxBytes int64, maxRecords uint64, minTime int64) Offset {
	l.mu.RLock()
	defer l.mu.RUnlock()
	bytes := l.recordBytesLocked(l.segments...)
	point := l.start
	for _, s := range l.segments {
		if !s.meta.sealed {
			break
		}
		bytes -= l.recordBytesLocked(s)
		records := uint64(l.tail.offset - s.meta.end.offset)
		tooLarge := maxBytes > 0 && bytes >= maxBytes
		tooMany := maxRecords > 0 && records >= maxRecords
		tooOld := minTime > 0 && s.meta.maxTime < minTime
		if !tooLarge && !tooMany && !tooOld {
			break
		}
		point = max(point, s.meta.end.offset)
	}
	return point
}

// ActiveSince returns the time of the first entry with records in the active segment. ok is false if there is none.
// Retention deletes only sealed segments, so call Roll if that time is older than the age limit.
func (l *Log) ActiveSince() (ms int64, ok bool) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	if l.activeLocked() == nil {
		return 0, false
	}
	for i := range l.index.n {
		if it := l.index.at(i); it.records > 0 && !it.damaged {
			return it.time, true
		}
	}
	return 0, false
}

// SealedBelow returns the end of the last sealed segment whose records are all below an offset; 0 if there is none.
func (l *Log) SealedBelow(to Offset) (end Offset) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	for _, s := range l.segments {
		if !s.meta.sealed || s.meta.end.offset > to {
			break
		}
		end = s.meta.end.offset
	}
	return end
}
