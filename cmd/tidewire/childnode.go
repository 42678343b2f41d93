package main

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

// childNode is a node that runs in a child process.
type childNode struct {
	cmd     *exec.Cmd
	address string
	ended   chan struct{} // closed when the process has ended
	err     error         // the result of Wait; read it only after ended is closed
}

// childConfig says how to start a childNode.
type childConfig struct {
	self     string   // path of this program
	args     []string // arguments of the child
	env      []string // variables in addition to the environment of this process
	log      string   // the node appends its log to this file
	outlives bool     // if false, the kernel ends the child when this process is killed
}

// childPatience is how long a node may take to start or to stop.
const childPatience = 30 * time.Second

// startChild starts a node and waits until it is ready.
func startChild(ctx context.Context, cfg childConfig) (*childNode, error) {
	f, err := os.OpenFile(cfg.log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o640)
	if err != nil {
		return nil, err
	}
	defer f.Close() // the child has its own
	n := &childNode{cmd: exec.Command(cfg.self, cfg.args...), ended: make(chan struct{})}
	n.cmd.Env = append(os.Environ(), cfg.env...)
	n.cmd.Stderr = f
	n.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // Ctrl-C reaches only this process, which then stops the child
	if !cfg.outlives {
		dieWithUs(n.cmd.SysProcAttr)
	}
	stdout, err := n.cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	lines, started := make(chan string, 1), make(chan error, 1)
	go func() {
		runtime.LockOSThread() // for dieWithUs: this thread lives as long as the child
		defer runtime.UnlockOSThread()
		err := n.cmd.Start()
		if started <- err; err != nil {
			return
		}
		line, _ := bufio.NewReader(stdout).ReadString('\n') // empty if the child ended before it was ready
		lines <- strings.TrimSpace(line)
		n.err = n.cmd.Wait()
		close(n.ended)
	}()
	if err := <-started; err != nil {
		return nil, err
	}
	select {
	case line := <-lines:
		if address, ok := strings.CutPrefix(line, "ready "); ok {
			n.address = address
			return n, nil
		}
		_ = n.kill()
		if line == "" {
			return nil, n.err
		}
		return nil, fmt.Errorf("it said %q instead of ready", line)
	case <-time.After(childPatience):
		_ = n.kill()
		return nil, fmt.Errorf("it was not ready within %v", childPatience)
	case <-ctx.Done():
		_ = n.kill()
		return nil, context.Cause(ctx)
	}
}

func (n *childNode) pid() int { return n.cmd.Process.Pid }

// kill ends the process with SIGKILL and waits until it is gone.
func (n *childNode) kill() error {
	if err := n.cmd.Process.Kill(); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return err
	}
	<-n.ended
	return nil
}

// stop ends the process normally. It returns nil if the process has already ended.
func (n *childNode) stop() error {
	if err := n.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		if errors.Is(err, os.ErrProcessDone) {
			return nil
		}
		return err
	}
	select {
	case <-n.ended:
		if n.err != nil {
			return fmt.Errorf("the node at %s did not stop in good order: %w", n.address, n.err)
		}
		return nil
	case <-time.After(childPatience):
		_ = n.kill()
		return fmt.Errorf("the node at %s did not stop within %v", n.address, childPatience)
	}
}

// lastLines is the end of a file.
func lastLines(path string, n int) string {
	b, err := os.ReadFile(path)
	if err != nil {
		return err.Error()
	}
	lines := strings.Split(strings.TrimRight(string(b), "\n"), "\n")
	return strings.Join(lines[max(0, len(lines)-n):], "\n")
}
