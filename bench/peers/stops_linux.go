package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"strconv"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// stopsCommand is the argument that makes this binary a watcher: a process that detects when one core does not run at
// all (see Stops). It sleeps in a loop at real-time priority, and reports each late wake-up. No ordinary process can
// make it late, however busy the machine is.
const stopsCommand = "stops"

const watchInterval = 2 * time.Millisecond

// lateness is what a watcher writes for a late wake-up. The times are those of CLOCK_MONOTONIC.
type lateness struct{ From, To time.Duration }

// watchedCores returns the first four cores on which this process may run.
func watchedCores() (cores []int, err error) {
	var allowed unix.CPUSet
	err = unix.SchedGetaffinity(0, &allowed)
	for core := 0; len(cores) < min(4, allowed.Count()); core++ {
		if allowed.IsSet(core) {
			cores = append(cores, core)
		}
	}
	return cores, err
}

// watchStops starts to measure the stops of the machine, if on is set. end returns them, or nil.
func watchStops(ctx context.Context, on bool) (end func() (*Stops, error), err error) {
	if !on {
		return func() (*Stops, error) { return nil, nil }, nil
	}
	cores, err := watchedCores()
	if err != nil {
		return nil, err
	}
	watchers := make([]*watcher, len(cores))
	for i, core := range cores {
		watchers[i], err = startWatcher(ctx, core)
		if err != nil {
			for _, w := range watchers[:i] {
				_, _ = w.end()
			}
			return nil, err
		}
	}
	began := time.Now()
	return func() (*Stops, error) {
		measured := time.Since(began)
		late := make([][]span, len(watchers))
		errs := make([]error, len(watchers))
		for i, w := range watchers {
			late[i], errs[i] = w.end()
		}
		return stopsOf(late, measured), errors.Join(errs...)
	}, nil
}

// tryStops returns an error if stops cannot be measured here.
func tryStops(ctx context.Context) error {
	end, err := watchStops(ctx, true)
	if err == nil {
		_, err = end()
	}
	return err
}

// watcher is the process for one core. Its loop never yields, so Go's scheduler may never run another of its goroutines.
// That is why cores do not share a process, and why only a kill ends it.
type watcher struct {
	cmd *exec.Cmd
	out bytes.Buffer
}

// startWatcher returns when the watcher has its core and its priority.
func startWatcher(ctx context.Context, core int) (*watcher, error) {
	w := &watcher{cmd: selfCommand(ctx, stopsCommand, strconv.Itoa(core))}
	// Go's runtime must never take the processor from a watcher, which would then wait for an ordinary thread.
	w.cmd.Env = []string{"GODEBUG=asyncpreemptoff=1", "GOGC=off"}
	w.cmd.Stdout = &w.out
	stderr, err := w.cmd.StderrPipe()
	if err != nil {
		return nil, err
	}
	if err := w.cmd.Start(); err != nil {
		return nil, err
	}
	if output, _ := io.ReadAll(stderr); len(output) > 0 {
		return nil, fmt.Errorf("%w: %s", w.cmd.Wait(), bytes.TrimSpace(output))
	}
	return w, nil
}

// end kills the watcher, and returns the spans in which its core did not run.
func (w *watcher) end() (late []span, err error) {
	_ = w.cmd.Process.Kill()
	err = w.cmd.Wait()
	if w.cmd.ProcessState.Sys().(syscall.WaitStatus).Signal() != syscall.SIGKILL {
		return nil, fmt.Errorf("a watcher of stops ended early: %w", err)
	}
	var l lateness
	for binary.Read(&w.out, binary.NativeEndian, &l) == nil {
		late = append(late, span{l.From, l.To})
	}
	return late, nil
}

// runWatcher watches the core with that number until the process is killed. It closes the standard error when it begins.
// The caller's goroutine must be locked to its thread.
func runWatcher(number string) error {
	core, err := strconv.Atoi(number)
	if err != nil {
		return err
	}
	var only unix.CPUSet
	only.Set(core)
	if err := unix.SchedSetaffinity(0, &only); err != nil {
		return fmt.Errorf("cannot run on core %d: %w", core, err)
	}
	if err := unix.SchedSetAttr(0, &unix.SchedAttr{Policy: unix.SCHED_FIFO, Priority: 1}, 0); err != nil {
		return fmt.Errorf("real-time priority needs root: %w", err)
	}
	// From here on there are only raw system calls, because any other call may enter Go's scheduler.
	_, _, _ = syscall.RawSyscall(unix.SYS_CLOSE, uintptr(unix.Stderr), 0, 0)
	interval := unix.NsecToTimespec(int64(watchInterval))
	var now unix.Timespec
	var l lateness
	for {
		_, _, _ = syscall.RawSyscall(unix.SYS_NANOSLEEP, uintptr(unsafe.Pointer(&interval)), 0, 0)
		_, _, _ = syscall.RawSyscall(unix.SYS_CLOCK_GETTIME, unix.CLOCK_MONOTONIC, uintptr(unsafe.Pointer(&now)), 0)
		l.To = time.Duration(now.Nano())
		if l.From > 0 && l.To-l.From >= shortestStop {
			_, _, _ = syscall.RawSyscall(unix.SYS_WRITE, 1, uintptr(unsafe.Pointer(&l)), unsafe.Sizeof(l))
		}
		l.From = l.To + watchInterval // when the next wake-up is due
	}
}
