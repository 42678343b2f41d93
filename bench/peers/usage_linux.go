package main

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// usage is the consumption of some processes, and of the disk with their data.
type usage struct {
	CPU              []time.Duration // user and system time of each process
	Resident         int64           // bytes of memory in use now
	Anonymous        int64           // part of Resident that is not backed by files
	Largest          int64           // the highest resident memory of one process
	LargestAnonymous int64           // the highest anonymous memory of one process
	Device           int64           // bytes written to the disk by all processes; -1 if unknown
}

// since returns the CPU time that the processes have used since before, and the time of the busiest one.
func (u usage) since(before usage) (total, busiest time.Duration) {
	for i, now := range u.CPU {
		used := now - before.CPU[i]
		total += used
		busiest = max(busiest, used)
	}
	return total, busiest
}

// measureUsage returns the current usage. It first syncs the file system of dir.
func measureUsage(pids []int, dir string) (u usage, err error) {
	u.CPU, err = cpuOfEach(pids)
	if err != nil {
		return u, err
	}
	for _, pid := range pids {
		before := u // the sums without this process
		if err := u.addMemory(pid); err != nil {
			return u, err
		}
		u.Largest = max(u.Largest, u.Resident-before.Resident)
		u.LargestAnonymous = max(u.LargestAnonymous, u.Anonymous-before.Anonymous)
	}
	u.Device, err = deviceWritten(dir)
	return u, err
}

func cpuOfEach(pids []int) (all []time.Duration, err error) {
	for _, pid := range pids {
		cpu, err := cpuOf(pid)
		if err != nil {
			return nil, err
		}
		all = append(all, cpu)
	}
	return all, nil
}

// addMemory adds the resident and anonymous memory of a process to u.
func (u *usage) addMemory(pid int) error {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return err
	}
	for line := range bytes.Lines(status) {
		for name, to := range map[string]*int64{"VmRSS:": &u.Resident, "RssAnon:": &u.Anonymous} {
			if rest, ok := bytes.CutPrefix(line, []byte(name)); ok {
				n, err := strconv.ParseInt(string(bytes.Fields(rest)[0]), 10, 64)
				if err != nil {
					return err
				}
				*to += n << 10
			}
		}
	}
	return nil
}

// cpuOf reads the CPU clock of a process, which has a resolution of nanoseconds (clock_getcpuclockid(3)).
func cpuOf(pid int) (time.Duration, error) {
	const schedClock = 2
	var ts unix.Timespec
	if err := unix.ClockGettime(int32(^pid)<<3|schedClock, &ts); err != nil {
		return 0, fmt.Errorf("CPU clock of process %d: %w", pid, err)
	}
	return time.Duration(ts.Nano()), nil
}

// deviceWritten syncs the file system of dir and returns how many bytes its block device has written, or -1 if there is
// no such device.
func deviceWritten(dir string) (int64, error) {
	d, err := os.Open(dir)
	if err != nil {
		return 0, err
	}
	defer d.Close()
	if err := unix.Syncfs(int(d.Fd())); err != nil {
		return 0, err
	}
	var st unix.Stat_t
	if err := unix.Fstat(int(d.Fd()), &st); err != nil {
		return 0, err
	}
	b, err := os.ReadFile(fmt.Sprintf("/sys/dev/block/%d:%d/stat", unix.Major(st.Dev), unix.Minor(st.Dev)))
	if errors.Is(err, fs.ErrNotExist) {
		return -1, nil
	}
	if err != nil {
		return 0, err
	}
	const sectorsWrittenField = 6 // Documentation/block/stat.rst
	const sectorBytes = 512
	n, err := strconv.ParseInt(string(bytes.Fields(b)[sectorsWrittenField]), 10, 64)
	return n * sectorBytes, err
}

// dropCaches empties the page cache, so that the next read comes from the disk.
func dropCaches() error {
	unix.Sync()
	return os.WriteFile("/proc/sys/vm/drop_caches", []byte("3"), 0)
}

// killWithParent makes the kernel kill the process when the thread that starts it ends.
func killWithParent(cmd *exec.Cmd) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
}
