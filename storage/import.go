package storage

import (
	"errors"
	"fmt"
)

// Import lets a log catch up with a peer that can no longer send the missing entries, because it has replaced them by a
// snapshot and kept only their records (see Log.Settle). The records keep their offsets. Add collects them in files
// that the manifest does not list yet, while the log accepts entries as usual. Commit then adds the files to the log,
// together with the peer's snapshot.
type Import struct {
	log        *Log
	after      Index          // the last entry of the log that stays
	replaceAll bool           // the import replaces the whole log
	from       Offset         // the first offset to get
	start      Offset         // log start of the peer
	w          *segmentWriter // the segment that is being written; nil if there is none
	finished   []*segmentWriter
	at         mark // the state after the last added entry
}

// Import begins an import. The log keeps its entries up to the index after: they are committed, so the peer has the
// same. start is the peer's log start. The import replaces the whole log instead if after is 0, if that entry is
// damaged, or if its records end below start.
func (l *Log) Import(after Index, start Offset) (*Import, error) {
	l.writeMu.Lock()
	defer l.writeMu.Unlock()
	if err := l.writable(); err != nil {
		return nil, err
	}
	im := &Import{log: l, after: after, start: start}
	if after == 0 {
		im.replaceAll = true
		im.from = start
		return im, nil
	}
	if after < l.head.index || after > l.tail.index {
		return nil, fmt.Errorf("%w: import after entry %d, the log holds (%d, %d]",
			ErrOutOfRange, after, l.head.index, l.tail.index)
	}
	_, end, err := l.endBefore(after + 1)
	switch {
	case errors.Is(err, ErrCorrupt), err == nil && end.offset < start:
		// The log's own entries cannot be kept: their end is unreadable, or a gap would follow it up to the peer's
		// start.
		im.replaceAll = true
		im.from = start
	case err != nil:
		return nil, err
	default:
		im.from = end.offset
		im.at = end
	}
	return im, nil
}

// From returns the first offset that Add needs.
func (im *Import) From() Offset { return im.from }

// Add adds an entry that a Reader of the peer returned. Entries must come in order. It does not keep the payload.
func (im *Import) Add(e Entry) error {
	first := im.w == nil && len(im.finished) == 0
	if im.replaceAll && first && e.Index > 0 {
		im.at = mark{index: e.Index - 1, offset: min(im.from, e.Base)} // the peer's log start may lie within an entry
	}
	indexFalls := !e.Lost() && e.Index < im.at.index
	if indexFalls || e.Base < im.at.offset {
		return fmt.Errorf("%w: entry %d at offset %d after entry %d and offset %d",
			ErrSequence, e.Index, e.Base, im.at.index, im.at.offset)
	}
	if im.w != nil && im.w.at.position+frameSize(len(e.Payload)) > im.log.cfg.SegmentBytes {
		if err := im.finish(im.at); err != nil {
			return err
		}
	}
	if err := im.begin(); err != nil {
		return err
	}
	defer func() { im.at = im.w.at }()
	if e.Lost() {
		return im.w.addLost(e.Base, e.Base+Offset(e.Records))
	}
	return im.w.add(e)
}

// begin starts a new segment, unless one is being written.
func (im *Import) begin() (err error) {
	if im.w == nil {
		im.w, err = im.log.newCompactedWriter(im.at, nil)
	}
	return err
}

// finish completes the segment that is being written.
func (im *Import) finish(end mark) error {
	if err := im.w.finish(end); err != nil {
		return err
	}
	im.finished = append(im.finished, im.w)
	im.w = nil
	return nil
}

// Discard removes the files of an import that is not committed.
func (im *Import) Discard() {
	for _, w := range im.finished {
		w.discard()
	}
	if im.w != nil {
		im.w.discard()
	}
	im.finished = nil
	im.w = nil
}

// Commit adds the records to the log, which then begins after the snapshot s, and ends there. s is the peer's snapshot
// at the end of the records. The entries of the log after the last one that stays are removed first. If the node
// crashes in between, only they are missing.
func (im *Import) Commit(s Snapshot) error {
	l := im.log
	im.at.offset = max(im.at.offset, im.from) // no record was added if the peer has removed all of them
	coversRecords := s.Index > im.after && s.Index >= im.at.index && s.Offset >= im.at.offset
	if !coversRecords || len(s.Data) > MaxSnapshotBytes {
		return fmt.Errorf("%w: import up to entry %d and offset %d, but the records reach %d and %d",
			ErrSequence, s.Index, s.Offset, im.at.index, im.at.offset)
	}
	if err := im.begin(); err != nil {
		return err
	}
	if err := im.finish(mark{index: s.Index, term: s.Term, offset: s.Offset}); err != nil {
		return err
	}
	if !im.replaceAll {
		if err := errors.Join(l.TruncateSuffix(im.after+1), l.Roll()); err != nil {
			return err
		}
	}
	if err := l.beginWrite(); err != nil {
		return err
	}
	defer l.writeMu.Unlock()
	// The log accepts appends until the lock is taken, so it may have grown again since the truncation.
	if !im.replaceAll && l.tail.index != im.after {
		return fmt.Errorf("%w: the log ends at entry %d, not at %d", ErrSequence, l.tail.index, im.after)
	}
	return l.timed(func() error { return im.commit(&s) })
}

func (im *Import) commit(s *Snapshot) error {
	l := im.log
	info, err := l.writeSnapshot(s)
	if err != nil {
		return err
	}
	active := l.activeLocked()
	keep := len(l.segments)
	// Drop the active segment. Commit has rolled the log, so that segment is empty, unless the whole log is replaced.
	if active != nil {
		keep--
	}
	if im.replaceAll {
		keep = 0
	}
	old := l.manifest.snapshots
	head := mark{index: s.Index, term: s.Term, offset: s.Offset}
	start := max(l.start, min(im.start, s.Offset))
	if im.replaceAll {
		start = min(im.start, s.Offset)
	}
	segments := append([]*segment(nil), l.segments[:keep]...)
	added := im.finished
	im.finished = nil // even if the commit fails, the manifest on disk may list the files
	err = l.commitManifest(func(m *manifest) {
		m.segments = m.segments[:keep]
		for _, w := range added {
			m.segments = append(m.segments, w.segment.meta)
			segments = append(segments, w.segment)
		}
		m.head = head
		m.start = start
		m.commit = s.Index
		m.snapshots = []SnapshotInfo{info}
		m.nextFile++
	})
	if err != nil {
		return err
	}
	dropped := l.segments[keep:]
	l.mu.Lock()
	l.segments = segments
	l.head = head
	l.tail = segments[len(segments)-1].meta.end
	l.start = start
	l.commit = s.Index
	l.index = newDenseIndex(s.Index + 1)
	l.countSealedLocked()
	l.hot.clear()
	l.generation++
	l.mu.Unlock()
	l.setSnapshots()
	for _, w := range added {
		w.writeIndex()
	}
	if active != nil {
		active.release()
	}
	l.drop(dropped)
	l.removeSnapshots(old)
	return nil
}
