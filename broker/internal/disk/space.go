package disk

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/sys"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/storage"
)

// Space keeps a part of the disk free, the floor. The node refuses publishes before the floor is used, so that everything else has room:
// Raft, the catalog, retention, deletes, and publishes that were admitted before.
type Space struct {
	Full     atomic.Bool  // publishes are refused
	Stays    atomic.Bool  // they have been refused for stayTime, so neither a burst nor a change of the leader explains it
	Free     atomic.Int64 // bytes free at the last look
	newLead  atomic.Bool  // see LeadsNewPartition
	total    atomic.Int64
	floor    atomic.Int64  // bytes that stay free; 0: none
	resume   atomic.Int64  // bytes that must be free before publishes go on: the floor, what is about to be taken, and some more
	step     atomic.Int64  // half the floor: about how much may be written before the disk has to be looked at again
	left     atomic.Int64  // what may still be written of step; it is negative if the look is late
	grace    atomic.Int64  // how far left may fall below 0: step, or half the space above the floor if that is more
	look     chan struct{} // asks WatchDisk for a look at the disk
	since    time.Time     // when the disk became full; only lookAtDisk uses it
	identity fs.FileInfo   // of the data directory

	mu       sync.Mutex // guards the fields below; never held for long
	room     int64      // bytes free above the floor at the last look, less what had been admitted by then
	reserved int64      // bytes that the WAL is about to take
	released int64      // bytes that the WAL took or gave up since the last look began: room may not show them
	borrowed int64      // see Borrow
}

// spaceInterval is how often the node looks at the disk if nothing is stored. Otherwise it looks whenever publishes have used a part of the
// floor's size. So it soon notices a burst, or another program that fills the disk.
const spaceInterval = time.Second

// StateAge is how old Disk.State is at most, unless the disk hangs.
const StateAge = 2 * spaceInterval

// stayTime is after how long a full disk counts as one that stays full.
const stayTime = 2 * spaceInterval

// resumeShare is the part of the floor that has to be free above the floor before publishes go on. Otherwise they would stop and go on all
// the time.
const resumeShare = 8

// frameCost is about what storage adds to the bytes of a batch. Most entries hold several batches.
const frameCost = 64

// CountWrite counts bytes that are about to be written: an admitted batch, or space that a log takes in advance. Event loops call it, and
// logs when they write.
func (s *Space) CountWrite(bytes int64) {
	step := s.step.Load()
	if step == 0 {
		return
	}
	left := s.left.Add(-bytes - frameCost)
	if left < step/2 {
		env.Signal(s.look)
	}
	if left < -s.grace.Load() {
		s.Full.Store(true) // until the disk has been looked at
	}
}

// ranOut refuses publishes until the next look at the disk, because a write has found no space.
func (s *Space) ranOut() {
	s.Full.Store(true)
	env.Signal(s.look)
}

// diskObserver counts the space that logs take in advance, before publishes fill it. Hundreds of partitions may do that in one moment.
type diskObserver struct {
	storage.Observer
	space *Space
}

// Grew implements storage.Observer.
func (o diskObserver) Grew(bytes int64) { o.space.CountWrite(bytes) }

// Reserve implements storage.Space. Publishes come before the WAL, so it grows only if as much as the floor stays free above it.
func (s *Space) Reserve(bytes int64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if floor := s.floor.Load(); floor > 0 && s.spareLocked()-bytes < floor {
		return false
	}
	s.reserved += bytes
	return true
}

// Release implements storage.Space. By now the free space of the disk shows what was taken.
func (s *Space) Release(bytes int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.reserved -= bytes
	s.released += bytes
}

// spareLocked is what is left of room.
func (s *Space) spareLocked() int64 { return s.room - s.reserved - s.released }

// looking is what had been counted when a look at the disk began, before the file system was asked.
type looking struct{ left, released int64 }

func (s *Space) beginLook() looking {
	s.mu.Lock()
	defer s.mu.Unlock()
	return looking{s.left.Load(), s.released}
}

