package storage

import (
	"errors"
	"fmt"
)

// A log that keeps only the newest records of each key cannot keep all its entries: their number grows for ever. So it
// settles them. The newest snapshot at or below some index becomes the state before the log's first entry, as after
// Trim, but the log start stays: the records of settled entries can still be read by offset. Rewrite then removes the
// records that are no longer needed.

// Settle gives up the entries up to the newest snapshot at or below index i: Entry, Header and Scan no longer find
// them. Their records stay readable by offset. If there is no such snapshot, Settle does nothing.
func (l *Log) Settle(i Index) error {
	if err := l.beginWrite(); err != nil {
		return err
	}
	defer l.writeMu.Unlock()
	head := l.manifest.head
	olderSnapshots := 0 // how many snapshots precede the new head
	for n := range l.manifest.snapshots {
		if s := &l.manifest.snapshots[n]; s.Index <= i && s.Index > head.index {
			head = mark{index: s.Index, term: s.Term, offset: s.Offset}
			olderSnapshots = n
		}
	}
	if head == l.manifest.head {
		return nil
	}
	removed := l.manifest.snapshots[:olderSnapshots]
	return l.timed(func() error {
		err := l.commitManifest(func(m *manifest) {
			m.head = head
			m.snapshots = m.snapshots[olderSnapshots:]
		})
		if err != nil {
			return err
		}
		l.mu.Lock()
		l.head = head
		l.mu.Unlock()
		l.setSnapshots()
		l.removeSnapshots(removed)
		return nil
	})
}

// SettledSegment describes a sealed segment all of whose entries are settled.
type SettledSegment struct {
	ID         uint64 // a rewritten segment has a new one
	Base, End  Offset // the offsets that it covers
	Bytes      int64
	Compacted  bool  // Rewrite has written it
	LastRecord int64 // greatest Time of a record, in Unix milliseconds; MinInt64 if there is none
}

// Settled returns the settled segments, oldest first.
func (l *Log) Settled() []SettledSegment {
	l.mu.RLock()
	defer l.mu.RUnlock()
	var out []SettledSegment
	for _, s := range l.segments {
		m := &s.meta
		if !m.sealed || m.end.index > l.head.index {
			break
		}
		out = append(out, SettledSegment{
			ID:         m.id,
			Base:       m.base,
			End:        m.end.offset,
			Bytes:      m.end.position,
			Compacted:  m.compacted,
			LastRecord: m.maxTime,
		})
	}
	return out
}

// Rewriting has the options of Log.Rewrite: how it changes records, and how fast it may go.
type Rewriting struct {
	// Entry is called for each entry with records, in order. It calls keep with what must stay of the entry: the entry
	// itself, or parts of it, each with its own Base, Records and Payload, in order. The payload of e is valid only
	// until Entry returns. Required.
	Entry func(e Entry, keep func(Entry) error) error

	// Damaged is called for each damaged range. It calls keep with what takes the place of the range, as Entry does.
	// Default: Rewrite returns the *CorruptError.
	Damaged func(damage *CorruptError, keep func(Entry) error) error

	// Pause is called after each MiB or so that was read and written, with the number of bytes. It may wait, so that
	// other users of the disk are not disturbed. If it returns an error, Rewrite stops and changes nothing. Close waits
	// for it. Default: no pause.
	Pause func(bytes int64) error
}

// Rewrite replaces consecutive settled segments by a single one that holds what how.Entry keeps. Offsets do not change.
// The old files are recycled when nobody reads them any more. After a crash, the log has either the old segments or the
// new one.
//
// Errors, all without a change: ErrNotFound if the log no longer has the segments; *CorruptError if one of them is
// damaged, because another replica may still have the records; ErrSequence if Damaged adds records that do not fit;
// ErrTooLarge; ErrClosed; those of how. *FailedError means that the log could not commit the change.
func (l *Log) Rewrite(segments []SettledSegment, how Rewriting) error {
	if len(segments) == 0 {
		return nil
	}
	l.mu.RLock()
	old, err := l.settledLocked(segments)
	l.mu.RUnlock()
	if err != nil {
		return err
	}
	first := &old[0].meta
	w, err := l.newCompactedWriter(mark{index: first.first - 1, term: first.before, offset: first.base}, how.Pause)
	if err != nil {
		return err
	}
	if err := l.rewrite(old, w, &how); err != nil {
		w.discard()
		return err
	}
	return l.replace(segments, w)
}

var errReplaced = fmt.Errorf("%w: the segments were replaced or removed", ErrNotFound)

