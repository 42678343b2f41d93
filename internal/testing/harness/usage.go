package harness

import (
	"testing"
	"time"
)

// Usage is what a process has used. It is zero on systems other than Linux.
type Usage struct {
	CPU      time.Duration // user and system time of all threads
	Resident int64         // bytes of memory
	Peak     int64         // the most bytes of memory so far
}

// Usage returns what the node's process has used.
func (s *Server) Usage(t testing.TB) Usage {
	t.Helper()
	u, err := usage(s.Pid())
	if err != nil {
		t.Fatal(err)
	}
	return u
}
