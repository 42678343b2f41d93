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

// Space keeps a part of the disk free, called the floor. The node refuses publishes before they would use the floor, so
// that everything else has room: Raft, the catalog, retention, deletes, and publishes that were admitted before.
//
// WatchDisk checks the free space regularly. Between two checks, CountWrite counts what is written.
type Space struct {
	Full atomic.Bool // publishes are refused
	// Stays says that publishes have been refused for stayTime, so neither a burst nor a change of the leader explains
	// it.
	Stays   atomic.Bool
	Free    atomic.Int64 // bytes free at the last check
	newLead atomic.Bool  // see LeadsNewPartition
	total   atomic.Int64
	floor   atomic.Int64 // bytes that stay free; 0: none
	// resume is the bytes that must be free before publishes resume: the floor, what is about to be taken, and a
	// margin.
	resume    atomic.Int64
	step      atomic.Int64  // half the floor: about how much may be written before the next check
	left      atomic.Int64  // what may still be written of step; negative if the check is late
	grace     atomic.Int64  // how far left may fall below 0: step, or half the space above the floor if that is more
	checkSoon chan struct{} // asks WatchDisk for a check
	since     time.Time     // when the disk became full; only checkSpace uses it
	identity  fs.FileInfo   // of the data directory

	mu       sync.Mutex // guards the fields below; never held for long
	room     int64      // bytes free above the floor at the last check, less what had been admitted by then
	reserved int64      // bytes that the WAL is about to take
	released int64      // bytes that the WAL took or gave up since the last check began: room may not show them
	borrowed int64      // see Borrow
}

// spaceInterval is how often the node checks the free space if nothing is written. It also checks whenever publishes
// have written a fraction of the floor's size. So it soon notices a burst, or another program that fills the disk.
const spaceInterval = time.Second

// StateAge is how old Disk.State is at most, unless the disk hangs.
const StateAge = 2 * spaceInterval

// stayTime is how long a disk must be full before Space.Stays is set.
const stayTime = 2 * spaceInterval

// resumeShare sets the hysteresis: publishes resume when floor/resumeShare bytes are free above the floor. Otherwise
// they would stop and resume all the time.
const resumeShare = 8

// frameCost is about what storage adds to the bytes of a batch. Most entries hold several batches.
const frameCost = 64

// CountWrite counts bytes that are about to be written: an admitted batch, or space that a log takes in advance. Event
// loops call it, and logs when they write.
func (s *Space) CountWrite(bytes int64) {
	step := s.step.Load()
	if step == 0 {
		return
	}
	left := s.left.Add(-bytes - frameCost)
	if left < step/2 {
		// Ask for the next check while half of the step is left, so that it can finish before the step is used up.
		env.Signal(s.checkSoon)
	}
	if left < -s.grace.Load() {
		// The check is late, and the writes since the last one may have reached the floor. Refuse publishes until a
		// check has measured the disk.
		s.Full.Store(true)
	}
}

// ranOut refuses publishes until the next check, because a write has found no space.
func (s *Space) ranOut() {
	s.Full.Store(true)
	env.Signal(s.checkSoon)
}

// diskObserver counts the space that logs take in advance, before publishes fill it. Hundreds of partitions may do that
// in one moment.
type diskObserver struct {
	storage.Observer
	space *Space
}

// Grew implements storage.Observer.
func (o diskObserver) Grew(bytes int64) { o.space.CountWrite(bytes) }

// Reserve implements storage.Space. Publishes come before the WAL, so it grows only if as much as the floor stays free
// above it.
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

// spareLocked returns the bytes above the floor that the WAL has not reserved or taken since the last check.
func (s *Space) spareLocked() int64 { return s.room - s.reserved - s.released }

// checkStart has the counters at the beginning of a check, before the file system was asked.
type checkStart struct{ left, released int64 }

func (s *Space) beginCheck() checkStart {
	s.mu.Lock()
	defer s.mu.Unlock()
	return checkStart{left: s.left.Load(), released: s.released}
}

