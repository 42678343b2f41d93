package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// job is one test with one seed. Each job has its own process, so that it replays without the others.
type job struct {
	dir, pkg, test string // dir has the binary
	seed           uint64
	args, env      []string
	live           bool // print the output while the test runs
}

// seedJob is the test whose seed chooses the nodes, the workloads and the faults.
var seedJob = job{dir: buildDir, pkg: "testing/sim", test: "TestSeed"}

func (j job) isSeed() bool { return j.pkg == seedJob.pkg && j.test == seedJob.test }

// command returns the command that replays the job.
func (j job) command() string {
	command := fmt.Sprint("make sim SEED=", j.seed)
	if !j.isSeed() {
		command += fmt.Sprintf(` PKG=%s RUN='^%s\b'`, j.pkg, j.test)
	}
	if len(j.args) > 0 {
		command += fmt.Sprintf(" ARGS='%s'", strings.Join(j.args, " "))
	}
	return command
}

// result is the outcome of a job.
type result struct {
	job
	output string
	cpu    time.Duration
	err    error
}

const (
	// jobCPU ends a test in which a goroutine never blocks, so that virtual time stands still. It counts processor time,
	// because the gate runs the simulator at the lowest priority, where a test may get almost none for many minutes.
	jobCPU = 10 * time.Minute
	// jobTimeout is in real time. It ends a test that is blocked outside the simulation.
	jobTimeout = time.Hour
)

// errNoResult is the cause with which a job is stopped at one of these limits.
var errNoResult = errors.New("no result")

// limitCPU calls stop if a process has used jobCPU before ctx ends.
func limitCPU(ctx context.Context, pid int, stop context.CancelCauseFunc) {
	clock := int32(^pid<<3 | 2) // as clock_getcpuclockid(3) computes it on Linux
	for tick := time.Tick(10 * time.Second); ; {
		select {
		case <-ctx.Done():
			return
		case <-tick:
		}
		var used unix.Timespec
		if unix.ClockGettime(clock, &used) == nil && time.Duration(used.Nano()) > jobCPU {
			stop(fmt.Errorf("%w after %v of processor time", errNoResult, jobCPU))
		}
	}
}

// run runs the job's test in its own process. A skipped test counts as failed.
func (j job) run(ctx context.Context) (r result) {
	r.job = j
	temp, err := tempDir()
	if err != nil {
		return result{job: j, err: err}
	}
	defer os.RemoveAll(temp)
	binary, err := filepath.Abs(filepath.Join(j.dir, filepath.Base(j.pkg)+".test"))
	if err != nil {
		return result{job: j, err: err}
	}
	ctx, cancel := context.WithTimeoutCause(ctx, jobTimeout, fmt.Errorf("%w after %v", errNoResult, jobTimeout))
	defer cancel()
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	args := append([]string{"-test.v", "-test.run", "^" + j.test + "$", "-seed", fmt.Sprint(j.seed)}, j.args...)
	cmd := exec.CommandContext(ctx, binary, args...)
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGQUIT) } // prints the stacks
	cmd.Dir = partsDir + j.pkg
	cmd.Env = append([]string{"TMPDIR=" + temp, "GOMAXPROCS=1"}, j.env...)
	var output strings.Builder
	cmd.Stdout = &output
	if j.live {
		cmd.Stdout = io.MultiWriter(&output, os.Stdout)
	}
	cmd.Stderr = cmd.Stdout
	r.err = cmd.Start()
	if r.err == nil {
		go limitCPU(ctx, cmd.Process.Pid, stop)
		r.err = cmd.Wait()
	}
	r.output = output.String()
	if s := cmd.ProcessState; s != nil {
		r.cpu = s.UserTime() + s.SystemTime()
	}
	switch {
	case errors.Is(context.Cause(ctx), errNoResult):
		r.err = context.Cause(ctx)
	case r.err == nil && (strings.Contains(r.output, "--- SKIP") || !strings.Contains(r.output, "--- PASS")):
		r.err = errors.New("a test was skipped")
	}
	return r
}

// tempDir makes a directory for the real files of a job. Its path has no symbolic link.
func tempDir() (string, error) {
	dir, err := os.MkdirTemp("", "sim")
	if err != nil {
		return "", err
	}
	return filepath.EvalSymlinks(dir)
}

// runParallel runs the jobs on all cores, and yields their results, until ctx ends or the caller stops iterating.
func runParallel(ctx context.Context, jobs []job) iter.Seq[result] {
	return func(yield func(result) bool) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		next := make(chan int, len(jobs))
		done := make(chan result)
		for i := range jobs {
			next <- i
		}
		close(next)
		var workers sync.WaitGroup
		for range runtime.GOMAXPROCS(0) {
			workers.Go(func() {
				for i := range next {
					if ctx.Err() == nil {
						done <- jobs[i].run(ctx)
					}
				}
			})
		}
		go func() {
			workers.Wait()
			close(done)
		}()
		for r := range done {
			if ctx.Err() == nil && !yield(r) {
				cancel()
			}
		}
	}
}
