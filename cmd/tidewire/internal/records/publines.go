package records

import (
	"bytes"
	"errors"
	"io"
	"sync"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// inUTF8 converts text with a byte-order mark to UTF-8 without one. It changes no other input.
func inUTF8(r io.Reader) io.Reader {
	return transform.NewReader(r, &undelayed{Transformer: unicode.BOMOverride(transform.Nop)})
}

// undelayed passes a first line of one or two bytes on at once. unicode.BOMOverride waits for three bytes, so the line
// "1" of a slow pipe would wait for the next one.
type undelayed struct {
	transform.Transformer
	begun bool
}

func (u *undelayed) Transform(dst, src []byte, atEOF bool) (nDst, nSrc int, err error) {
	shortLine := !u.begun && len(src) < 3 && bytes.IndexByte(src, '\n') >= 0
	nDst, nSrc, err = u.Transformer.Transform(dst, src, atEOF || shortLine)
	u.begun = u.begun || nSrc > 0
	return nDst, nSrc, err
}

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
