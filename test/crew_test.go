//go:build long

package test

import (
	"bytes"
	"context"
	"errors"
	"os"
	"os/exec"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/tidewire/tidewire/internal/testing/harness"
)

// crew starts workers that run keepBooks, and counts the records with which they have begun.
type crew struct {
	t        *testing.T
	env      []string
	begun    atomic.Int64
	progress chan struct{}
}

func newCrew(t *testing.T, cluster *harness.Cluster, env ...string) *crew {
	return &crew{t: t, env: append(env, bookkeeperAt+"="+cluster.Addresses()), progress: make(chan struct{}, 1)}
}

// Write gets the output of the workers, which has a line for each record.
func (c *crew) Write(lines []byte) (int, error) {
	c.begun.Add(int64(bytes.Count(lines, []byte("\n"))))
	select {
	case c.progress <- struct{}{}:
	default:
	}
	return len(lines), nil
}

// await waits until the workers have begun with so many records.
func (c *crew) await(ctx context.Context, count int64) {
	for c.begun.Load() < count {
		select {
		case <-c.progress:
		case <-ctx.Done():
			c.t.Fatalf("the workers have stopped after %d of %d records", c.begun.Load(), count)
		}
	}
}

// crewMember is the process of one worker.
type crewMember struct {
	t    *testing.T
	cmd  *exec.Cmd
	kill func()
}

// start starts a worker, which the end of the test kills.
func (c *crew) start() *crewMember {
	cmd := exec.Command(os.Args[0], harness.Certificates(c.t))
	cmd.Env = append(os.Environ(), c.env...)
	cmd.Stdout = c
	cmd.Stderr = os.Stderr
	_, inErr := cmd.StdinPipe()
	if err := errors.Join(inErr, cmd.Start()); err != nil {
		c.t.Fatal(err)
	}
	w := &crewMember{t: c.t, cmd: cmd, kill: sync.OnceFunc(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		if cmd.ProcessState.Exited() {
			c.t.Error("a worker has ended by itself")
		}
	})}
	c.t.Cleanup(w.kill)
	return w
}

func (w *crewMember) signal(s os.Signal) {
	if err := w.cmd.Process.Signal(s); err != nil {
		w.t.Fatal(err)
	}
}