// endLook takes over what the file system said after beginLook. admitted is the bytes of publishes that were counted between the two. free
// may or may not include what was reserved, released or admitted meanwhile. So endLook subtracts it in any case: until the next look it may
// count twice, but it is never missed. endLook returns the bytes that are left above the floor.
func (s *Space) endLook(began looking, free, total, floor, admitted int64) (room int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.total.Store(total)
	s.Free.Store(free)
	s.floor.Store(floor)
	s.released -= began.released
	s.room = free - floor - admitted
	room = s.spareLocked()
	if room >= floor/resumeShare {
		s.borrowed = 0
	}
	s.resume.Store(free - room + floor/resumeShare)
	step := floor / 2
	s.grace.Store(max(step, room/2))
	s.step.Store(step)
	s.left.Add(min(room, step) - began.left) // not Store, as event loops subtract from it meanwhile
	return room
}

// RoomToRewrite reports whether the node may write that many bytes in order to free space. That may use the floor.
func (s *Space) RoomToRewrite(bytes int64) bool {
	free := s.Free.Load()
	return !s.Full.Load() && bytes <= free-s.floor.Load()/2 || free > 4*bytes
}

// Borrow reports whether a replica may add that many bytes to a full disk, and counts them if so. A negative number gives
// bytes back. Until there is room again, all replicas together get at most a quarter of the free space.
func (s *Space) Borrow(bytes int64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if bytes > 0 && !s.RoomToRewrite(s.borrowed+bytes) {
		return false
	}
	s.borrowed = max(s.borrowed+bytes, 0)
	return true
}

// RoomForLogs reports whether a node may create that many logs. They may take the space above the floor, or half of that
// above its last quarter.
func (d DiskState) RoomForLogs(logs int, segmentBytes int64) bool {
	const firstGrowth, manifest = 64 << 10, 4 << 10
	return d.Floor == 0 || int64(logs)*(min(firstGrowth, segmentBytes)+manifest) <= max(d.Free-d.Floor, (d.Free-d.Floor/4)/2)
}

// Refusal is the error for a client whose request would use the disk. It is transient if another node may take over.
func (s *Space) Refusal(othersMay bool) *wire.Error {
	e := &wire.Error{Code: wire.CodeOverloaded, Bits: wire.ErrorRetriable, RetryAfter: spaceInterval, Value: uint64(s.floor.Load()),
		Message: s.state().Why() + "; nothing is stored until then"}
	if s.Stays.Load() && !othersMay {
		e.Detail = wire.DetailDiskFull
	}
	return e
}

// DiskState is the state of the disk.
type DiskState struct {
	Free, Total int64 // bytes
	Floor       int64 // bytes that stay free
	Resume      int64 // bytes that must be free before publishes go on; more than Floor
	Full        bool  // publishes are refused
}

// Why says why publishes are refused, and when they go on.
func (d DiskState) Why() string {
	if d.Free >= d.Resume { // in a burst, publishes are refused before a look has confirmed that the disk is full
		return fmt.Sprintf("the disk may be almost full: %d bytes were free before the last publishes, and %d are kept free; publishes resume after the next check", d.Free, d.Floor)
	}
	return fmt.Sprintf("the disk is almost full: %d bytes are free; publishes resume when %d are (%d are kept free)", d.Free, d.Resume, d.Floor)
}

// State is the state of the disk at the last look, for metrics and readiness.
func (dk *Disk) State() DiskState { return dk.Space.state() }

func (s *Space) state() DiskState {
	return DiskState{Free: s.Free.Load(), Total: s.total.Load(), Floor: s.floor.Load(), Resume: s.resume.Load(), Full: s.Full.Load()}
}

// openSpace looks at the disk for the first time.
func (dk *Disk) openSpace() (err error) {
	dk.Space.look = make(chan struct{}, 1)
	dk.Data.reserve.space.Store(&dk.Space)
	dk.Space.identity, err = os.Stat(dk.Data.Dir)
	if err != nil {
		return err
	}
	if err := dk.lookAtDisk(); err != nil {
		return err
	}
	if err := dk.keepReserve(); err != nil {
		dk.Log.Warn("the reserve for deletions could not be made", zap.Error(err))
	}
	return nil
}

