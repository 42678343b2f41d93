package storage

import (
	"errors"
	"fmt"
	"syscall"
	"time"
)

const (
	// walStep is the first size of a file. It is also how much is written between two syncs while a file grows or is
	// erased, so that other syncs never wait long.
	walStep = 1 << 20
	// walGrowth is the largest factor by which a file grows after a lap (one pass through the file) has filled it.
	walGrowth = 8
	// lapPerLog is how long a lap should last for each log that writes. Checkpoints then need 100 syncs a second.
	lapPerLog = 10 * time.Millisecond
)

// Space manages the free space of a file system.
type Space interface {
	// Reserve reports whether that many bytes may be used for a file that is only an optimization. After a successful
	// Reserve, the caller calls Release with the same number, once it has written the bytes or has given up.
	Reserve(bytes int64) bool
	Release(bytes int64)
}

// walFile is one of the two files of a WAL. All its blocks are written before it is used, so a sync changes no metadata
// and a write needs no free space, unless the file system copies on write.
type walFile struct {
	file     File
	seed     uint32
	size     int64
	lap      uint64
	end      int64         // the position of the next write in this lap
	used     int64         // the end of the longest lap since the file was erased
	refused  int64         // the largest write that did not fit
	began    time.Time     // the first write of this lap
	filledIn time.Duration // the time from began until a write did not fit; 0 if all writes did
	segments []*segment    // with records in this lap
}

// fits reports whether a write of size bytes leaves the last block of the file unused, as the format requires.
func (f *walFile) fits(size int64) bool { return f.end+size < f.size }

// nextSize returns the size for the next lap. Growing delays other syncs, so a file gets only what its load needs.
func (f *walFile) nextSize() int64 {
	if f.filledIn == 0 {
		return f.size
	}
	// Grow by the factor that would have made the last lap take lapPerLog for each log. More room than all logs can
	// buffer is not needed, but the largest refused write must fit twice.
	logs := int64(len(f.segments))
	factor := min(float64(logs)*float64(lapPerLog)/float64(f.filledIn), walGrowth)
	wanted := min(int64(factor*float64(f.size)), logs*maxBuffered)
	wanted = max(wanted, 2*f.refused)
	return max(f.size, roundUp(wanted, walStep))
}

// write durably adds sectors to the lap.
func (f *walFile) write(sectors []byte) error {
	sealSectors(sectors, f.seed, f.lap, f.end)
	if _, err := f.file.WriteVAt([][]byte{sectors}, f.end); err != nil {
		return err
	}
	if err := f.file.Sync(); err != nil {
		return err
	}
	f.end += int64(len(sectors))
	f.used = max(f.used, f.end)
	return nil
}

// begin begins a lap. A replay then ignores the records that the file has.
func (f *walFile) begin(lap uint64) error {
	f.lap = lap
	f.end = 0
	f.segments = nil
	f.filledIn = 0
	return f.write(make([]byte, walBlock))
}

// blank durably fills [pos, end) with unused sectors. It returns errNoRoom if the disk is full.
func (f *walFile) blank(pos, end int64) error {
	// Write one block at a time. The page cache allocates folios as large as the writes that fill them, and a later
	// small write must walk all blocks of its folio.
	block := make([]byte, walBlock)
	for pos < end {
		sealSectors(block, f.seed, 0, pos)
		if _, err := f.file.WriteAt(block, pos); errors.Is(err, syscall.ENOSPC) {
			return errNoRoom
		} else if err != nil {
			return err
		}
		pos += walBlock
		if pos%walStep == 0 || pos == end {
			if err := f.file.Sync(); err != nil {
				return err
			}
			f.size = max(f.size, pos)
		}
	}
	return nil
}

// grow extends f to size, or to the limit. It returns errNoRoom if the disk has too little space.
func (w *WAL) grow(f *walFile, size int64) error {
	size = min(size, w.cfg.FileBytes)
	if more := size - f.size; w.cfg.Space != nil && more > 0 {
		if !w.cfg.Space.Reserve(more) {
			return errNoRoom
		}
		defer w.cfg.Space.Release(more)
	}
	return f.blank(f.size, size)
}

// Start creates the files, and lets the logs use them. After an error it may be called again. It must not run at the
// same time as Close.
func (w *WAL) Start() error {
	if err := w.start(); err != nil {
		return fmt.Errorf("storage: start the write-ahead log: %w", err)
	}
	w.done = make(chan struct{})
	go w.run()
	return nil
}

