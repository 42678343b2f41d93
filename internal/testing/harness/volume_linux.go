package harness

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// Volume is a file system on a loop device. If it is ext4, a test can cut its power.
//
// For a power cut the test calls the ioctl EXT4_IOC_SHUTDOWN with NOLOGFLUSH (fs/ext4/ioctl.c). From then on every call
// fails with EIO, and neither dirty pages nor the journal in memory reach the device. After the next mount the file
// system has everything that was synced, and whatever else the kernel had already written. A machine finds the same
// after it has lost power, if its disk honours flushes.
type Volume struct {
	t       testing.TB
	dir     string // with the image and the mount point
	kind    string // a key of fileSystems
	loop    *os.File
	mounted bool

	suspended bool
}

const (
	ext4Shutdown           = 0x8004587d // EXT4_IOC_SHUTDOWN, _IOR('X', 125, __u32)
	ext4ShutdownNoLogFlush = 2          // EXT4_GOING_FLAGS_NOLOGFLUSH

	fsFreeze = 0xc0045877 // FIFREEZE, _IOWR('X', 119, int)
	fsThaw   = 0xc0045878 // FITHAW

	unmountTime = 60 * time.Second
)

// fileSystems has the package with mkfs for each kind of volume, and its options.
var fileSystems = map[string]struct {
	tools   string
	options []string
}{
	// mkfs writes the inode tables and the journal now, so that no background thread writes them later.
	"ext4": {"e2fsprogs", []string{"-F", "-L", "tidewire-test", "-m", "0",
		"-E", "lazy_itable_init=0,lazy_journal_init=0,nodiscard", "-J", "size=4"}},
	"xfs":   {tools: "xfsprogs"},
	"btrfs": {tools: "btrfs-progs"},
}

// NewVolume makes and mounts an ext4 volume of the given size. Its image is sparse. The volume is removed after the test.
//
// The test fails unless it runs as root and has loop devices and mkfs.ext4.
func NewVolume(t testing.TB, bytes int64) *Volume {
	t.Helper()
	return NewVolumeOf(t, "ext4", bytes)
}

// NewVolumeOf is NewVolume for "ext4", "xfs" or "btrfs".
func NewVolumeOf(t testing.TB, kind string, bytes int64) *Volume {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Fatal("the test mounts file systems, so it must run as root; without the tag faults it does not run")
	}
	if _, err := exec.LookPath("mkfs." + kind); err != nil {
		t.Fatalf("the test needs mkfs.%s: install the package %s", kind, fileSystems[kind].tools)
	}
	dir, err := os.MkdirTemp("", "volume-")
	if err != nil {
		t.Fatal(err)
	}
	v := &Volume{t: t, dir: dir, kind: kind}
	t.Cleanup(func() {
		if err := errors.Join(v.close(), v.remove()); err != nil {
			t.Errorf("volume: %v", err)
		}
	})
	if err := v.format(bytes); err != nil {
		t.Fatalf("volume: %v", err)
	}
	v.Mount()
	return v
}

// Dir returns the directory on which the file system is mounted.
func (v *Volume) Dir() string { return filepath.Join(v.dir, "mnt") }

