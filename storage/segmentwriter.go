package storage

import (
	"fmt"
	"math"
)

// segmentWriter writes a sealed segment in one go, for compaction, repair or an import. The file is not part of the log
// until the manifest lists it. If the node crashes before that, the next Open removes the file.
type segmentWriter struct {
	log           *Log
	segment       *segment
	wait          func(bytes int64) error // Rewriting.Pause; may be nil
	file          File
	at            mark
	buffer        []byte // frames that are not written yet; they end at at.position
	index         sparseBuilder
	unpausedBytes int64 // bytes read and written since the last call of wait
}

// rewriteChunk is how many bytes are written and synced at a time. A large sync at the end would hold up the syncs of
// publishers.
const rewriteChunk = 1 << 20

// newCompactedWriter creates the file of a compacted segment that begins after the entry at before.
func (l *Log) newCompactedWriter(before mark, wait func(int64) error) (*segmentWriter, error) {
	w, err := l.newSegmentWriter(segmentMeta{
		first:     before.index + 1,
		base:      before.offset,
		before:    before.term,
		compacted: true,
	}, wait)
	if err == nil {
		sealVersion(w.buffer, magicSegment, settledVersion)
	}
	return w, err
}

// newSegmentWriter creates the file of a segment with the beginning that meta describes. Unless meta.compacted is set,
// the segment holds complete entries without gaps.
func (l *Log) newSegmentWriter(meta segmentMeta, wait func(int64) error) (*segmentWriter, error) {
	w := &segmentWriter{log: l, wait: wait}
	if err := w.create(meta); err != nil {
		return nil, err
	}
	w.at = w.segment.beginning()
	w.buffer = make([]byte, headerBytes, rewriteChunk+rewriteChunk/4)
	w.segment.id.encodeHeader(w.buffer)
	return w, nil
}

// create creates the file. It first commits in the manifest that the file's number is taken. Without that commit, Open
// could find a segment with frames under an unassigned number after a crash, and would conclude that the manifest is
// outdated (checkOrphans).
func (w *segmentWriter) create(meta segmentMeta) error {
	l := w.log
	if err := l.beginWrite(); err != nil {
		return err
	}
	defer l.writeMu.Unlock()
	w.segment = l.newSegment(segmentMeta{
		id:        l.manifest.nextFile,
		salt:      newSalt(),
		first:     meta.first,
		base:      meta.base,
		before:    meta.before,
		maxTime:   math.MinInt64,
		sealed:    true,
		compacted: meta.compacted,
	})
	return l.timed(func() error {
		err := l.commitManifest(func(m *manifest) { m.nextFile++ })
		if err != nil {
			return err
		}
		w.file, err = l.fs.Create(w.segment.name())
		if err != nil {
			return fmt.Errorf("storage: create %s: %w", w.segment.name(), err)
		}
		return nil
	})
}

// add appends e, or a part of an entry. It must not begin before the end of the last one.
func (w *segmentWriter) add(e Entry) error {
	if e.Index < w.at.index || e.Base < w.at.offset {
		panic(fmt.Sprintf("storage: entry %d at offset %d is added to a segment that ends at entry %d and offset %d",
			e.Index, e.Base, w.at.index, w.at.offset))
	}
	f := frame{
		length:   uint32(len(e.Payload)),
		previous: w.at.crc,
		records:  e.Records,
		index:    e.Index,
		term:     e.Term,
		base:     e.Base,
		time:     e.Time,
		synced:   headerBytes,
		kind:     e.Type,
	}
	if len(e.Payload) > MaxPayloadBytes || w.at.position+f.size()+frameBytes > maxSegmentBytes {
		return fmt.Errorf("%w: the rewritten segment would exceed %d bytes", ErrTooLarge, int64(maxSegmentBytes))
	}
	var head [frameBytes]byte
	f.encode(head[:], w.segment.seed, e.Payload)
	w.buffer = append(w.buffer, head[:]...)
	w.buffer = append(w.buffer, e.Payload...)
	w.buffer = append(w.buffer, zeroPad[:padding(len(e.Payload))]...)
	w.index.add(e.Index, e.Base, e.Time, e.Records, w.at.position)
	if e.Records > 0 {
		w.segment.meta.maxTime = max(w.segment.meta.maxTime, e.Time)
	}
	w.at = mark{position: w.at.position + f.size(), index: e.Index, term: e.Term, offset: f.end(), crc: f.crc}
	if len(w.buffer) >= rewriteChunk {
		return w.flush()
	}
	return nil
}

