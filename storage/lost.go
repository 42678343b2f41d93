package storage

import "fmt"

// AppendLost appends placeholders for entries of which no replica has a good copy. They keep their indexes and offsets,
// and reads report them as corrupt. last is the last lost entry. commit is the highest index known to be committed.
//
// Errors: ErrSequence, with nothing written; ErrClosed; *FailedError; those of the file system.
func (l *Log) AppendLost(last Entry, commit Index) error {
	b := l.Bounds()
	end := mark{index: last.Index, term: last.Term, offset: last.Base + Offset(last.Records)}
	follows := end.index > b.Last && end.term >= b.LastTerm && end.offset >= b.End
	if !follows || end.index-b.Last > maxItems {
		return fmt.Errorf("%w: lost entries up to %d of term %d, after %d of term %d",
			ErrSequence, end.index, end.term, b.Last, b.LastTerm)
	}
	if err := l.beginWrite(); err != nil {
		return err
	}
	defer l.writeMu.Unlock()
	return l.timed(func() error {
		size := frameBytes * int64(end.index-b.Last) // scanner.plausible expects room for a header for each missing entry
		s, err := l.roll(size)
		if err != nil {
			return err
		}
		end.position = headerBytes + size
		if err := l.extendWithZeros(s, roundUp(end.position, indexBlock)); err != nil {
			return l.fail("extend segment", err)
		}
		if err := l.cfg.Syncs.sync(s.file); err != nil {
			return l.fail("sync", err)
		}
		commit = min(max(l.commit, commit), end.index)
		err = l.commitManifest(func(m *manifest) {
			last := &m.segments[len(m.segments)-1]
			m.commit = commit
			last.sealed = true
			last.end = end
		})
		if err != nil {
			return err
		}
		l.mu.Lock()
		s.meta.sealed = true
		s.meta.end = end
		l.tail = end
		l.commit = commit
		l.index = newDenseIndex(end.index + 1)
		l.hot.clear()
		l.countSealedLocked()
		l.seals++
		l.mu.Unlock()
		s.release() // the writer's own reference
		return nil
	})
}

// Lost reports whether e stands for records of which no replica has a good copy. Rewriting.Damaged and Import.Add take
// such entries, and the log then reports their offsets as corrupt.
func (e Entry) Lost() bool { return e.Records > 0 && len(e.Payload) == 0 }

// addLost marks the offsets [from, to) as lost. It writes zeros between two frames without records, which begin at
// these offsets. A scan takes the zeros for damage, and so reports exactly this range as corrupt.
func (w *segmentWriter) addLost(from, to Offset) error {
	edge := Entry{Index: max(w.at.index, 1), Term: w.at.term, Base: max(from, w.at.offset)}
	if edge.Base >= to {
		return nil
	}
	if err := w.add(edge); err != nil {
		return err
	}
	if err := w.fillUp(w.at.position + frameBytes); err != nil {
		return err
	}
	edge.Base = to
	return w.add(edge)
}
