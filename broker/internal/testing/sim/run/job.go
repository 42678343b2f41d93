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

// jobTimeout is in real time. It ends a test in which a goroutine never blocks, so that virtual time stands still.
const jobTimeout = 10 * time.Minute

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
	ctx, cancel := context.WithTimeout(ctx, jobTimeout)
	defer cancel()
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
	r.err = cmd.Run()
	r.output = output.String()
	if s := cmd.ProcessState; s != nil {
		r.cpu = s.UserTime() + s.SystemTime()
	}
	switch {
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		r.err = fmt.Errorf("no result after %v", jobTimeout)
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
