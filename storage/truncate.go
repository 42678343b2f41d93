package storage

import "fmt"

// TruncateSuffix removes the entry at index from and all later ones. Raft does this if
// they conflict with the leader's. If the log holds no such entries, it does nothing.
//
// One commit seals the segment that holds from at the entry before it, and the next Append begins a new segment. The
// removed entries then lie after a recorded end and never come back.
//
// None of these errors stops the log:
//   - ErrOutOfRange: it would remove entries below the log start
//   - ErrPinned: a snapshot includes an entry to be removed
//   - *CorruptError: the entry before from is damaged and there is no snapshot
//     at that entry, so the log would not know the term of its last entry
func (l *Log) TruncateSuffix(from Index) error {
	const belowStart = false
	return l.truncateSuffix(from, belowStart)
}

// Rewind removes the entry at index from and all later ones, so that the caller can fetch them again. Unlike
// TruncateSuffix, it may remove entries below the log start, which then moves back to the new end.
func (l *Log) Rewind(from Index) error {
	const belowStart = true
	return l.truncateSuffix(from, belowStart)
}

func (l *Log) truncateSuffix(from Index, belowStart bool) error {
	if err := l.beginWrite(); err != nil {
		return err
	}
	defer l.writeMu.Unlock()
	l.mu.RLock()
	head := l.head
	tail := l.tail
	start := l.start
	l.mu.RUnlock()
	switch {
	case from > tail.index:
		return nil
	case from <= head.index:
		return fmt.Errorf("%w: cut from entry %d, the log begins after %d", ErrOutOfRange, from, head.index)
	case l.newestSnapshot().Index >= from:
		return fmt.Errorf("%w: cut from entry %d, snapshot at %d", ErrPinned, from, l.newestSnapshot().Index)
	}
	keep, end, err := l.endBefore(from)
	if err != nil {
		return err
	}
	if end.offset < start && !belowStart {
		return fmt.Errorf("%w: cut back to offset %d, the log starts at %d", ErrOutOfRange, end.offset, start)
	}
	return l.timed(func() error { return l.cut(keep, end) })
}

// endBefore returns the state before entry from, and how many segments remain, whole or in part. Only writers may call
// it.
func (l *Log) endBefore(from Index) (keep int, end mark, err error) {
	keep = len(l.segments)
	for keep > 0 && l.segments[keep-1].meta.first >= from {
		keep--
	}
	if keep == 0 {
		return 0, l.head, nil
	}
	s := l.segments[keep-1]
	end = l.endLocked(s) // only writers change this, so they may read it without mu
	if end.index == from-1 {
		return keep, end, nil
	}
	if err := s.hold(); err != nil {
		return 0, mark{}, l.openError(s, end, err)
	}
	defer s.release()
	p := l.placeLocked(s, from-1)
	scan, err := p.scan(func(it sparseItem) bool { return it.index < from })
	if err != nil {
		return 0, mark{}, err
	}
	// The index leads to a point at or before the entry. Scan on to the exact end of entry from-1.
	for scan.at.index < from-1 {
		_, _, g, err := scan.next()
		// Damage covers entry from-1, which becomes the last entry. The cut needs its term and its end offset.
		if err == nil && g != nil && g.to.index >= from-1 {
			if snap := l.newestSnapshot(); snap.Index == from-1 { // the snapshot has the term that the damage hides
				return keep, mark{
					position: g.from.position,
					index:    snap.Index,
					term:     snap.Term,
					offset:   snap.Offset,
					crc:      g.from.crc,
				}, nil
			}
			err = l.corrupt(s, g)
		}
		if err != nil {
			return 0, mark{}, err
		}
	}
	return keep, scan.at, nil
}

