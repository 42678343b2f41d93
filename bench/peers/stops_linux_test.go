//go:build faults

package main

import (
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// The test binary serves as the watcher. During init, it runs on the thread whose id is that of the process.
func init() {
	if len(os.Args) > 1 && os.Args[1] == stopsCommand {
		main()
	}
}

func TestWatcherIsReadyAtStartAndEndsThoughFrozen(t *testing.T) {
	cores, err := watchedCores()
	if err != nil {
		t.Fatal(err)
	}
	w, err := startWatcher(t.Context(), cores[0])
	if err != nil {
		t.Fatal(err)
	}
	pid := w.cmd.Process.Pid
	if attr, err := unix.SchedGetAttr(pid, 0); err != nil || attr.Policy != unix.SCHED_FIFO {
		t.Errorf("scheduling: %+v, %v", attr, err)
	}
	var on unix.CPUSet
	if err := unix.SchedGetaffinity(pid, &on); err != nil || on.Count() != 1 || !on.IsSet(cores[0]) {
		t.Errorf("cores: %v, %v", on, err)
	}
	if err := unix.Kill(pid, unix.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	if _, err := w.end(); err != nil {
		t.Error(err)
	}
}

func TestWatcherOfMissingCore(t *testing.T) {
	if _, err := startWatcher(t.Context(), 1023); err == nil || !strings.Contains(err.Error(), "cannot run on core 1023") {
		t.Errorf("error %v", err)
	}
}
