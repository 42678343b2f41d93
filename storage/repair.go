package storage

import (
	"errors"
	"fmt"
	"io"
	"slices"
)

// Repairing has the options of Log.Repair: how it gets good copies of damaged entries, and how fast it may go.
type Repairing struct {
	// Fill is called for each damaged range, in order. It calls add with entries of that range, in order, as another
	// replica has them. What it leaves out stays damaged. add does not keep the payload. Required.
	Fill func(damage *CorruptError, add func(Entry) error) error

	// Pause is called after each MiB or so that was read and written, with the number of bytes. It may wait. If it
	// returns an error, Repair stops and changes nothing. Close waits for it. Default: no pause.
	Pause func(bytes int64) error
}

// Repaired says what Repair found and did in a segment.
type Repaired struct {
	First, EndIndex Index  // the entries of the segment
	Base, End       Offset // the offsets of the segment
	Filled          []Range
	Left            []*CorruptError // ranges that are still damaged
}

// Range is the entries [FirstIndex, EndIndex), which hold the offsets [Start, End).
type Range struct {
	FirstIndex, EndIndex Index
	Start, End           Offset
}

// Repair writes the segment that holds entry i again, with the entries that how.Fill adds in place of damaged ones. If
// the segment is the active one, Repair seals it first. The entries are the same as before the damage: index, term,
// offsets, type, time and payload. After a crash, the log has either the old segment or the new one. If Fill adds
// nothing, the old one stays.
//
// Ranges that stay damaged keep their bytes, because somebody may still recover records from them by hand.
//
// Errors, all without a change: ErrNotFound if the log does not have the entry or the segment is compacted; ErrSequence
// if an entry does not fit in its place; ErrTooLarge; ErrClosed; those of how. *FailedError means that the log could
// not commit the change.
func (l *Log) Repair(i Index, how Repairing) (Repaired, error) {
	s, meta, err := l.sealedWith(i)
	if err != nil {
		return Repaired{}, err
	}
	w, err := l.newSegmentWriter(segmentMeta{first: meta.first, base: meta.base, before: meta.before}, how.Pause)
	if err != nil {
		return Repaired{}, err
	}
	r := &repair{
		log:  l,
		old:  s,
		meta: meta,
		how:  how,
		w:    w,
		done: Repaired{First: meta.first, EndIndex: meta.end.index + 1, Base: meta.base, End: meta.end.offset},
	}
	if err := r.run(); err != nil || len(r.done.Filled) == 0 {
		w.discard()
		return r.done, err
	}
	return r.done, r.commit()
}

// sealedWith returns the segment that holds entry i, and seals it if it is active. It also returns the segment's
// metadata, so that the repair can check at its commit that the segment has not changed.
func (l *Log) sealedWith(i Index) (*segment, segmentMeta, error) {
	for {
		l.mu.RLock()
		if l.closed {
			l.mu.RUnlock()
			return nil, segmentMeta{}, ErrClosed
		}
		at := slices.IndexFunc(l.segments, func(s *segment) bool {
			return i >= s.meta.first && i <= l.endLocked(s).index && !s.meta.compacted
		})
		if at < 0 {
			l.mu.RUnlock()
			return nil, segmentMeta{}, fmt.Errorf("%w: entry %d is in no segment that holds whole entries", ErrNotFound, i)
		}
		s := l.segments[at]
		meta := s.meta
		l.mu.RUnlock()
		if meta.sealed {
			return s, meta, nil
		}
		if err := l.Roll(); err != nil {
			return nil, segmentMeta{}, err
		}
	}
}

// repair is the state of one call of Log.Repair.
type repair struct {
	log  *Log
	old  *segment
	meta segmentMeta // of old
	how  Repairing
	w    *segmentWriter
	done Repaired

	// These fields are about the damaged range that is being filled.
	gap    *gap
	began  int64 // where it begins in the new file
	copied bool  // its damaged bytes are in the new file
}

// run writes the new segment: it copies the good entries, and asks how.Fill for the others. Close waits for it.
func (r *repair) run() error {
	l := r.log
	l.mu.RLock()
	if l.closed {
		l.mu.RUnlock()
		return ErrClosed
	}
	l.reading.Add(1)
	l.mu.RUnlock()
	defer l.reading.Done()

	err := r.old.hold()
	switch {
	case errors.Is(err, errGone):
		return errReplaced
	case isMissing(err):
		err = r.fill(&gap{from: r.old.beginning(), to: r.meta.end, reason: "the file is missing"})
	case err == nil:
		defer r.old.release()
		err = r.copy()
	}
	if err != nil {
		return err
	}
	if at, end := r.w.at, r.meta.end; at.index != end.index || at.offset != end.offset {
		return fmt.Errorf("%w: the repaired segment ends at entry %d and offset %d, not at %d and %d",
			ErrSequence, at.index, at.offset, end.index, end.offset)
	}
	return r.w.end()
}

