package records

import (
	"errors"
	"io"
	"sync"
)

// stoppable is an input that can be told to end. It waits for nothing then: who may never write again keeps nobody.
type stoppable struct {
	r io.Reader

	mu               sync.Mutex
	stopped, reading bool
	cut              bool // what was read ends within a line
}

// errStopped is what reading a stoppable gives once it is stopped.
var errStopped = errors.New("interrupted")

func (s *stoppable) Read(b []byte) (int, error) {
	s.mu.Lock()
	if s.stopped {
		s.mu.Unlock()
		return 0, errStopped
	}
	s.reading = true
	s.mu.Unlock()
	n, err := s.r.Read(b)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.reading = false
	if s.stopped && n > 0 {
		return 0, errStopped
	}
	if n > 0 {
		s.cut = b[n-1] != '\n'
	}
	return n, err
}

// stop lets no other Read begin, and reports whether one is under way, which may never end and gives nothing any more, and
// whether what was read before ends within a line.
func (s *stoppable) stop() (reading, cut bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stopped = true
	return s.reading, s.cut
}
