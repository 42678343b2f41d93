package storage

// Look calls each for every entry with records in the settled segment id (see settle.go), in order. Unlike a Reader, it
// also finds records below the log start whose bytes are still in the file. The payload is valid only until each
// returns. If each returns an error, Look stops and returns that error. Close waits until Look returns.
//
// Errors: ErrNotFound if the log no longer has the segment; *CorruptError if it is damaged; ErrClosed.
func (l *Log) Look(id uint64, each func(Entry) error) error {
	s, err := l.holdSettled(id)
	if err != nil {
		return err
	}
	defer l.reading.Done()
	defer s.release()
	onEntry := func(e Entry, _ int64) error { return each(e) }
	onDamage := func(g *gap) error { return l.corrupt(s, g) }
	return l.scanSettled(s, onEntry, onDamage)
}

// scanSettled scans the segment s, which the caller holds. It calls each for every entry with records, and passes the
// number of bytes read since the previous call. It calls damaged for every damaged range that has records.
func (l *Log) scanSettled(s *segment, each func(Entry, int64) error, damaged func(*gap) error) error {
	scan := s.scanner(s.meta.end)
	read := scan.at.position
	for scan.at.position < s.meta.end.position {
		f, payload, g, err := scan.next()
		switch {
		case err != nil:
			return err
		case g != nil && g.to.offset > g.from.offset:
			err = damaged(g)
		case f.records == 0: // also corrupt entries without records, which nobody needs any more
			continue
		default:
			err = each(f.entry(payload), scan.at.position-read)
		}
		if err != nil {
			return err
		}
		read = scan.at.position
	}
	if g := scan.checkKnown(); g != nil && g.to.offset > g.from.offset {
		return damaged(g)
	}
	return nil
}

// SealBelow seals the active segment if it may hold records below an offset. It returns the last entry of the segments
// that may hold such records. When a snapshot at or above that entry exists, Settle can settle them.
func (l *Log) SealBelow(to Offset) (Index, error) {
	l.mu.RLock()
	active := l.activeLocked()
	seal := active != nil && active.meta.base < to
	l.mu.RUnlock()
	if seal {
		if err := l.Roll(); err != nil {
			return 0, err
		}
	}
	l.mu.RLock()
	defer l.mu.RUnlock()
	last := l.head.index
	for _, s := range l.segments {
		if s.meta.sealed && s.meta.base < to {
			last = max(last, s.meta.end.index)
		}
	}
	return last, nil
}

// Leaving returns how many files of removed or replaced segments are not recycled yet, because a reader still holds
// them. Once it is 0, Pool.Erase can destroy all data that was removed earlier.
func (l *Log) Leaving() int { return int(l.leaving.Load()) }