// settledLocked looks up segments by their IDs. It returns errReplaced unless they are settled and consecutive.
func (l *Log) settledLocked(segments []SettledSegment) ([]*segment, error) {
	if l.closed {
		return nil, ErrClosed
	}
	at := l.findLocked(segments)
	if at < 0 {
		return nil, errReplaced
	}
	return l.segments[at : at+len(segments) : at+len(segments)], nil
}

// rewrite copies what stays of the old segments to w, and finishes w. Close waits for it.
func (l *Log) rewrite(old []*segment, w *segmentWriter, how *Rewriting) error {
	l.mu.RLock()
	if l.closed {
		l.mu.RUnlock()
		return ErrClosed
	}
	l.reading.Add(1)
	l.mu.RUnlock()
	defer l.reading.Done()
	for _, s := range old {
		if err := l.rewriteSegment(s, w, how); err != nil {
			return err
		}
	}
	return w.finish(old[len(old)-1].meta.end)
}

// findLocked returns the position of segments in the log, or -1 if the log does not have exactly these, one after the
// other.
func (l *Log) findLocked(segments []SettledSegment) int {
	for at, s := range l.segments {
		if s.meta.id != segments[0].ID {
			continue
		}
		for n := range segments {
			if at+n >= len(l.segments) {
				return -1
			}
			if m := &l.segments[at+n].meta; m.id != segments[n].ID || !m.sealed || m.end.index > l.head.index {
				return -1
			}
		}
		return at
	}
	return -1
}

// rewriteSegment copies what stays of s to w.
func (l *Log) rewriteSegment(s *segment, w *segmentWriter, how *Rewriting) error {
	if err := s.hold(); errors.Is(err, errGone) {
		return errReplaced
	} else if isMissing(err) {
		return l.rewriteDamaged(s, &gap{from: s.beginning(), to: s.meta.end, reason: "the file is missing"}, w, how)
	} else if err != nil {
		return err
	}
	defer s.release()
	onEntry := func(e Entry, read int64) error {
		if err := how.Entry(e, w.add); err != nil {
			return err
		}
		return w.pause(read)
	}
	onDamage := func(g *gap) error { return l.rewriteDamaged(s, g, w, how) }
	return l.scanSettled(s, onEntry, onDamage)
}

// rewriteDamaged writes to w what takes the place of the damaged range g.
func (l *Log) rewriteDamaged(s *segment, g *gap, w *segmentWriter, how *Rewriting) error {
	damage := l.corrupt(s, g)
	if how.Damaged == nil {
		return damage
	}
	return how.Damaged(damage, func(e Entry) error {
		if e.Lost() {
			return w.addLost(max(e.Base, g.from.offset), min(e.Base+Offset(e.Records), g.to.offset))
		}
		last := g.to.index
		if s.meta.compacted {
			last++ // the next good frame may be the rest of the same entry
		}
		end := e.Base + Offset(e.Records)
		indexFits := e.Index >= w.at.index && e.Index <= last
		offsetsFit := e.Base >= max(w.at.offset, g.from.offset) && end <= g.to.offset
		if !indexFits || !offsetsFit {
			return fmt.Errorf("%w: entry %d with offsets [%d, %d) is not in the corrupt range: %w",
				ErrSequence, e.Index, e.Base, end, damage)
		}
		return w.add(e)
	})
}

// replace commits the segment that w has written in place of the old ones.
func (l *Log) replace(segments []SettledSegment, w *segmentWriter) error {
	if err := l.beginWrite(); err != nil {
		w.discard()
		return err
	}
	defer l.writeMu.Unlock()
	at := l.findLocked(segments) // only writers change the segments, so reading them needs no lock
	if at < 0 {
		w.discard()
		return errReplaced
	}
	return l.exchange(at, len(segments), w)
}

// exchange commits the segment that w has written in place of n segments, from the one at position at.
func (l *Log) exchange(at, n int, w *segmentWriter) error {
	return l.timed(func() error {
		err := l.commitManifest(func(m *manifest) {
			m.segments = append(append(m.segments[:at:at], w.segment.meta), m.segments[at+n:]...)
		})
		if err != nil {
			return err
		}
		old := l.segments[at : at+n]
		l.mu.Lock()
		l.segments = append(append(l.segments[:at:at], w.segment), l.segments[at+n:]...)
		l.countSealedLocked()
		l.hot.trim(w.segment.meta.end.index + 1) // it may hold records that were removed
		l.mu.Unlock()
		w.writeIndex()
		l.drop(old)
		return nil
	})
}