// endCheck stores the free space that the file system reported after beginCheck, and returns the bytes that are left
// above the floor. admitted is the bytes of publishes that are admitted but may not be written yet.
//
// free may or may not include what was reserved, released or admitted meanwhile. endCheck subtracts those bytes in any
// case: they may count twice until the next check, but are never missed.
func (s *Space) endCheck(began checkStart, free, total, floor, admitted int64) (room int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.total.Store(total)
	s.Free.Store(free)
	s.floor.Store(floor)
	// The file system's answer includes what was released before the check began. Later releases still count.
	s.released -= began.released
	s.room = free - floor - admitted
	room = s.spareLocked()
	if room >= floor/resumeShare {
		// There is room for publishes again, so the limit of Borrow starts over.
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
	// Normally a rewrite may use half of the floor. On a full disk, or beyond that half, it must need less than a
	// quarter of the free space.
	if !s.Full.Load() && bytes <= free-s.floor.Load()/2 {
		return true
	}
	return free > 4*bytes
}

// Borrow reports whether a replica may add that many bytes to a full disk, and counts them if so. A negative number
// gives bytes back. Until there is room again, all replicas together get at most a quarter of the free space.
func (s *Space) Borrow(bytes int64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if bytes > 0 && !s.RoomToRewrite(s.borrowed+bytes) {
		return false
	}
	s.borrowed = max(s.borrowed+bytes, 0)
	return true
}

// RoomForLogs reports whether a node may create that many logs. They may take all space above the floor, or half of the
// space above a quarter of the floor, whichever is more.
func (d DiskState) RoomForLogs(logs int, segmentBytes int64) bool {
	const firstGrowth, manifest = 64 << 10, 4 << 10
	needed := int64(logs) * (min(firstGrowth, segmentBytes) + manifest)
	available := max(d.Free-d.Floor, (d.Free-d.Floor/4)/2)
	return d.Floor == 0 || needed <= available
}

// Refusal returns the error for a client whose request would use the full disk. othersMay says that another node may
// take over. Without that, a disk that stays full is reported as wire.DetailDiskFull.
func (s *Space) Refusal(othersMay bool) *wire.Error {
	e := &wire.Error{
		Code:       wire.CodeOverloaded,
		Bits:       wire.ErrorRetriable,
		RetryAfter: spaceInterval,
		Value:      uint64(s.floor.Load()),
		Message:    s.state().Why() + "; nothing is stored until then",
	}
	if s.Stays.Load() && !othersMay {
		e.Detail = wire.DetailDiskFull
	}
	return e
}

// DiskState is the state of the disk.
type DiskState struct {
	Free, Total int64 // bytes
	Floor       int64 // bytes that stay free
	Resume      int64 // bytes that must be free before publishes resume; more than Floor
	Full        bool  // publishes are refused
}

// Why says why publishes are refused, and when they resume.
func (d DiskState) Why() string {
	if d.Free >= d.Resume { // in a burst, publishes are refused before a check has confirmed that the disk is full
		return fmt.Sprintf(
			"the disk may be almost full: %d bytes were free before the last publishes, and %d are kept free; publishes resume after the next check", d.Free, d.Floor)
	}
	return fmt.Sprintf("the disk is almost full: %d bytes are free; publishes resume when %d are (%d are kept free)",
		d.Free, d.Resume, d.Floor)
}

// State is the state of the disk at the last check, for metrics and readiness.
func (dk *Disk) State() DiskState { return dk.Space.state() }

func (s *Space) state() DiskState {
	return DiskState{
		Free:   s.Free.Load(),
		Total:  s.total.Load(),
		Floor:  s.floor.Load(),
		Resume: s.resume.Load(),
		Full:   s.Full.Load(),
	}
}

// openSpace checks the free space for the first time, and creates the reserve.
func (dk *Disk) openSpace() (err error) {
	dk.Space.checkSoon = make(chan struct{}, 1)
	dk.Data.reserve.space.Store(&dk.Space)
	dk.Space.identity, err = os.Stat(dk.Data.Dir)
	if err != nil {
		return err
	}
	if err := dk.checkSpace(); err != nil {
		return err
	}
	if err := dk.keepReserve(); err != nil {
		dk.Log.Warn("the reserve for deletions could not be made", zap.Error(err))
	}
	return nil
}

// WatchDisk checks the data directory and its free space, until the node stops.
func (dk *Disk) WatchDisk() {
	tick := time.NewTicker(spaceInterval)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-dk.Space.checkSoon:
		case <-dk.Ctx.Done():
			return
		}
		err := dk.checkSameDir()
		if err == nil {
			err = dk.checkSpace()
		}
		if err == nil {
			err = dk.keepReserve()
		}
		if errors.Is(err, env.ErrDataDirLost) || errors.Is(err, env.ErrReadOnly) {
			dk.Fatal(err)
			return
		}
		if err != nil {
			// If something is wrong, a write will fail.
			dk.Log.Warn("the state of the disk cannot be read", zap.Error(err))
		}
	}
}

