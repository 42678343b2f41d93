package storage

import (
	"cmp"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// A checkpoint flushes the records of one WAL file to their segments, so that the file can be reused. A "lap" is one
// use of a file, from its first write to that checkpoint. The two files take turns, so a file's laps are n, n+2, ...

const (
	// A lap ends when its file is full, after walIdle without a write, or after longestLap.
	walIdle    = 250 * time.Millisecond
	longestLap = 30 * time.Second
	// eraseEvery bounds how long the files keep copies of expired records. Short laps never overwrite these copies.
	eraseEvery = 10 * time.Minute

	// A checkpoint flushes with one goroutine, and one more for every filesPerFlusher segments, up to maxFlushers. It
	// uses so few because acks queue behind these syncs at the disk.
	filesPerFlusher = 1024
	maxFlushers     = 8
)

// run makes checkpoints until Close.
func (w *WAL) run() {
	defer close(w.done)
	erase := time.NewTicker(eraseEvery)
	defer erase.Stop()
	var tick <-chan time.Time // nil while the WAL is empty
	began := time.Now()
	syncs := int64(0) // w.syncs at the end of the previous round
	for w.failed.Load() == nil {
		const eraseOld = false
		due := false // the active lap must end
		select {
		case <-w.stop:
			return
		case <-w.wake:
			began = time.Now()
		case <-erase.C:
			_ = w.Erase() // errors are handled as for the checkpoint below
		case <-tick:
			idle := w.syncs.Load() == syncs
			due = idle || time.Since(began) >= longestLap
		}
		w.checkpointing.Lock()
		// An error was reported by fail, or means that the disk is full. Then the next tick tries again.
		_ = w.checkpoint(due, eraseOld)
		tick = nil
		if w.anyFile(hasRecords) {
			tick = time.After(walIdle)
		}
		w.checkpointing.Unlock()
		syncs = w.syncs.Load()
	}
}

func hasRecords(f *walFile) bool { return len(f.segments) > 0 }

// anyFile reports whether match returns true for one of the two files. The caller holds w.checkpointing.
func (w *WAL) anyFile(match func(*walFile) bool) bool {
	w.writing.Lock()
	defer w.writing.Unlock()
	return match(w.active) || match(w.older)
}

// Checkpoint writes all records that the WAL has now to their segments.
func (w *WAL) Checkpoint() error {
	const erase = false
	return w.checkpointWhile(hasRecords, erase)
}

// Erase writes all records to their segments, and then destroys these and all earlier records in the WAL's files.
func (w *WAL) Erase() error {
	const erase = true
	wasWritten := func(f *walFile) bool { return f.used > walBlock }
	return w.checkpointWhile(wasWritten, erase)
}

// forget makes checkpoints until the WAL has no record of a partition that is being removed. So if a replay finds
// records without their log, it knows that the log was lost.
func (w *WAL) forget(partition uint64) error {
	const erase = false
	hasPartition := func(f *walFile) bool {
		return slices.ContainsFunc(f.segments, func(s *segment) bool { return s.id.partition == partition })
	}
	err := w.checkpointWhile(hasPartition, erase)
	if err != nil || !w.running() {
		return err
	}
	return w.syncNote()
}

// checkpointWhile makes checkpoints as long as needsCheckpoint returns true for a file, but at most one for each file.
func (w *WAL) checkpointWhile(needsCheckpoint func(*walFile) bool, erase bool) error {
	if !w.running() {
		return nil
	}
	w.checkpointing.Lock()
	defer w.checkpointing.Unlock()
	const endLap = true
	for n := 0; n < 2 && w.running() && w.anyFile(needsCheckpoint); n++ {
		if err := w.checkpoint(endLap, erase); err != nil {
			return err
		}
	}
	if err := w.failed.Load(); err != nil {
		return err
	}
	return nil
}

// checkpoint flushes and frees the older file. If that is free already and endLap is set, the files first change roles,
// so that the active lap is flushed. erase also overwrites the flushed records. The caller holds w.checkpointing.
func (w *WAL) checkpoint(endLap, erase bool) error {
	w.writing.Lock()
	if endLap {
		w.switchLocked()
	}
	f := w.older
	free := w.free
	w.writing.Unlock()
	if free {
		// No lap waits for a flush. Only update the note.
		_ = w.writeNote() // the next checkpoint reports a lasting error
		return nil
	}
	if err := w.flush(f.segments); err != nil {
		return err
	}
	if err := w.prepare(f, erase); err != nil {
		return w.fail("checkpoint", err)
	}
	w.checkpoints.Add(1)
	w.writing.Lock()
	defer w.writing.Unlock()
	w.free = true
	w.bytes.Store(w.active.size + f.size)
	return nil
}

// flush writes the buffers of segments to their files. Any error but errDiskFull stops the WAL.
func (w *WAL) flush(segments []*segment) error {
	if err := w.failed.Load(); err != nil {
		return err
	}
	return inParallel(segments, min(1+len(segments)/filesPerFlusher, maxFlushers), func(s *segment) error {
		err := s.flush()
		if err != nil && !errors.Is(err, errDiskFull) {
			return w.fail("checkpoint of "+s.name(), err)
		}
		return err
	})
}

// prepare makes a file whose records are in the segments ready for its next lap.
func (w *WAL) prepare(f *walFile, erase bool) error {
	size := f.nextSize()
	nextLap := f.lap + 2 // the other file has the lap between
	// The records are durable in the segments. Beginning the next lap makes a replay ignore their copies here.
	if err := f.begin(nextLap); err != nil {
		return err
	}
	if err := w.writeNote(); err != nil {
		return err
	}
	if erase {
		if err := f.blank(walBlock, f.used); err != nil {
			return err
		}
		f.used = walBlock
	}
	// A file that cannot grow still works at its present size.
	if err := w.grow(f, size); !errors.Is(err, errNoRoom) {
		return err
	}
	return nil
}

// inParallel calls do for each item, on n goroutines. Each of them stops at its first error.
func inParallel[T any](items []T, n int, do func(T) error) error {
	var all sync.WaitGroup
	var taken atomic.Int64
	errs := make([]error, min(n, len(items)))
	for g := range errs {
		all.Go(func() {
			for errs[g] == nil {
				i := int(taken.Add(1)) - 1
				if i >= len(items) {
					return
				}
				errs[g] = do(items[i])
			}
		})
	}
	all.Wait()
	return cmp.Or(errs...)
}