// copy copies the good frames of the old segment, and calls fill for each gap.
func (r *repair) copy() error {
	scan := r.old.scanner(r.meta.end)
	for {
		from := scan.at.position
		f, payload, g, err := scan.next()
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return err
		case g != nil:
			err = r.fill(g)
		default:
			err = r.w.add(f.entry(payload))
		}
		if err == nil {
			err = r.w.pause(scan.at.position - from)
		}
		if err != nil {
			return err
		}
	}
}

// fill asks how.Fill for the entries of the damaged range g, and records which ones it got.
func (r *repair) fill(g *gap) error {
	r.gap = g
	r.began = r.w.at.position
	r.copied = false
	filled := len(r.done.Filled)
	err := r.how.Fill(r.log.corrupt(r.old, g), func(e Entry) error {
		if err := r.add(e); err != nil {
			return err
		}
		// Begin a new range, unless e directly follows an entry that this call has filled.
		if n := len(r.done.Filled); n == filled || r.done.Filled[n-1].EndIndex != e.Index {
			r.done.Filled = append(r.done.Filled, Range{FirstIndex: e.Index, Start: e.Base})
		}
		last := &r.done.Filled[len(r.done.Filled)-1]
		last.EndIndex = e.Index + 1
		last.End = r.w.at.offset
		return nil
	})
	if err != nil {
		return err
	}
	return r.leaveDamaged(g.to)
}

// add adds an entry of the damaged range. Everything before it that was not added stays damaged.
func (r *repair) add(e Entry) error {
	at := r.w.at
	to := r.gap.to
	end := e.Base + Offset(e.Records)
	indexFits := e.Index > at.index && e.Index <= to.index
	termFits := e.Term >= at.term && e.Term <= to.term
	offsetsFit := e.Base >= at.offset && end <= to.offset
	gapBefore := e.Index == at.index+1 && e.Base != at.offset // the range's next entry must leave no offsets out
	gapAfter := e.Index == to.index && end != to.offset       // and so must its last one
	if !indexFits || !termFits || !offsetsFit || gapBefore || gapAfter {
		return fmt.Errorf("%w: entry %d of term %d with offsets [%d, %d) does not fit between "+
			"entry %d of term %d, offset %d, and entry %d of term %d, offset %d",
			ErrSequence, e.Index, e.Term, e.Base, end, at.index, at.term, at.offset, to.index+1, to.term, to.offset)
	}
	if err := r.leaveDamaged(mark{index: e.Index - 1, term: at.term, offset: e.Base}); err != nil {
		return err
	}
	return r.w.add(e)
}

// leaveDamaged skips the entries up to to.index, which stay damaged. The new file gets their damaged bytes, padded to
// at least one frame header for each entry, as scanner.plausible expects.
func (r *repair) leaveDamaged(to mark) error {
	at := r.w.at
	if at.index == to.index && at.offset == to.offset {
		return nil
	}
	// Copy the damaged bytes only once for each gap, even if several parts of the gap stay damaged.
	if !r.copied {
		r.copied = true
		if err := r.copyDamaged(r.gap.from.position + at.position - r.began); err != nil {
			return err
		}
	}
	room := frameBytes * max(int64(to.index-at.index), 1)
	if err := r.w.fillUp(at.position + room); err != nil {
		return err
	}
	r.w.at = mark{position: r.w.at.position, index: to.index, term: to.term, offset: to.offset}
	r.done.Left = append(r.done.Left, r.log.corrupt(r.w.segment, &gap{from: at, to: r.w.at, reason: r.gap.reason}))
	return nil
}

// copyDamaged copies what is left of the damaged range, from a position in the old file on.
func (r *repair) copyDamaged(from int64) error {
	scan := r.old.scanner(r.meta.end)
	if scan.file == nil {
		return nil // the old file is missing
	}
	for to := r.gap.to.position; from < to; {
		b, err := scan.bytes(from, min(scanChunk, to-from))
		if err != nil {
			return err
		}
		if len(b) == 0 { // the file is too short
			break
		}
		if err := r.w.addBytes(b); err != nil {
			return err
		}
		from += int64(len(b))
	}
	return r.w.fillUp(roundUp(r.w.at.position, frameAlign))
}

// commit puts the new segment in the place of the old one, unless that has changed.
func (r *repair) commit() error {
	l := r.log
	if err := l.beginWrite(); err != nil {
		r.w.discard()
		return err
	}
	defer l.writeMu.Unlock()
	// Only writers change the segments, so reading them needs no lock.
	at := slices.IndexFunc(l.segments, func(s *segment) bool { return s.meta == r.meta })
	if at < 0 {
		r.w.discard()
		return errReplaced
	}
	meta := &r.w.segment.meta
	meta.capacity = max(meta.capacity, r.meta.capacity)
	meta.maxTime = max(meta.maxTime, r.meta.maxTime)
	return l.exchange(at, 1, r.w)
}
