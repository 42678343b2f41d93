package storage

import (
	"cmp"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// A lap ends when its file is full, after walIdle without a write, or after longestLap.
	walIdle    = 250 * time.Millisecond
	longestLap = 30 * time.Second
	// eraseEvery bounds how long the files have copies of records that have expired. Short laps never overwrite them.
	eraseEvery = 10 * time.Minute

	// filesPerFlusher is for how many segments a checkpoint runs one sync at a time, up to mostFlushers. Acks queue behind
	// these syncs at the disk.
	filesPerFlusher = 1024
	mostFlushers    = 8
)

// run makes checkpoints until Close.
func (w *WAL) run() {
	defer close(w.done)
	erase := time.NewTicker(eraseEvery)
	defer erase.Stop()
	var tick <-chan time.Time // nil while the WAL is empty
	began := time.Now()
	for syncs := int64(0); w.failed.Load() == nil; syncs = w.syncs.Load() {
		due := false
		select {
		case <-w.stop:
			return
		case <-w.wake:
			began = time.Now()
		case <-erase.C:
			_ = w.Erase() // as for the checkpoint below
		case <-tick:
			due = w.syncs.Load() == syncs || time.Since(began) >= longestLap
		}
		w.checkpointing.Lock()
		_ = w.checkpoint(due, false) // fail has reported the error, or the disk is full and the next tick tries again
		tick = nil
		if w.any(hasRecords) {
			tick = time.After(walIdle)
		}
		w.checkpointing.Unlock()
	}
}

func hasRecords(f *walFile) bool { return len(f.segments) > 0 }

// any reports whether is holds for one of the files. The caller holds checkpointing.
func (w *WAL) any(is func(*walFile) bool) bool {
	w.writing.Lock()
	defer w.writing.Unlock()
	return is(w.active) || is(w.older)
}

// Checkpoint writes all records that the WAL has now to their segments.
func (w *WAL) Checkpoint() error { return w.empty(hasRecords, false) }

// Erase is Checkpoint, and also destroys the bytes of these and all earlier records in the WAL's files.
func (w *WAL) Erase() error {
	return w.empty(func(f *walFile) bool { return f.used > walBlock }, true)
}

// forget makes sure that no record names the partition. So a replay knows that a log which it cannot find is lost.
func (w *WAL) forget(partition uint64) error {
	err := w.empty(func(f *walFile) bool {
		return slices.ContainsFunc(f.segments, func(s *segment) bool { return s.id.partition == partition })
	}, false)
	if err != nil || !w.running() {
		return err
	}
	return w.syncNote()
}

// empty makes checkpoints until both files have had one, or neither needs one.
func (w *WAL) empty(needs func(*walFile) bool, erase bool) error {
	if !w.running() {
		return nil
	}
	w.checkpointing.Lock()
	defer w.checkpointing.Unlock()
	for n := 0; n < 2 && w.running() && w.any(needs); n++ {
		if err := w.checkpoint(true, erase); err != nil {
			return err
		}
	}
	if err := w.failed.Load(); err != nil {
		return err
	}
	return nil
}

// checkpoint frees the older file. If that is free and endLap is set, it frees the active one. The caller holds
// checkpointing.
func (w *WAL) checkpoint(endLap, erase bool) error {
	w.writing.Lock()
	if endLap {
		w.switchLocked()
	}
	f := w.older
	free := w.free
	w.writing.Unlock()
	if free {
		_ = w.noteEnd() // the next checkpoint reports a lasting error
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
	return inParallel(segments, min(1+len(segments)/filesPerFlusher, mostFlushers), func(s *segment) error {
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
	if err := f.begin(f.lap + 2); err != nil {
		return err
	}
	if err := w.noteEnd(); err != nil {
		return err
	}
	if erase {
		if err := f.blank(walBlock, f.used); err != nil {
			return err
		}
		f.used = walBlock
	}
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
