package main

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"
)

// syncTracepoints has, for each file system, the tracepoint that fsync, fdatasync and writes with O_SYNC pass.
var syncTracepoints = map[int64]string{
	unix.EXT4_SUPER_MAGIC: "ext4/ext4_sync_file_enter",
	unix.XFS_SUPER_MAGIC:  "xfs/xfs_file_fsync",
}

// syncCounter counts the fsync calls of processes. The kernel does the counting, so the count means the same for every
// server. A syncCounter holds a perf event for each thread. Threads that start later inherit the event.
type syncCounter []*os.File

// countSyncs starts to count the syncs of the processes on file systems of the same type as that of dir. It needs root.
func countSyncs(pids []int, dir string) (c syncCounter, err error) {
	attr := unix.PerfEventAttr{Type: unix.PERF_TYPE_TRACEPOINT, Bits: unix.PerfBitInherit}
	attr.Size = uint32(unsafe.Sizeof(attr))
	attr.Config, err = syncTracepoint(dir)
	if err != nil {
		return nil, err
	}
	for _, pid := range pids {
		threads, err := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid))
		if err != nil {
			c.close()
			return nil, err
		}
		for _, thread := range threads {
			tid, _ := strconv.Atoi(thread.Name())                                        // always a number
			fd, err := unix.PerfEventOpen(&attr, tid, -1, -1, unix.PERF_FLAG_FD_CLOEXEC) // on any CPU, in no group
			switch {
			case err == nil:
				c = append(c, os.NewFile(uintptr(fd), "sync counter"))
			case !errors.Is(err, unix.ESRCH): // ESRCH: the thread has ended
				c.close()
				return nil, fmt.Errorf("perf_event_open: %w", err)
			}
		}
	}
	return c, nil
}

// count returns the number of syncs so far.
func (c syncCounter) count() (sum uint64, err error) {
	for _, event := range c {
		var n uint64
		if err := binary.Read(event, binary.NativeEndian, &n); err != nil {
			return 0, err
		}
		sum += n
	}
	return sum, nil
}

func (c syncCounter) close() {
	for _, event := range c {
		_ = event.Close()
	}
}

// syncTracepoint returns the id of the tracepoint for dir. It reads it from a mount of tracefs that only this call sees,
// because not every machine has one.
func syncTracepoint(dir string) (uint64, error) {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return 0, err
	}
	name, ok := syncTracepoints[int64(st.Type)]
	if !ok {
		return 0, fmt.Errorf("%s is not on ext4 or XFS", dir)
	}
	fs, err := unix.Fsopen("tracefs", unix.FSOPEN_CLOEXEC)
	if err != nil {
		return 0, fmt.Errorf("open tracefs: %w", err)
	}
	defer unix.Close(fs)
	if err := unix.FsconfigCreate(fs); err != nil {
		return 0, fmt.Errorf("open tracefs: %w", err)
	}
	mount, err := unix.Fsmount(fs, unix.FSMOUNT_CLOEXEC, unix.MOUNT_ATTR_RDONLY)
	if err != nil {
		return 0, fmt.Errorf("mount tracefs: %w", err)
	}
	defer unix.Close(mount)
	id, err := os.ReadFile(fmt.Sprintf("/proc/self/fd/%d/events/%s/id", mount, name))
	if err != nil {
		return 0, err
	}
	return strconv.ParseUint(strings.TrimSpace(string(id)), 10, 64)
}
