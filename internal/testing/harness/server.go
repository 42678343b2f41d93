package harness

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

// These are the longest waits for a process. A healthy node is much faster.
const (
	readyTimeout = Timeout
	exitTimeout  = Timeout
)

// ExitFailedWrite is the exit code of a node that stopped because a write or an fsync failed (EX_IOERR in sysexits.h).
const ExitFailedWrite = 74

// These are the exit codes of a node that stopped because its disk is full, read-only or lost.
const (
	ExitFull     = 76
	ExitReadOnly = 77
	ExitLost     = 79
)

// Server is one node: a data directory, an address, and at most one process at a time. It belongs to one test, and only
// one goroutine at a time may call its methods.
type Server struct {
	t       testing.TB
	binary  string
	dir     string
	address string   // for --listen
	flags   []string // see Config.Flags
	wrapper []string // see Config.Wrapper
	env     []string // see Config.Env

	mu       sync.Mutex
	process  *process   // nil before the first start
	finished []*process // the last few earlier ones, for their logs
}

// Config is the configuration of a node.
type Config struct {
	Variant Variant  // default Plain
	Binary  string   // path of the program; default: that of Variant
	Dir     string   // data directory; default: a new one, removed after the test
	Address string   // default FreeAddress
	Flags   []string // for `tidewire server`, after those of the harness
	Wrapper []string // command that runs the node, such as prlimit: it gets the node's command as arguments and must exec it
	Env     []string // variables, NAME=value, added to those of the test
	Manual  bool     // do not start the node yet
}

// process is one run of the binary.
type process struct {
	cmd    *exec.Cmd
	log    logBuffer
	ready  chan string   // gets the address in the ready line; closed when stdout ends
	exited chan struct{} // closed when the process has ended
}

// NewServer makes a node and starts it. The node ends with the test. If the test fails, it shows the node's log.
func NewServer(t testing.TB, cfg Config) *Server {
	t.Helper()
	if cfg.Variant == "" {
		cfg.Variant = Plain
	}
	if cfg.Dir == "" {
		cfg.Dir = Dir(t)
	}
	if cfg.Address == "" {
		cfg.Address = FreeAddress(t)
	}
	if cfg.Binary == "" {
		cfg.Binary = Binary(t, cfg.Variant)
	}
	s := &Server{
		t:       t,
		binary:  cfg.Binary,
		dir:     cfg.Dir,
		address: cfg.Address,
		flags:   cfg.Flags,
		wrapper: cfg.Wrapper,
		env:     cfg.Env,
	}
	t.Cleanup(s.close)
	if !cfg.Manual {
		s.Start()
	}
	return s
}

// Dir makes a directory that is removed after the test. With TIDEWIRE_KEEP=1 the directory of a failed test stays.
func Dir(t testing.TB) string {
	t.Helper()
	keep := os.Getenv("TIDEWIRE_KEEP") != ""
	parent := ""
	if keep {
		parent = keepDir // Main removes the usual one
	}
	dir, err := os.MkdirTemp(parent, "tidewire-test-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() && keep {
			t.Logf("kept: %s", dir)
			return
		}
		if err := os.RemoveAll(dir); err != nil {
			t.Errorf("remove: %v", err)
		}
	})
	return dir
}

// Address returns the address on which the node listens. It stays the same after a restart.
func (s *Server) Address() string { return s.address }

// Dir returns the data directory.
func (s *Server) Dir() string { return s.dir }

// Use has the next process run another program, for example one of Release.
func (s *Server) Use(binary string) { s.binary = binary }

// UseEnv replaces Config.Env from the next start on.
func (s *Server) UseEnv(env []string) { s.env = env }

// Start starts the process and waits for its ready line.
func (s *Server) Start() {
	s.t.Helper()
	if err := s.TryStart(); err != nil {
		s.t.Fatal(err)
	}
}

