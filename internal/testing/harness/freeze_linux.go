package harness

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"syscall"
	"time"
)

// Freeze stops all threads of the node at once, as a power cut does. After it returns, no thread of the node runs until
// the node is killed. The kernel may still finish a system call, such as an fsync, but the node does not learn its
// result.
//
// Tests need this because the ioctl that cuts the power of a disk takes time. If the node runs meanwhile, the kernel
// sometimes returns success for an fdatasync whose data it then loses. Of 1,500 cuts under a program that only wrote
// and synced (Linux 6.18), 51 lost a write whose fdatasync returned 0 after the ioctl began. No cut lost a write whose
// fdatasync had returned before that.
func (s *Server) Freeze() {
	s.t.Helper()
	p := s.current()
	if p.ended() {
		return
	}
	p.signal(syscall.SIGSTOP)
	for deadline := time.Now().Add(exitTimeout); !p.ended(); runtime.Gosched() {
		stopped, err := frozen(p.cmd.Process.Pid)
		if stopped || err != nil {
			return // an error means that the process has ended
		}
		if time.Now().After(deadline) {
			s.t.Fatalf("the node still runs %v after SIGSTOP", exitTimeout)
		}
	}
}

// frozen reports whether each thread of a process is stopped, or is in a system call from which it cannot return.
func frozen(pid int) (bool, error) {
	tasks, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", pid))
	if err != nil {
		return false, err
	}
	for _, path := range tasks {
		b, err := os.ReadFile(path)
		if err != nil {
			return false, err
		}
		// The format is "pid (name) state …", and the name may contain any character.
		end := bytes.LastIndexByte(b, ')')
		if end < 0 || end+2 >= len(b) {
			return false, fmt.Errorf("%s: %q", path, b)
		}
		switch b[end+2] {
		case 'T', 't', 'D', 'Z', 'X':
		default:
			return false, nil
		}
	}
	return len(tasks) > 0, nil
}
