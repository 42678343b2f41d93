package storage

import (
	"cmp"
	"errors"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// WAL is a write-ahead log that the logs of a node share, so that their small appends need one sync together.
//
// Such an append is durable in the WAL, and stays in memory until a checkpoint writes it to its segment. Appends never
// wait for room: while the WAL is full or not started, a log syncs its own segment. The files exist from Start to Close.
//
// The WAL has two files that take turns. A "lap" is one pass through a file, from its start: a generation of its
// records. While appends go to the active file, a checkpoint flushes the records of the older file and frees it.
//
// After a crash, ReplayWAL must run before any log is opened. A WAL is safe for concurrent use.
type WAL struct {
	cfg    WALConfig
	on     atomic.Bool
	failed atomic.Pointer[FailedError]

	syncs, checkpoints, overflows, buffered, bytes atomic.Int64 // see WALStats

	// The order of the locks is checkpointing, writeBuffer.changeMu, writing, mu.
	checkpointing sync.Mutex // guards note, and also the older file while it is not free
	note          File       // the file WALNote, which records how far the WAL had got
	id            uint32

	writing       sync.Mutex // held during a write and its sync; guards the fields up to mu
	active, older *walFile
	free          bool // the older file has had its checkpoint, and is ready for the next lap
	scratch       []byte
	receipts      recentReceipts

	mu   sync.Mutex
	next *walBatch // takes appends until its write begins

	wake       chan struct{} // a lap has got its first records
	stop, done chan struct{}
}

// WALConfig describes a WAL. A zero field means its default.
type WALConfig struct {
	// FS has the same root as that of the logs. Required.
	FS FS

	// FileBytes is the size up to which each of the two files grows if many logs are busy. They buffer at most as much
	// in memory as the files have. Default 32 MiB; from 16 KiB to 128 MiB. Smaller files need more checkpoints.
	FileBytes int64

	// Mark durably stores the id of the WAL in a place that makes programs without WAL support refuse the data. An id
	// of 0 removes the mark. Required.
	Mark func(id uint32) error

	// Space is asked before the files are created or grow. Default: there is always room.
	Space Space

	// Failed is called once, with a *FailedError, if a write or a checkpoint fails. It must not block. Default: none.
	Failed func(error)
}

// WALStats describes a WAL.
type WALStats struct {
	Syncs       int64 // syncs that appends have waited for
	Checkpoints int64
	Overflows   int64 // appends that found the WAL full
	Buffered    int64 // bytes that are not in their segments yet
	Bytes       int64 // of the files; 0 while the WAL is off
}

// walBatch is the appends of one write.
type walBatch struct {
	records  []walRecord
	segments []*segment
	err      error
	written  sync.WaitGroup
}

// errNoRoom means that the WAL has not taken an append.
var errNoRoom = errors.New("storage: no room for the write-ahead log")

// NewWAL returns a WAL that is not started.
func NewWAL(cfg WALConfig) *WAL {
	const defaultBytes, minBytes = 32 << 20, 4 * walBlock
	fileBytes := cmp.Or(cfg.FileBytes, defaultBytes)
	cfg.FileBytes = roundUp(min(max(fileBytes, minBytes), maxWALBytes), walBlock)
	return &WAL{
		cfg:  cfg,
		id:   uint32(newSalt()) | 1, // never 0, which means that there is no WAL
		wake: make(chan struct{}, 1),
		stop: make(chan struct{}),
	}
}

// Stats returns the current figures. It does not block.
func (w *WAL) Stats() WALStats {
	return WALStats{
		Syncs:       w.syncs.Load(),
		Checkpoints: w.checkpoints.Load(),
		Overflows:   w.overflows.Load(),
		Buffered:    w.buffered.Load(),
		Bytes:       w.bytes.Load(),
	}
}

func (w *WAL) running() bool { return w != nil && w.on.Load() }

// append returns when r, a record of s, is durable. The first caller of a batch writes it, after the write before has
// ended. So a lone append needs no other goroutine, and a busy WAL needs no timer.
func (w *WAL) append(s *segment, r walRecord) error {
	w.mu.Lock()
	first := w.next == nil
	if first {
		w.next = new(walBatch)
		w.next.written.Add(1)
	}
	b := w.next
	b.records = append(b.records, r)
	b.segments = append(b.segments, s)
	w.mu.Unlock()
	if !first {
		b.written.Wait()
		return b.err
	}
	defer b.written.Done()
	w.writing.Lock()
	defer w.writing.Unlock()
	if len(w.active.segments) > 1 {
		runtime.Gosched() // logs that are ready to run join this batch
	}
	// Close the batch. Appends that arrived while the previous write held the lock are in it.
	w.mu.Lock()
	w.next = nil
	w.mu.Unlock()
	b.err = w.writeLocked(b)
	return b.err
}

// writeLocked writes and syncs a batch. If the active file is full, it switches to the other one, or returns errNoRoom
// if that is not free yet. The caller holds w.writing.
func (w *WAL) writeLocked(b *walBatch) error {
	if err := w.failed.Load(); err != nil {
		return err
	}
	if !w.running() {
		return errNoRoom
	}
	size := encodedWriteSize(b.records, w.receipts.newest)
	if !w.active.fits(size) {
		// Record how large a write failed to fit and how fast the file filled. nextSize grows the file by these
		// figures.
		w.active.refused = max(w.active.refused, size)
		w.active.filledIn = cmp.Or(w.active.filledIn, time.Since(w.active.began), 1)
		w.switchLocked()
		signal(w.wake)
	}
	f := w.active
	if !f.fits(size) {
		w.overflows.Add(int64(len(b.records)))
		return errNoRoom
	}
	sectors := slices.Grow(w.scratch[:0], int(size))[:size]
	if size <= walStep { // a larger buffer is not kept
		w.scratch = sectors
	}
	encodeWrite(sectors, b.records)
	w.receipts.fill(sectors, b.records)
	write := sectorTag{lap: f.lap, first: int(f.end / walBlock), blocks: int(size / walBlock)}
	if err := f.write(sectors); err != nil {
		return w.fail("write-ahead log", err)
	}
	w.receipts.add(write, b.records)
	w.syncs.Add(1)
	if len(f.segments) == 0 {
		// The first records of a lap start the timer that ends it.
		f.began = time.Now()
		signal(w.wake)
	}
	for _, s := range b.segments {
		// List each segment once in a lap, for the checkpoint that flushes it.
		if s.buffer.lap != f.lap {
			s.buffer.lap = f.lap
			f.segments = append(f.segments, s)
		}
	}
	return nil
}

// switchLocked begins the next lap, if its file is free.
func (w *WAL) switchLocked() {
	if w.free {
		w.active, w.older = w.older, w.active
		w.free = false
	}
}

// fail stops all further writes and checkpoints. The files stay for ReplayWAL.
func (w *WAL) fail(op string, err error) error {
	if w.failed.CompareAndSwap(nil, &FailedError{Op: op, Err: err}) && w.cfg.Failed != nil {
		w.cfg.Failed(w.failed.Load())
	}
	return w.failed.Load()
}

func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