// StartUntil starts the process, and returns after a number of write calls or when the node is ready, whichever is
// first. So it usually returns during recovery. The test must end the process.
func (s *Server) StartUntil(writes int64) {
	s.t.Helper()
	p, err := s.launch()
	if err != nil {
		s.t.Fatal(err)
	}
	deadline := time.Now().Add(readyTimeout)
	for len(p.ready) == 0 && !p.ended() && writeCalls(p.cmd.Process.Pid) < writes {
		if time.Now().After(deadline) {
			s.t.Fatalf("the node was not ready and made fewer than %d write calls within %v:\n%s",
				writes, readyTimeout, p.log.String())
		}
	}
}

// TryStart is Start, but returns an error if the node does not start. The error contains the node's log.
func (s *Server) TryStart() error {
	p, err := s.launch()
	if err != nil {
		return err
	}
	select {
	case address, ok := <-p.ready:
		if ok {
			s.address = address
			return nil
		}
		if err := p.wait(exitTimeout); err != nil {
			return err
		}
		return fmt.Errorf("the node ended with exit code %d before it was ready:\n%s",
			p.cmd.ProcessState.ExitCode(), p.log.String())
	case <-time.After(readyTimeout):
		p.signal(syscall.SIGQUIT) // the node writes its goroutines to the log
		_ = p.wait(exitTimeout)
		return fmt.Errorf("no ready line within %v:\n%s", readyTimeout, p.log.String())
	}
}

// launch starts the node's next process.
func (s *Server) launch() (*process, error) {
	if p := s.current(); p != nil && !p.ended() {
		return nil, errors.New("harness: the node is already running")
	}
	args := append([]string{"server", "--listen", s.address, "--data", s.dir, "--dev"}, s.flags...)
	args = append(append(slices.Clone(s.wrapper), s.binary), args...)
	p, err := launch(s.env, args[0], args[1:]...)
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	if s.process != nil {
		s.finished = append(s.finished, s.process)
		if len(s.finished) > 3 {
			s.finished = s.finished[1:]
		}
	}
	s.process = p
	s.mu.Unlock()
	return p, nil
}

// launch starts a process and reads its output.
func launch(env []string, binary string, args ...string) (*process, error) {
	p := &process{cmd: exec.Command(binary, args...), ready: make(chan string, 1), exited: make(chan struct{})}
	p.cmd.Env = append(append(os.Environ(), "GOTRACEBACK=all", "GORACE=halt_on_error=1 exitcode=66 atexit_sleep_ms=0"),
		env...)
	stdout, err := p.cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	stderr, err := p.cmd.StderrPipe()
	if err != nil {
		return nil, err
	}
	if err := start(p.cmd); err != nil {
		return nil, fmt.Errorf("start %s: %w", binary, err)
	}
	var pipes sync.WaitGroup
	pipes.Go(func() { _, _ = io.Copy(&p.log, stderr) })
	pipes.Go(func() {
		defer close(p.ready)
		sc := bufio.NewScanner(stdout)
		for first := true; sc.Scan(); {
			fmt.Fprintf(&p.log, "[stdout] %s\n", sc.Text())
			if address, ok := strings.CutPrefix(sc.Text(), "ready "); ok && first {
				p.ready <- address
				first = false
			}
		}
	})
	go func() {
		pipes.Wait()     // first, because Wait closes the pipes
		_ = p.cmd.Wait() // the result is in ProcessState
		close(p.exited)
	}()
	return p, nil
}

func (s *Server) current() *process {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.process
}

func (p *process) ended() bool {
	select {
	case <-p.exited:
		return true
	default:
		return false
	}
}

// signal does nothing if the process has ended, because another process may have its number by then.
func (p *process) signal(sig syscall.Signal) {
	if !p.ended() {
		_ = p.cmd.Process.Signal(sig)
	}
}

func (p *process) wait(bound time.Duration) error {
	select {
	case <-p.exited:
		return nil
	case <-time.After(bound):
		p.signal(syscall.SIGQUIT)
		select {
		case <-p.exited:
		case <-time.After(5 * time.Second):
			p.signal(syscall.SIGKILL)
			<-p.exited
		}
		return fmt.Errorf("process %d did not end within %v:\n%s", p.cmd.Process.Pid, bound, p.log.String())
	}
}

