package localcluster

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"syscall"
	"time"
)

// Child is a node that runs in a child process.
type Child struct {
	cmd     *exec.Cmd
	Address string
	Ended   chan struct{} // closed when the process has ended
	Err     error         // the result of Wait; read it only after Ended is closed
}

// ChildConfig says how to start a Child.
type ChildConfig struct {
	Self     string   // path of this program
	Args     []string // arguments of the child
	env      []string // variables in addition to the environment of this process
	Log      string   // the node appends its log to this file
	Outlives bool     // if false, the kernel ends the child when this process is killed
}

// childTimeout is how long a node may take to start or to stop.
const childTimeout = 30 * time.Second

// StartChild starts a node and waits until it is ready.
func StartChild(ctx context.Context, cfg ChildConfig) (*Child, error) {
	f, err := os.OpenFile(cfg.Log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o640)
	if err != nil {
		return nil, err
	}
	defer f.Close() // the child has its own
	n := &Child{cmd: exec.Command(cfg.Self, cfg.Args...), Ended: make(chan struct{})}
	n.cmd.Env = append(os.Environ(), cfg.env...)
	n.cmd.Stderr = f
	n.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // Ctrl-C reaches only this process, which then stops the child
	if !cfg.Outlives {
		killWithParent(n.cmd.SysProcAttr)
	}
	stdout, err := n.cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	lines := make(chan string, 1)
	started := make(chan error, 1)
	go func() {
		runtime.LockOSThread() // for killWithParent: this thread lives as long as the child
		defer runtime.UnlockOSThread()
		err := n.cmd.Start()
		started <- err
		if err != nil {
			return
		}
		line, _ := bufio.NewReader(stdout).ReadString('\n') // empty if the child ended before it was ready
		lines <- strings.TrimSpace(line)
		n.Err = n.cmd.Wait()
		close(n.Ended)
	}()
	if err := <-started; err != nil {
		return nil, err
	}
	select {
	case line := <-lines:
		if address, ok := strings.CutPrefix(line, "ready "); ok {
			n.Address = address
			return n, nil
		}
		_ = n.Kill()
		if line == "" {
			return nil, n.Err
		}
		return nil, fmt.Errorf("it said %q instead of ready", line)
	case <-time.After(childTimeout):
		_ = n.Kill()
		return nil, fmt.Errorf("it was not ready within %v", childTimeout)
	case <-ctx.Done():
		_ = n.Kill()
		return nil, context.Cause(ctx)
	}
}

// PID returns the id of the process.
func (n *Child) PID() int { return n.cmd.Process.Pid }

// Kill ends the process with SIGKILL and waits until it is gone.
func (n *Child) Kill() error {
	if err := n.cmd.Process.Kill(); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return err
	}
	<-n.Ended
	return nil
}

// Stop ends the process normally. It returns nil if the process has already ended.
func (n *Child) Stop() error {
	if err := n.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		if errors.Is(err, os.ErrProcessDone) {
			return nil
		}
		return err
	}
	select {
	case <-n.Ended:
		if n.Err != nil {
			return fmt.Errorf("the node at %s did not stop in good order: %w", n.Address, n.Err)
		}
		return nil
	case <-time.After(childTimeout):
		_ = n.Kill()
		return fmt.Errorf("the node at %s did not stop within %v", n.Address, childTimeout)
	}
}