// cut ends the log at the mark end. keep is the number of segments that stay. cut seals the last of them at end, and
// drops the later ones.
func (l *Log) cut(keep int, end mark) error {
	active := l.activeLocked()
	wasActive := active != nil && keep == len(l.segments)
	// Removed entries stay in the file, as old bytes.
	leavesOldBytes := keep > 0 && end.position < l.endLocked(l.segments[keep-1]).position
	index := l.index
	if wasActive {
		index = l.index.clone()
		index.cut(int(end.index + 1 - index.first))
	}
	// Commit the manifest first. The state in memory follows only once the cut is durable.
	err := l.commitManifest(func(m *manifest) {
		m.segments = m.segments[:keep]
		m.commit = min(m.commit, end.index)
		m.start = min(m.start, end.offset)
		if keep > 0 {
			last := &m.segments[keep-1]
			last.sealed = true
			last.end = end
			last.reused = last.reused || leavesOldBytes
			if wasActive {
				last.maxTime = index.maxTime
			}
		}
	})
	if err != nil {
		return err
	}
	dropped := l.segments[keep:]
	l.mu.Lock()
	l.segments = l.segments[:keep:keep]
	if keep > 0 {
		s := l.segments[keep-1]
		s.meta.sealed = true
		s.meta.end = end
		s.meta.maxTime = l.manifest.segments[keep-1].maxTime
		if leavesOldBytes {
			s.meta.reused = true
			s.oldBytes.Store(true)
		}
	}
	l.countSealedLocked()
	l.seals++
	l.tail = end
	l.index = newDenseIndex(end.index + 1)
	l.commit = min(l.commit, end.index)
	l.start = min(l.start, end.offset)
	l.hot.truncate(end.index + 1)
	l.generation++
	l.mu.Unlock()
	if wasActive {
		active.writeIndex(encodeIndex(active.id.id, active.seed, index.sparse()))
	}
	if active != nil {
		active.release() // the writer's own reference
	}
	l.drop(dropped)
	return nil
}

// drop recycles segments that the current manifest does not list.
func (l *Log) drop(segments []*segment) {
	l.leaving.Add(int32(len(segments)))
	for _, s := range segments {
		s.drop() // before the next line, because releaseLater, running at the same time, checks whether s is dropped
		if l.idle.CompareAndSwap(s, nil) {
			s.release()
		}
	}
}

// Reset replaces the whole log by the snapshot s, in one commit. The log is then empty and begins at s.Index+1. The
// caller uses it to install a snapshot from a peer. It repairs a log that is damaged, or so far behind that its peers
// no longer have the entries it needs.
func (l *Log) Reset(s Snapshot) error {
	if len(s.Data) > MaxSnapshotBytes {
		return fmt.Errorf("%w: snapshot of %d bytes", ErrTooLarge, len(s.Data))
	}
	if err := l.beginWrite(); err != nil {
		return err
	}
	defer l.writeMu.Unlock()
	return l.timed(func() error { return l.reset(&s) })
}

func (l *Log) reset(s *Snapshot) error {
	info, err := l.writeSnapshot(s)
	if err != nil {
		return err
	}
	old := l.manifest.snapshots
	head := mark{index: s.Index, term: s.Term, offset: s.Offset}
	err = l.commitManifest(func(m *manifest) {
		m.segments = nil
		m.snapshots = []SnapshotInfo{info}
		m.head = head
		m.start = s.Offset
		m.commit = s.Index
		m.nextFile++
	})
	if err != nil {
		return err
	}
	active := l.activeLocked()
	dropped := l.segments
	l.mu.Lock()
	l.segments = nil
	l.sealed = 0
	l.head = head
	l.tail = head
	l.start = s.Offset
	l.commit = s.Index
	l.index = newDenseIndex(s.Index + 1)
	l.hot.clear()
	l.generation++
	l.mu.Unlock()
	l.setSnapshots()
	if active != nil {
		active.release()
	}
	l.drop(dropped)
	l.removeSnapshots(old)
	return nil
}

// removeSnapshots deletes the files of snapshots that the manifest does not list. If that fails, the next Open removes
// them.
func (l *Log) removeSnapshots(snapshots []SnapshotInfo) {
	for _, s := range snapshots {
		_ = l.fs.Remove(snapshotName(l.dir, s.file))
	}
}
