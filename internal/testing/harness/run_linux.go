package harness

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// ownMounts is set while the test program starts again with mounts of its own.
const ownMounts = "TIDEWIRE_OWN_MOUNTS"

// namespaces is where `ip netns` keeps the names of network namespaces.
const namespaces = "/run/netns"

// newRun makes a directory for the temporary files of this process, and removes those of processes that have ended.
func newRun(base string) (dir string, end func() error, err error) {
	if err := isolate(); err != nil {
		return "", nil, fmt.Errorf("own mounts: %w", err)
	}
	all, err := os.OpenFile(filepath.Join(base, "lock"), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return "", nil, err
	}
	defer all.Close()
	// Another process may just make its directory, or remove one.
	if err := unix.Flock(int(all.Fd()), unix.LOCK_EX); err != nil {
		return "", nil, err
	}
	if err := removeDeadRuns(base); err != nil {
		return "", nil, fmt.Errorf("remove what an earlier run has left: %w", err)
	}
	if dir, err = os.MkdirTemp(base, ""); err != nil {
		return "", nil, err
	}
	lock, err := lockDir(dir)
	if err != nil {
		return "", nil, err
	}
	return dir, func() error { return errors.Join(os.RemoveAll(dir), lock.Close()) }, nil
}

// isolate gives the process mounts of its own if it runs as root: its file systems and the names of its network
// namespaces. The kernel removes them when the last process of the run has ended, also after a kill. And no other
// process can copy the mounts: a container that starts after a power cut would otherwise keep the old file system
// alive.
func isolate() error {
	if os.Geteuid() != 0 {
		return nil
	}
	if os.Getenv(ownMounts) == "" {
		// Linux gives the new mounts to one thread. The program then starts again in it, with the same process id.
		runtime.LockOSThread()
		if err := unix.Unshare(unix.CLONE_NEWNS); err != nil {
			runtime.UnlockOSThread()
			return nil // see below
		}
		return unix.Exec("/proc/self/exe", os.Args, append(os.Environ(), ownMounts+"=1"))
	}
	if err := os.Unsetenv(ownMounts); err != nil {
		return err
	}
	// Not every system lets root mount something. Most tests do not need that, and the others fail and say so.
	_ = unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, "")
	_ = os.MkdirAll(namespaces, 0o755)
	_ = unix.Mount("tidewire", namespaces, "tmpfs", 0, "")
	return nil
}

// lockDir marks a directory as used until this process ends.
func lockDir(dir string) (*os.File, error) {
	f, err := os.OpenFile(filepath.Join(dir, "lock"), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

func removeDeadRuns(base string) error {
	locks, err := filepath.Glob(filepath.Join(base, "*", "lock"))
	if err != nil {
		return err
	}
	for _, name := range locks {
		dir := filepath.Dir(name)
		lock, err := lockDir(dir)
		if errors.Is(err, unix.EWOULDBLOCK) {
			continue // its process runs
		}
		if err == nil {
			thaw(dir)
			err = errors.Join(os.RemoveAll(dir), lock.Close())
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// thaw resumes the disks of a run that was killed while one was suspended. Until then the processes that use the disk
// cannot end, and their mounts stay.
func thaw(dir string) {
	threads, _ := filepath.Glob("/proc/[0-9]*/task/*/mounts")
	for _, name := range threads {
		mounts, err := os.ReadFile(name)
		if err != nil || !strings.Contains(string(mounts), " "+dir+"/") {
			continue
		}
		for line := range strings.Lines(string(mounts)) {
			if f := strings.Fields(line); len(f) > 1 && strings.HasPrefix(f[1], dir+"/") {
				if disk, err := os.Open(filepath.Join(filepath.Dir(name), "root", f[1])); err == nil {
					_ = unix.IoctlSetInt(int(disk.Fd()), fsThaw, 0) // an error means that it is not suspended
					_ = disk.Close()
				}
			}
		}
	}
}

// ownerEnded reports whether a name begins with the id of a process that has ended.
func ownerEnded(name string) bool {
	id, _, _ := strings.Cut(name, "-")
	pid, err := strconv.Atoi(id)
	return err == nil && pid > 0 && errors.Is(unix.Kill(pid, 0), unix.ESRCH)
}