// WatchDisk looks at the disk until the node stops.
func (dk *Disk) WatchDisk() {
	tick := time.NewTicker(spaceInterval)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-dk.Space.look:
		case <-dk.Ctx.Done():
			return
		}
		err := dk.sameDisk()
		if err == nil {
			err = dk.lookAtDisk()
		}
		if err == nil {
			err = dk.keepReserve()
		}
		if errors.Is(err, env.ErrDataDirLost) || errors.Is(err, env.ErrReadOnly) {
			dk.Fatal(err)
			return
		}
		if err != nil {
			dk.Log.Warn("the state of the disk cannot be read", zap.Error(err)) // if something is wrong, a write will fail
		}
	}
}

// sameDisk returns an error if the data directory is not the one that was opened. Open files live on after they were removed or unmounted,
// but nobody would find records that are acknowledged into them.
func (dk *Disk) sameDisk() error {
	now, err := os.Stat(dk.Data.Dir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("%w: %s is gone", env.ErrDataDirLost, dk.Data.Dir)
	case err != nil:
		return err
	case !os.SameFile(now, dk.Space.identity):
		return fmt.Errorf("%w: another directory has taken the place of %s", env.ErrDataDirLost, dk.Data.Dir)
	}
	if sys.ReadOnly(dk.Data.Dir) {
		return fmt.Errorf("%w: %s", env.ErrReadOnly, dk.Data.Dir)
	}
	return dk.sameWAL()
}

// lookAtDisk decides whether the node takes publishes.
func (dk *Disk) lookAtDisk() error {
	s := &dk.Space
	began := s.beginLook()
	// Read before free: so what is written meanwhile counts twice, and is never missed.
	admitted := dk.Budget.Used() + dk.Memory.LargeIn.Used() + dk.WAL.Stats().Buffered
	free, total, err := dk.Data.Fs.Space()
	if err != nil {
		return err
	}
	dk.NoInodes.Store(sys.OutOfInodes(dk.Data.Dir))
	floor := dk.Config().MinFree
	switch {
	case floor == 0:
		floor = min(total/20, 1<<30)
	case floor < 0:
		floor = 0
	}
	room := s.endLook(began, free, total, floor, admitted)
	full := floor > 0 && (room <= 0 || dk.wasFull && room < floor/resumeShare)
	if full {
		dk.Pool.Shrink()
	}
	s.Full.Store(full)
	told := dk.wasFull
	dk.wasFull = full
	if !told {
		s.since = time.Now()
	}
	s.Stays.Store(full && time.Since(s.since) >= stayTime)
	switch {
	case full && !told:
		dk.Log.Error("the disk is almost full: publishes are refused, reads and deletes continue. Free space, or delete or shorten streams",
			zap.Stringer("id", explain.DiskAlmostFull), zap.Int64("free", free), zap.Int64("kept", floor), zap.Int64("resume", s.resume.Load()), zap.Int64("total", total))
	case !full && told:
		dk.Log.Info("there is space again: publishes are taken", zap.Int64("free", free), zap.Int64("kept", floor))
	}
	if now, soon := time.Now(), s.newLead.Swap(false); full && dk.Clustered && (soon || now.Sub(dk.gaveAway) >= giveAwayAgain) {
		dk.gaveAway = now
		dk.Requests.Go(func() { dk.OnFull(dk.Ctx) }) // another node may have room
	}
	return nil
}

// LeadsNewPartition has a full node hand over its leaderships at the next look at the disk, so that the first publish
// to a new stream does not wait for giveAwayAgain.
func (dk *Disk) LeadsNewPartition() { dk.Space.newLead.Store(true) }

// giveAwayAgain is how often a node without space hands its leaderships to others. A transfer can fail, and a leadership can come back. If no
// node has space, they pass the leaderships around, which does no harm at this pace.
const giveAwayAgain = 10 * time.Second
