package harness

import (
	"bufio"
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

// Injection makes system calls of a running process fail, or take longer. It uses strace.
type Injection struct {
	t       testing.TB
	process *process
	trace   string // file to which strace writes the calls
}

// Inject makes every call of the given kind (such as fdatasync) in the process fail with an error (such as EIO). It
// affects all threads, from the moment when Inject returns until the process or the test ends. strace counts calls for
// each thread, so Inject cannot choose a single call.
func Inject(t testing.TB, pid int, call, errno string) *Injection {
	t.Helper()
	return inject(t, pid, call, "error="+errno)
}

// Delay makes every call of the given kind take longer by d, until End is called.
func Delay(t testing.TB, pid int, call string, d time.Duration) *Injection {
	t.Helper()
	return inject(t, pid, call, fmt.Sprintf("delay_enter=%d", d.Microseconds()))
}

func inject(t testing.TB, pid int, call, what string) *Injection {
	t.Helper()
	path, err := exec.LookPath("strace")
	if err != nil {
		t.Fatal("the test needs strace: install the package strace")
	}
	i := &Injection{t: t, trace: filepath.Join(Dir(t), "trace")}
	cmd := exec.Command(path, "-f", "-o", i.trace, "-e", "trace="+call, "-e", "inject="+call+":"+what,
		"-p", strconv.Itoa(pid))
	stderr, err := cmd.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := start(cmd); err != nil {
		t.Fatalf("strace: %v", err)
	}
	p := &process{cmd: cmd, ready: make(chan string, 1), exited: make(chan struct{})}
	i.process = p
	go func() {
		sc := bufio.NewScanner(stderr)
		for sc.Scan() {
			_, _ = p.log.Write(append(sc.Bytes(), '\n'))
			if strings.Contains(sc.Text(), "attached") { // strace prints this when it has attached to all threads
				select {
				case p.ready <- sc.Text():
				default:
				}
			}
		}
		_ = cmd.Wait()
		close(p.exited)
	}()
	t.Cleanup(func() {
		p.signal(syscall.SIGKILL)
		if err := p.wait(exitTimeout); err != nil {
			t.Error(err)
		}
	})
	select {
	case <-p.ready:
	case <-p.exited:
		t.Fatalf("strace could not attach to process %d: %s", pid, p.log.String())
	case <-time.After(Timeout):
		t.Fatalf("strace did not attach within %v: %s", Timeout, p.log.String())
	}
	return i
}

// End ends the injection.
func (i *Injection) End() {
	i.t.Helper()
	i.process.signal(syscall.SIGTERM) // strace detaches before it ends
	if err := i.process.wait(exitTimeout); err != nil {
		i.t.Fatal(err)
	}
}

// Count returns how many calls the injection made fail. The process must have ended.
func (i *Injection) Count(t testing.TB) int {
	t.Helper()
	if err := i.process.wait(exitTimeout); err != nil {
		t.Fatal(err)
	}
	b, err := os.ReadFile(i.trace)
	if err != nil {
		t.Fatal(err)
	}
	return bytes.Count(b, []byte("(INJECTED)"))
}