// start does what Start does, but starts no goroutine.
func (w *WAL) start() (err error) {
	w.checkpointing.Lock()
	defer w.checkpointing.Unlock()
	fsys := w.cfg.FS
	if err := removeWAL(fsys, w.cfg.Mark); err != nil { // the files of an earlier attempt
		return err
	}
	w.active = &walFile{lap: firstLap}
	w.older = &walFile{lap: firstLap + 1}
	w.free = true
	defer func() {
		if err != nil {
			w.closeFiles()
			_ = removeWAL(fsys, w.cfg.Mark) // or else by the next attempt, or by ReplayWAL
		}
	}()
	if err := makeDir(fsys, walDir); err != nil {
		return err
	}
	for _, f := range []*walFile{w.active, w.older} {
		f.seed = walSeed(w.id, f.lap)
		f.file, err = fsys.Create(walName(f.lap))
		if err != nil {
			return err
		}
		if err := w.grow(f, walStep); err != nil {
			return err
		}
		if err := f.begin(f.lap); err != nil {
			return err
		}
	}
	if err := fsys.SyncDir(walDir); err != nil {
		return err
	}
	w.note, err = fsys.Create(WALNote)
	if err != nil {
		return err
	}
	if err := errors.Join(w.writeNote(), w.note.Sync(), fsys.SyncDir(".")); err != nil {
		return err
	}
	if err := w.cfg.Mark(w.id); err != nil {
		return err
	}
	w.bytes.Store(w.active.size + w.older.size)
	w.on.Store(true)
	return nil
}

// writeNote records in the file WALNote how far the earlier of the two laps is durable. It does not sync the file. An
// outdated note only makes a replay detect fewer losses, or repeat a lap that is already in the segments. The caller
// holds w.checkpointing.
func (w *WAL) writeNote() error {
	w.writing.Lock()
	f := w.active
	if w.older.lap < f.lap {
		f = w.older
	}
	note := walNote{ID: w.id, Lap: f.lap, Blocks: uint32(f.end / walBlock)}
	w.writing.Unlock()
	_, err := w.note.WriteAt(note.encode(), 0)
	return err
}

// syncNote syncs the file WALNote. Then no replay repeats a finished lap, even if the first block of its file is lost.
func (w *WAL) syncNote() error {
	w.checkpointing.Lock()
	defer w.checkpointing.Unlock()
	if !w.running() {
		return nil
	}
	if err := w.note.Sync(); err != nil {
		return w.fail("sync of "+WALNote, err)
	}
	return nil
}

// Missing returns the name of a file that was deleted while the WAL runs, or "". Close then still saves all records.
func (w *WAL) Missing() string {
	if !w.running() {
		return ""
	}
	for _, name := range []string{walName(0), walName(1)} {
		if _, err := w.cfg.FS.Size(name); isMissing(err) {
			return name
		}
	}
	return ""
}

// Close writes all records to their segments, and removes the files and the mark. After a failure they stay.
func (w *WAL) Close() error {
	if !w.running() {
		return nil
	}
	close(w.stop)
	if w.done != nil {
		<-w.done
	}
	w.checkpointing.Lock()
	defer w.checkpointing.Unlock()
	w.writing.Lock()
	w.on.Store(false)
	segments := append(w.older.segments, w.active.segments...)
	w.writing.Unlock()
	w.closeFiles()
	w.bytes.Store(0)
	if err := w.flush(segments); err != nil {
		return err
	}
	return removeWAL(w.cfg.FS, w.cfg.Mark)
}

func (w *WAL) closeFiles() {
	for _, f := range []*File{&w.active.file, &w.older.file, &w.note} {
		if *f != nil {
			_ = (*f).Close() // all records are synced
			*f = nil
		}
	}
}

// removeWAL removes what exists of a WAL whose records are in the segments. It first stores ID 0 in the note, so that
// no replay uses the files again. That must precede mark(0): once the mark is gone, a binary that does not know the WAL
// may change the logs, and a later replay would overwrite those changes.
func removeWAL(fsys FS, mark func(uint32) error) error {
	note, err := fsys.Open(WALNote)
	if err == nil {
		_, err = note.WriteAt(walNote{}.encode(), 0)
		err = errors.Join(err, note.Sync(), note.Close())
	}
	if err != nil && !isMissing(err) {
		return err
	}
	if err := mark(0); err != nil {
		return err
	}
	if _, err := fsys.List(walDir); isMissing(err) && note == nil {
		return nil
	}
	if err := fsys.SyncDir("."); err != nil { // an earlier process may have died while it removed the mark
		return err
	}
	for _, name := range []string{WALNote, walName(0), walName(1)} {
		if err := fsys.Remove(name); err != nil && !isMissing(err) {
			return err
		}
	}
	// Without this sync a crash could restore the files, and an erasure would not find the records in them.
	if err := fsys.SyncDir(walDir); err != nil && !isMissing(err) {
		return err
	}
	_ = fsys.Remove(walDir) // an empty directory does no harm
	return nil
}