// addBytes appends raw bytes, such as those of a damaged range.
func (w *segmentWriter) addBytes(b []byte) error {
	if w.at.position+int64(len(b))+frameBytes > maxSegmentBytes {
		return fmt.Errorf("%w: the segment would exceed %d bytes", ErrTooLarge, int64(maxSegmentBytes))
	}
	w.buffer = append(w.buffer, b...)
	w.at.position += int64(len(b))
	if len(w.buffer) >= rewriteChunk {
		return w.flush()
	}
	return nil
}

// fillUp appends zeros up to a position.
func (w *segmentWriter) fillUp(to int64) error {
	for w.at.position < to {
		if err := w.addBytes(zeros[:min(int64(len(zeros)), to-w.at.position)]); err != nil {
			return err
		}
	}
	return nil
}

// flush writes the buffer durably.
func (w *segmentWriter) flush() error {
	if _, err := w.file.WriteAt(w.buffer, w.at.position-int64(len(w.buffer))); err != nil {
		return fmt.Errorf("storage: write %s: %w", w.segment.name(), err)
	}
	if err := w.log.cfg.Syncs.sync(w.file); err != nil {
		return fmt.Errorf("storage: sync %s: %w", w.segment.name(), err)
	}
	n := int64(len(w.buffer))
	w.buffer = w.buffer[:0]
	return w.pause(n)
}

// pause counts bytes that were read or written. From time to time it lets the caller wait.
func (w *segmentWriter) pause(bytes int64) error {
	w.unpausedBytes += bytes
	if w.unpausedBytes < rewriteChunk {
		return nil
	}
	w.log.mu.RLock()
	closed := w.log.closed
	w.log.mu.RUnlock()
	if closed {
		return ErrClosed
	}
	n := w.unpausedBytes
	w.unpausedBytes = 0
	if w.wait == nil {
		return nil
	}
	return w.wait(n)
}

// finish ends a compacted segment at end and makes the file and its name durable.
func (w *segmentWriter) finish(end mark) error {
	// An empty last frame carries the index, term and offset of the end, even if compaction has removed the records
	// there.
	if err := w.add(Entry{Index: end.index, Term: end.term, Base: end.offset}); err != nil {
		return err
	}
	return w.end()
}

// end ends the segment here and makes the file and its name durable.
func (w *segmentWriter) end() error {
	w.segment.meta.end = w.at
	size := roundUp(w.at.position, indexBlock)
	// The log's next segment will have about this capacity.
	w.segment.meta.capacity = max(size, w.log.firstCapacity())
	w.at.position = size
	w.buffer = append(w.buffer, make([]byte, w.at.position-w.segment.meta.end.position)...)
	if err := w.flush(); err != nil {
		return err
	}
	if err := w.log.fs.SyncDir(w.log.dir); err != nil {
		return fmt.Errorf("storage: sync %s: %w", w.log.dir, err)
	}
	err := w.file.Close()
	w.file = nil
	return err
}

// writeIndex writes the index of the finished segment.
func (w *segmentWriter) writeIndex() {
	w.segment.writeIndex(encodeIndex(w.segment.id.id, w.segment.seed, w.index.items))
}

// discard removes the file. If that fails, the next Open does it.
func (w *segmentWriter) discard() {
	if w.file != nil {
		_ = w.file.Close()
	}
	_ = w.log.fs.Remove(w.segment.name())
}
