package storage

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"sync"
	"syscall"
)

const (
	// A write is small, and may use the WAL, if it has fewer bytes than smallWrite. Any other write goes directly to
	// its segment, because writing it twice would cost more than a sync.
	smallWrite = 64 << 10
	// maxBuffered limits the buffer of one segment, because its appends wait while it is flushed.
	maxBuffered = 512 << 10
)

// errDiskFull means that a flush found no space. It has lost nothing, and can be repeated.
var errDiskFull = errors.New("storage: a checkpoint needs free disk space")

// writeBuffer holds the last frames of an active segment, which are durable only in the WAL. A flush writes them to the
// segment's file and syncs it at once. So the file never has unsynced writes, and may give up its descriptor.
//
// The writer flushes the buffer before it changes the file or the manifest. While the buffer has frames, a checkpoint
// may flush it from another goroutine, and a flush changes segment.ready. So during that time, changeMu guards that
// field.
type writeBuffer struct {
	changeMu sync.Mutex // held during an append to the WAL, and during a flush; taken after Log.writeMu
	log      *Log
	failed   error // set by a failed flush or by abandon; each later flush returns it

	// lap is the WAL's lap (one pass through a WAL file) that has the segment's last record. With it, the WAL lists the
	// segment only once for each checkpoint. WAL.writing guards it.
	lap uint64

	mu     sync.Mutex // guards frames for readers; never held during a system call
	frames overlay
}

// overlay holds bytes that replace the range [from, end) of a file for readers. The bytes never change.
type overlay struct {
	from, end int64
	pieces    [][]byte
}

// readAt reads from file, with the bytes of the overlay in place of the file's own.
func (o overlay) readAt(file io.ReaderAt, b []byte, pos int64) (n int, err error) {
	end := pos + int64(len(b))
	// Read the file only if the range is not entirely within the overlay. The file may end before the overlay does.
	if pos < o.from || end > o.end {
		n, err = file.ReadAt(b, pos)
		outside := end <= o.from || pos >= o.end
		failed := err != nil && !errors.Is(err, io.EOF)
		if outside || failed {
			return n, err
		}
		clear(b[n:])
	}
	at := o.from
	for _, p := range o.pieces {
		if at < end && at+int64(len(p)) > pos {
			copy(b[max(at-pos, 0):], p[max(pos-at, 0):])
		}
		at += int64(len(p))
	}
	n = max(n, int(min(end, o.end)-pos))
	if n < len(b) {
		return n, io.EOF
	}
	return n, nil
}

// ReadAt reads the file together with its buffer. The caller has called hold, which keeps the file open.
func (s *segment) ReadAt(b []byte, pos int64) (int, error) {
	s.buffer.mu.Lock()
	frames := s.buffer.frames
	s.buffer.mu.Unlock()
	return frames.readAt(s.file, b, pos)
}

// set replaces the buffered frames, and updates the WAL's count of buffered bytes.
func (b *writeBuffer) set(frames overlay) {
	b.log.cfg.WAL.buffered.Add(frames.end - frames.from - (b.frames.end - b.frames.from)) // new size minus old size
	b.mu.Lock()
	defer b.mu.Unlock()
	b.frames = frames
}

// chooseWAL adds the next write, of size bytes, to the moving average of write sizes, and returns true if that write
// belongs in the WAL. Call it once for each write. A small write between large ones goes directly to the segment. In
// the buffer, it would cost the next large write an extra flush and sync.
func (l *Log) chooseWAL(size int64) bool {
	l.usualWrite += (size - l.usualWrite) / 4
	return l.cfg.WAL.running() && max(size, l.usualWrite) < smallWrite
}

// writeAhead makes l.vector, the frames of s from pos to last, durable in the WAL. It returns errNoRoom if the WAL
// cannot take them.
func (l *Log) writeAhead(s *segment, pos int64, last mark) error {
	b := &s.buffer
	if !b.changeMu.TryLock() {
		// A flush is running. Restart WriteAge after the wait, so that the flush and this write are measured
		// separately, and a slow disk does not look hung.
		b.changeMu.Lock()
		l.restartWriteAge()
	}
	defer b.changeMu.Unlock()
	// After a failed flush, flushLocked returns that error again, so no record is accepted.
	if b.failed != nil || b.frames.end-b.frames.from >= maxBuffered {
		if err := s.flushLocked(); err != nil {
			return err
		}
	}
	r := walRecord{
		partition: s.id.partition,
		segment:   s.id.id,
		seed:      s.seed,
		flushed:   cmp.Or(b.frames.from, pos), // the start of the buffer, or pos if the buffer is empty
		position:  pos,
		frames:    bytes.Join(l.vector, nil),
		last:      last,
	}
	if err := l.cfg.WAL.append(s, r); err != nil {
		return err
	}
	b.log = l
	b.set(overlay{from: r.flushed, end: r.end(), pieces: append(b.frames.pieces, r.frames)})
	return nil
}

// flush writes the buffer to the file, and syncs that. Any goroutine may call it.
func (s *segment) flush() error {
	s.buffer.changeMu.Lock()
	defer s.buffer.changeMu.Unlock()
	return s.flushLocked()
}

func (s *segment) flushLocked() error {
	b := &s.buffer
	if b.failed != nil || b.frames.pieces == nil {
		return b.failed
	}
	err := b.log.grow(s, b.frames.from, b.frames.end)
	if err == nil {
		_, err = s.file.WriteVAt(b.frames.pieces, b.frames.from)
	}
	// Sync even after a failed write, so that the file may give up its descriptor. For now, err is the result of the
	// write, and b.failed only that of the sync.
	b.failed = b.log.cfg.Syncs.sync(s.file)
	b.log.restartWriteAge() // a write that waits for this flush is measured separately
	if b.failed == nil && errors.Is(err, syscall.ENOSPC) {
		// The frames are still in the buffer and in the WAL, so b.failed stays nil and a later flush can succeed.
		return fmt.Errorf("%w: %w", errDiskFull, err)
	}
	b.failed = cmp.Or(err, b.failed) // any other error of the write or the sync is permanent
	if b.failed == nil {
		b.set(overlay{})
	}
	return b.failed
}

// flushActive flushes the active segment, if there is one. Only writers may call it.
func (l *Log) flushActive() error {
	if s := l.activeLocked(); s != nil {
		if err := s.flush(); err != nil {
			return l.fail("write", err)
		}
	}
	return nil
}

// abandon is called before the file is closed. If a failure has left frames in the buffer, the WAL must keep them.
// Setting failed achieves that: the flush of the next checkpoint fails, so the checkpoint does not free their WAL file.
func (b *writeBuffer) abandon() {
	b.changeMu.Lock()
	defer b.changeMu.Unlock()
	if b.failed == nil && b.frames.pieces != nil {
		b.failed = ErrClosed
	}
}