func (v *Volume) format(bytes int64) error {
	image := filepath.Join(v.dir, "image")
	f, err := os.OpenFile(image, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := f.Truncate(bytes); err != nil {
		return err
	}
	mkfs := exec.Command("mkfs."+v.kind, slices.Concat(fileSystems[v.kind].options, []string{"-q", image})...)
	if out, err := mkfs.CombinedOutput(); err != nil {
		return fmt.Errorf("mkfs.%s: %w\n%s", v.kind, err, out)
	}
	if err := os.Mkdir(v.Dir(), 0o755); err != nil {
		return err
	}
	v.loop, err = attachLoop(f)
	return err
}

// attachLoop attaches f to a free loop device. The device releases f when it is closed and unmounted, also if the
// process is killed.
func attachLoop(f *os.File) (*os.File, error) {
	control, err := os.OpenFile("/dev/loop-control", os.O_RDWR, 0)
	if err != nil {
		return nil, fmt.Errorf("no loop devices: %w", err)
	}
	defer control.Close()
	for {
		n, err := unix.IoctlRetInt(int(control.Fd()), unix.LOOP_CTL_GET_FREE)
		if err != nil {
			return nil, fmt.Errorf("LOOP_CTL_GET_FREE: %w", err)
		}
		dev, err := os.OpenFile(fmt.Sprintf("/dev/loop%d", n), os.O_RDWR, 0)
		if err != nil {
			return nil, err
		}
		cfg := unix.LoopConfig{Fd: uint32(f.Fd()), Info: unix.LoopInfo64{Flags: unix.LO_FLAGS_AUTOCLEAR}}
		err = unix.IoctlLoopConfigure(int(dev.Fd()), &cfg)
		if err == nil {
			return dev, nil
		}
		_ = dev.Close()
		if !errors.Is(err, unix.EBUSY) { // EBUSY: another process was faster
			return nil, fmt.Errorf("LOOP_CONFIGURE: %w", err)
		}
	}
}

// Mount mounts the file system. After a power cut the kernel replays the journal.
func (v *Volume) Mount() {
	v.t.Helper()
	if err := unix.Mount(v.loop.Name(), v.Dir(), v.kind, unix.MS_NOATIME, ""); err != nil {
		v.t.Fatalf("mount %s: %v", v.loop.Name(), err)
	}
	v.mounted = true
}

// Unmount waits until no process uses the file system, and unmounts it.
func (v *Volume) Unmount() {
	v.t.Helper()
	if err := v.unmount(); err != nil {
		v.t.Fatal(err)
	}
}

func (v *Volume) unmount() error {
	if !v.mounted {
		return nil
	}
	if err := unmountPath(v.Dir()); err != nil {
		return err
	}
	v.mounted = false
	return v.awaitClosed()
}

// awaitClosed waits until the kernel has closed the file system, which can be later than the unmount: a process that
// has a copy of all mounts, such as `ip -n`, also has this one. Mounted again before that, the file system would still
// be the one whose power was cut.
func (v *Volume) awaitClosed() error {
	again := time.NewTicker(time.Millisecond)
	defer again.Stop()
	for deadline := time.Now().Add(unmountTime); ; <-again.C {
		err := v.checkUnused()
		if err == nil {
			return nil
		}
		if !errors.Is(err, unix.EBUSY) || time.Now().After(deadline) {
			return fmt.Errorf("another process has a copy of the mount %s: %w", v.Dir(), err)
		}
	}
}

// checkUnused returns EBUSY while a file system uses the device. No test forks meanwhile: the child would keep the
// exclusive descriptor until its exec, and a mount would fail.
func (v *Volume) checkUnused() error {
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	f, err := os.OpenFile(v.loop.Name(), os.O_RDONLY|unix.O_EXCL, 0)
	if err != nil {
		return err
	}
	return f.Close()
}

// unmountPath tries again until the last file is closed. The kernel closes the files of a killed process some time
// after its end, without an event.
func unmountPath(path string) error {
	again := time.NewTicker(time.Millisecond)
	defer again.Stop()
	for deadline := time.Now().Add(unmountTime); ; <-again.C {
		err := unix.Unmount(path, 0)
		if err == nil {
			return nil
		}
		if !errors.Is(err, unix.EBUSY) || time.Now().After(deadline) {
			return fmt.Errorf("unmount %s: %w", path, err)
		}
	}
}

// Cut cuts the power. The test must then end the process that uses the disk, and call Unmount and Mount.
func (v *Volume) Cut() {
	v.t.Helper()
	f, err := os.Open(v.Dir())
	if err != nil {
		v.t.Fatal(err)
	}
	defer f.Close()
	if err := unix.IoctlSetPointerInt(int(f.Fd()), ext4Shutdown, ext4ShutdownNoLogFlush); err != nil {
		v.t.Fatalf("EXT4_IOC_SHUTDOWN: %v", err)
	}
}

// Suspend makes every write and sync wait until Resume or the end of the test, like a disk that does not answer.
func (v *Volume) Suspend() {
	v.t.Helper()
	v.freeze(fsFreeze)
	v.suspended = true
	v.t.Cleanup(v.Resume) // runs before the node's cleanup: while the disk is suspended, not even SIGKILL ends the node
}

// Resume undoes Suspend.
func (v *Volume) Resume() {
	v.t.Helper()
	if v.suspended {
		v.freeze(fsThaw)
	}
	v.suspended = false
}

func (v *Volume) freeze(request uint) {
	v.t.Helper()
	f, err := os.Open(v.Dir())
	if err != nil {
		v.t.Fatal(err)
	}
	defer f.Close()
	if err := unix.IoctlSetInt(int(f.Fd()), request, 0); err != nil {
		v.t.Fatalf("suspend or resume %s: %v", v.Dir(), err)
	}
}

// Sync writes all dirty data to the disk.
func (v *Volume) Sync() {
	v.t.Helper()
	f, err := os.Open(v.Dir())
	if err != nil {
		v.t.Fatal(err)
	}
	defer f.Close()
	if err := unix.Syncfs(int(f.Fd())); err != nil {
		v.t.Fatalf("syncfs: %v", err)
	}
}

// Free returns how many bytes a process can still write.
func (v *Volume) Free() int64 {
	v.t.Helper()
	var st unix.Statfs_t
	if err := unix.Statfs(v.Dir(), &st); err != nil {
		v.t.Fatal(err)
	}
	return int64(st.Bavail) * int64(st.Frsize)
}

func (v *Volume) close() error {
	err := v.unmount()
	if v.loop != nil {
		err = errors.Join(err, v.loop.Close())
	}
	return err
}

// remove does not use RemoveAll, because that would delete the files in the file system if it were still mounted.
func (v *Volume) remove() error {
	for _, name := range []string{v.Dir(), filepath.Join(v.dir, "image")} {
		if err := os.Remove(name); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	return os.Remove(v.dir)
}