// Pid returns the id of the node's last process.
func (s *Server) Pid() int { return s.current().cmd.Process.Pid }

// Signal sends a signal to the process.
func (s *Server) Signal(sig syscall.Signal) { s.current().signal(sig) }

// Running reports whether the node has a process. A process that SIGSTOP has stopped counts too.
func (s *Server) Running() bool {
	p := s.current()
	return p != nil && !p.ended()
}

// Exited returns a channel that is closed when the process has ended.
func (s *Server) Exited() <-chan struct{} { return s.current().exited }

// Kill ends the process with SIGKILL and waits for its end. The test fails if the process had already ended.
func (s *Server) Kill() {
	s.t.Helper()
	p := s.current()
	if p.ended() {
		s.t.Fatalf("the node had already ended with exit code %d", p.cmd.ProcessState.ExitCode())
	}
	p.signal(syscall.SIGKILL)
	if err := p.wait(exitTimeout); err != nil {
		s.t.Fatal(err)
	}
}

// End kills the process unless it has ended, and waits for its end. It is for a node that a fault may have ended.
func (s *Server) End() {
	s.t.Helper()
	p := s.current()
	p.signal(syscall.SIGKILL)
	if err := p.wait(exitTimeout); err != nil {
		s.t.Fatal(err)
	}
}

// Stop ends the process with SIGTERM. The test fails unless the exit code is 0.
func (s *Server) Stop() {
	s.t.Helper()
	s.Signal(syscall.SIGTERM)
	if code := s.ExitCode(); code != 0 {
		s.t.Fatalf("after SIGTERM the node exited with %d\n%s", code, s.Log())
	}
}

// ExitCode waits until the process ends, and returns its exit code, or -1 if a signal ended it.
func (s *Server) ExitCode() int {
	s.t.Helper()
	p := s.current()
	if err := p.wait(exitTimeout); err != nil {
		s.t.Fatal(err)
	}
	return p.cmd.ProcessState.ExitCode()
}

// Log returns the output of the current process: its beginning and its end.
func (s *Server) Log() string { return s.current().log.String() }

// bugInLog matches a data race or a recovered panic. The node survives both, so its clients may notice nothing.
var bugInLog = regexp.MustCompile(`(DATA RACE|panic (while|in) ).*`)

func (s *Server) close() {
	p := s.current()
	if p == nil {
		return
	}
	p.signal(syscall.SIGKILL)
	if err := p.wait(exitTimeout); err != nil {
		s.t.Error(err)
	}
	for _, p := range append(s.finished, p) {
		if line := bugInLog.Find(p.log.bytes()); line != nil {
			s.t.Errorf("the node has logged: %s", line)
		}
	}
	if !s.t.Failed() {
		return
	}
	for _, p := range append(s.finished, p) {
		s.t.Logf("log of node process %d (%v):\n%s", p.cmd.Process.Pid, p.cmd.ProcessState, p.log.String())
	}
}

// logBuffer keeps the beginning and the end of what is written to it.
type logBuffer struct {
	mu      sync.Mutex
	head    []byte
	rest    []byte
	dropped int
}

const (
	headBytes = 4 << 10
	restBytes = 48 << 10
)

func (w *logBuffer) Write(b []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	n := len(b)
	if room := headBytes - len(w.head); room > 0 {
		take := min(room, len(b))
		w.head = append(w.head, b[:take]...)
		b = b[take:]
	}
	w.rest = append(w.rest, b...)
	if over := len(w.rest) - restBytes; over > restBytes {
		w.dropped += over
		w.rest = append(w.rest[:0], w.rest[over:]...)
	}
	return n, nil
}

func (w *logBuffer) bytes() []byte {
	w.mu.Lock()
	defer w.mu.Unlock()
	out := bytes.Clone(w.head)
	if w.dropped > 0 {
		out = fmt.Appendf(out, "\n... %d bytes ...\n", w.dropped)
	}
	return append(out, w.rest...)
}

func (w *logBuffer) String() string { return string(w.bytes()) }
