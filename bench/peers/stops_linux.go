package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"runtime"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// stopsCommand is the argument of a process that notes when cores do not run. On each watched core, a thread with
// real-time priority sleeps again and again. No ordinary process can make it late, however busy the machine is.
const stopsCommand = "stops"

const watchInterval = 2 * time.Millisecond

// lateness is what that process writes for a late wake-up. The times are those of CLOCK_MONOTONIC.
type lateness struct {
	Core     int64 // index in watchedCores
	From, To time.Duration
}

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
	cmd := selfCommand(ctx, stopsCommand)
	// Go's runtime must never take the processor from a watcher, which would then wait for an ordinary thread.
	cmd.Env = []string{"GODEBUG=asyncpreemptoff=1", "GOGC=off", fmt.Sprint("GOMAXPROCS=", len(cores)+1)}
	var out, said bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &said
	in, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	began := time.Now()
	return func() (*Stops, error) {
		_ = in.Close()
		if err := cmd.Wait(); err != nil {
			return nil, fmt.Errorf("%w: %s", err, bytes.TrimSpace(said.Bytes()))
		}
		late := make([][]span, len(cores))
		for l := (lateness{}); binary.Read(&out, binary.NativeEndian, &l) == nil; {
			late[l.Core] = append(late[l.Core], span{l.From, l.To})
		}
		return stopsOf(late, time.Since(began)), nil
	}, cmd.Start()
}

// tryStops returns an error if stops cannot be measured here.
func tryStops(ctx context.Context) error {
	end, err := watchStops(ctx, true)
	if err == nil {
		_, err = end()
	}
	return err
}

// runStops watches the cores until the standard input ends.
func runStops() error {
	cores, err := watchedCores()
	if err != nil {
		return err
	}
	for i, core := range cores {
		thread := make(chan int, 1)
		go func() {
			runtime.LockOSThread()
			thread <- unix.Gettid()
			watchCore(int64(i))
		}()
		id := <-thread
		var only unix.CPUSet
		only.Set(core)
		if err := unix.SchedSetaffinity(id, &only); err != nil {
			return err
		}
		if err := unix.SchedSetAttr(id, &unix.SchedAttr{Policy: unix.SCHED_FIFO, Priority: 1}, 0); err != nil {
			return fmt.Errorf("real-time priority needs root: %w", err)
		}
	}
	_, err = io.Copy(io.Discard, os.Stdin)
	return err
}

// watchCore never returns. It makes only raw system calls, because any other call may enter Go's scheduler.
func watchCore(core int64) {
	interval := unix.NsecToTimespec(int64(watchInterval))
	var now unix.Timespec
	for l := (lateness{Core: core}); ; l.From = l.To + watchInterval {
		_, _, _ = syscall.RawSyscall(unix.SYS_NANOSLEEP, uintptr(unsafe.Pointer(&interval)), 0, 0)
		_, _, _ = syscall.RawSyscall(unix.SYS_CLOCK_GETTIME, unix.CLOCK_MONOTONIC, uintptr(unsafe.Pointer(&now)), 0)
		if l.To = time.Duration(now.Nano()); l.From > 0 && l.To-l.From >= shortestStop {
			_, _, _ = syscall.RawSyscall(unix.SYS_WRITE, 1, uintptr(unsafe.Pointer(&l)), unsafe.Sizeof(l))
		}
	}
}