// checkSameDir returns an error if the data directory is not the one that was opened, or is read-only. Open files stay
// writable after they were removed or unmounted, but records that are acknowledged into them would be lost.
func (dk *Disk) checkSameDir() error {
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
	return dk.checkWALExists()
}

// checkSpace measures the free space, and decides whether the node accepts publishes.
func (dk *Disk) checkSpace() error {
	s := &dk.Space
	began := s.beginCheck()
	// Read this before the free space, so that bytes written in between count twice, and are never missed.
	admitted := dk.Budget.Used() + dk.Memory.LargeIn.Used() + dk.WAL.Stats().Buffered
	free, total, err := dk.Data.Fs.Space()
	if err != nil {
		return err
	}
	dk.NoInodes.Store(sys.OutOfInodes(dk.Data.Dir))
	floor := dk.Config().MinFree
	switch {
	case floor == 0:
		// The default is 5% of the disk, and at most 1 GiB.
		floor = min(total/20, 1<<30)
	case floor < 0:
		// A negative setting turns the floor off.
		floor = 0
	}
	room := s.endCheck(began, free, total, floor, admitted)
	// A disk that was full stays so until it has a margin above the floor; see resumeShare.
	belowResume := dk.wasFull && room < floor/resumeShare
	full := floor > 0 && (room <= 0 || belowResume)
	if full {
		dk.Pool.Shrink()
	}
	s.Full.Store(full)
	wasFull := dk.wasFull
	dk.wasFull = full
	if !wasFull {
		s.since = time.Now()
	}
	s.Stays.Store(full && time.Since(s.since) >= stayTime)
	switch {
	case full && !wasFull:
		dk.Log.Error(
			"the disk is almost full: publishes are refused, reads and deletes continue. Free space, or delete or shorten streams",
			zap.Stringer("id", explain.DiskAlmostFull), zap.Int64("free", free), zap.Int64("kept",
				floor), zap.Int64("resume", s.resume.Load()), zap.Int64("total", total))
	case !full && wasFull:
		dk.Log.Info("there is space again: publishes are taken", zap.Int64("free", free), zap.Int64("kept", floor))
	}
	now := time.Now()
	hasNewLeadership := s.newLead.Swap(false)
	if full && dk.Clustered && (hasNewLeadership || now.Sub(dk.lastHandOver) >= handOverInterval) {
		dk.lastHandOver = now
		dk.Requests.Go(func() { dk.OnFull(dk.Ctx) }) // another node may have room
	}
	return nil
}

// LeadsNewPartition has a full node hand over its leaderships at the next check, so that the first publish
// to a new stream does not wait for handOverInterval.
func (dk *Disk) LeadsNewPartition() { dk.Space.newLead.Store(true) }

// handOverInterval is how often a node without space hands its leaderships to others. A transfer can fail, and a
// leadership can come back. If no node has space, they pass the leaderships around, which does no harm at this pace.
const handOverInterval = 10 * time.Second
