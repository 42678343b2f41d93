//go:build sim

package sim

import (
	"math/rand/v2"
	"syscall"
	"time"

	"github.com/tidewire/tidewire/internal/testing/crashfs"
)

// diskBytes is the size of each disk.
const diskBytes = 1 << 40

// Disk is the disk of a machine. It outlasts the processes that use it, and so do its faults.
type Disk struct {
	// SyncTime is the mean time of a sync. Reads and writes use the page cache, and take no time.
	SyncTime time.Duration
	// IOPS is the most syncs a second. With 0 there is no limit.
	IOPS int
	// BytesPerSecond is how fast the disk stores writes. A sync waits for all earlier ones. With 0 there is no limit.
	BytesPerSecond int
	// Hung keeps syncs from returning.
	Hung bool
	// OnStep is called before each change, unless it is nil. It may crash the machine. An error makes the change
	// fail, except for the sync of a file with votes.
	OnStep func(op crashfs.Op, name string) error

	mount  *mount // of the running process, or of the next one
	device queue
	limit  int64 // the bytes that the files may have; 0: diskBytes
}

// Image is the content of a disk.
type Image struct {
	files *crashfs.FS
	votes votes
}

// NewDisk returns an empty disk.
func NewDisk() *Disk {
	d := new(Disk)
	d.Wipe()
	return d
}

// Dir is the data directory for the next process. It changes with each crash.
func (d *Disk) Dir() string { return d.mount.dir }

// Files returns all files but those with votes, for a test that examines or corrupts them.
func (d *Disk) Files() *crashfs.FS { return d.mount.FS }

// Crash takes the disk away from its process. A power cut also keeps, loses or tears each write that was not synced.
func (d *Disk) Crash(powerOff bool) {
	if powerOff {
		d.Restore(d.Snapshot())
		return
	}
	old := d.mount
	d.Restore(Image{files: old.FS, votes: old.readVotes()})
	old.useCopy()
}

// Snapshot returns what a power cut would leave.
func (d *Disk) Snapshot() Image {
	seed := []uint64{0, 1, rand.Uint64(), rand.Uint64()}[rand.N(4)] // 0 loses everything, and 1 nothing
	return Image{files: d.mount.Image(seed), votes: d.mount.readVotes().afterPowerCut()}
}

// Restore replaces the content of the disk, and takes over the image. No process may run.
func (d *Disk) Restore(im Image) {
	if d.mount != nil {
		delete(mounts, d.mount.dir)
		d.mount.disk = new(Disk)
	}
	d.mount = &mount{FS: im.files, disk: d, dir: im.votes.write(), votes: im.votes}
	mounts[d.mount.dir] = d.mount
}

// Wipe empties the disk. No process may run.
func (d *Disk) Wipe() { d.Restore(Image{files: crashfs.New(), votes: votes{}}) }

// Fill simulates another program that fills the disk until only free bytes remain. A write that needs more fails.
func (d *Disk) Fill(free int64) { d.limit = d.mount.used() + free }

// Unfill ends Fill.
func (d *Disk) Unfill() { d.limit = 0 }

func (d *Disk) free() int64 {
	if d.limit == 0 {
		return diskBytes
	}
	return max(d.limit-d.mount.used(), 0)
}

// step runs before each change to the disk. It makes a sync take time, and injects faults. grows is the space that the
// change needs. The process may crash during the step, and then m has another disk and other files.
func (m *mount) step(op crashfs.Op, name string, grows int64) error {
	if d := m.disk; op == crashfs.OpSync || op == crashfs.OpSyncDir {
		wait := d.SyncTime*3/4 + rand.N(d.SyncTime/2+1)
		if d.IOPS > 0 {
			wait += d.device.take(time.Second / time.Duration(d.IOPS))
		}
		time.Sleep(wait)
		for m.disk.Hung {
			time.Sleep(100 * time.Millisecond)
		}
	}
	if grows > 0 && grows > m.disk.free() {
		return syscall.ENOSPC
	}
	if m.disk.OnStep != nil {
		return m.disk.OnStep(op, name)
	}
	return nil
}
