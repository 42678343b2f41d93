package disk

import (
	"errors"
	"io/fs"
	"sync"
	"sync/atomic"
	"syscall"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/storage"
)

const (
	// ReserveFile is the name of the reserve in the data directory.
	ReserveFile = "reserve"
	// ReserveBytes is the size of the reserve, without the part for the write-ahead log. A small disk has less.
	ReserveBytes = 8 << 20

	// A write gets minDraw bytes of the reserve, and twice as many after each further failure, up to maxDraw.
	minDraw = 4 << 10
	maxDraw = 64 << 10
	// XFS changes a directory only if about this much is free, although it then uses next to nothing.
	directoryDraw = 512 << 10
)

// reserve is a file that takes a little of the disk, for the case that another program fills it. Operators then delete
// streams to get space back, and for that the node has to write an entry of the catalog and a manifest. Before that, it
// must move the records of the WAL to their segments, so the reserve also has the size of the WAL.
//
// The other program may take whatever becomes free. So the file shrinks only when a write has failed for lack of space,
// and only by a little. It grows again when there is plenty. Its content means nothing.
type reserve struct {
	fs    storage.FS            // does not draw on the reserve
	space atomic.Pointer[Space] // is told when the disk is full; nil at first
	drawn atomic.Bool           // a write has used the reserve since the file last grew

	mu        sync.Mutex // held while the file changes, and until the write that has drawn on it is done
	hasSpares bool       // no spare file is missing; guarded by mu
}

// retry calls write until it finds space or the reserve is used up. write must be repeatable. A sync is not, because
// the kernel may have dropped its pages.
func (r *reserve) retry(write func() error) error {
	err := write()
	if !r.needed(err) {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	err = write() // the last draw may have left enough
	for bytes := int64(minDraw); lacksSpace(err) && r.drawLocked(bytes); bytes = min(2*bytes, maxDraw) {
		err = write()
	}
	return err
}

// retryDirChange does what retry does, for a change of a directory. Such a change needs much free space only for a
// moment, so the reserve frees a lot, and then takes back what is left.
func (r *reserve) retryDirChange(change func() error) error {
	return r.retryDirChangeAfter(change(), change)
}

// retryDirChangeAfter continues retryDirChange after a first attempt with the result err.
func (r *reserve) retryDirChangeAfter(err error, change func() error) error {
	if !r.needed(err) {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	before, _ := r.fs.Size(ReserveFile) // without the file, there is nothing to draw
	for lacksSpace(err) && r.drawLocked(directoryDraw) {
		err = change()
	}
	if f, openErr := r.fs.Open(ReserveFile); openErr == nil {
		// Take back what the change has left free: in large pieces first, and then the remainder in small ones.
		allocate(f, before, maxDraw)
		allocate(f, before, minDraw)
		_ = f.Close() // nothing was written
	}
	return err
}

// needed reports whether err means that the disk is full. If so, it also makes the node refuse publishes, which would
// use up the reserve.
func (r *reserve) needed(err error) bool {
	if !lacksSpace(err) {
		return false
	}
	if s := r.space.Load(); s != nil {
		s.ranOut()
	}
	return true
}

func lacksSpace(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// drawLocked frees bytes of the reserve, and reports whether there were any. If the file cannot shrink, it frees all.
func (r *reserve) drawLocked(bytes int64) bool {
	f, err := r.fs.Open(ReserveFile)
	if err != nil {
		return false
	}
	r.drawn.Store(true)
	size, err := f.Size()
	shrunk := err == nil && size > 0 && f.Truncate(max(size-bytes, 0)) == nil
	_ = f.Close() // nothing was written
	return shrunk || r.fs.Remove(ReserveFile) == nil
}

// grow extends the file to size. It allocates blocks or writes zeros, as a file with holes takes no space.
func (r *reserve) grow(size int64) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	f, err := r.fs.Open(ReserveFile)
	if errors.Is(err, fs.ErrNotExist) {
		f, err = r.fs.Create(ReserveFile)
	}
	if err != nil {
		return err
	}
	r.drawn.Store(false)
	allocate(f, size, maxDraw)
	// Write zeros for the part that the file system could not allocate.
	have, err := f.Size()
	zeros := make([]byte, min(1<<20, max(size-have, 0)))
	for ; have < size && err == nil; have += int64(len(zeros)) {
		_, err = f.WriteAt(zeros[:min(int64(len(zeros)), size-have)], have)
	}
	return errors.Join(err, f.Sync(), f.Close())
}

// allocate extends f toward size without writing, as far as the file system can. It works in pieces, because btrfs
// frees an extent only as a whole.
func allocate(f storage.File, size, piece int64) {
	allocator, ok := f.(interface{ Allocate(size int64) error })
	for have, err := f.Size(); ok && err == nil && have < size; have += piece {
		err = allocator.Allocate(min(have+piece, size))
	}
}

// keepReserve restores the reserve to its full size if there is plenty of space, and logs a warning when writes begin
// to use it. Only one goroutine at a time may call it.
func (dk *Disk) keepReserve() error {
	d := dk.State()
	r := dk.Data.reserve
	size := min(ReserveBytes, d.Floor/2) // a small disk has a small reserve
	wal := dk.WAL.Stats()
	have, err := r.fs.Size(ReserveFile)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	wasOnReserve := dk.onReserve
	dk.onReserve = r.drawn.Load()
	if dk.onReserve && !wasOnReserve {
		dk.Log.Warn(
			"the disk is full: the node writes into its reserve, and exits when that is used up. Free space, or purge streams",
			zap.Int64("left", have))
	}
	// Grow only with a wide margin. On a nearly full disk, the reserve would take back the space that it has just freed
	// for a write.
	plenty := !d.Full && d.Free > d.Floor+4*size+2*wal.Bytes
	if size == 0 || !plenty {
		return nil
	}
	err = r.makeSpares()
	if have < size+wal.Bytes {
		err = errors.Join(err, r.grow(size+wal.Bytes))
	}
	return err
}
