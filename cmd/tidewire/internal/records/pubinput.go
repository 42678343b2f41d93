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
	return transform.NewReader(r, &shortLineTransformer{Transformer: unicode.BOMOverride(transform.Nop)})
}

// shortLineTransformer wraps unicode.BOMOverride, and passes on a first line of one or two bytes at once.
// BOMOverride alone waits for three bytes, so the line "1" from a slow pipe would wait for the next line.
type shortLineTransformer struct {
	transform.Transformer
	begun bool // the transformer has consumed input
}

func (u *shortLineTransformer) Transform(dst, src []byte, atEOF bool) (nDst, nSrc int, err error) {
	shortLine := !u.begun && len(src) < 3 && bytes.IndexByte(src, '\n') >= 0
	nDst, nSrc, err = u.Transformer.Transform(dst, src, atEOF || shortLine)
	u.begun = u.begun || nSrc > 0
	return nDst, nSrc, err
}

// stoppableReader is the input of pub, which another goroutine can stop. Stopping does not wait for a blocked Read,
// because the process that writes the input may never write again.
type stoppableReader struct {
	r io.Reader

	mu      sync.Mutex
	stopped bool
	reading bool // a Read is in progress
	cut     bool // the input so far ends in the middle of a line
}

// errStopped is the error of Read after stop.
var errStopped = errors.New("interrupted")

func (s *stoppableReader) Read(b []byte) (int, error) {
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

// stop makes all further reads fail. reading reports whether a Read is in progress: that call may block forever,
// and its data is discarded. cut reports whether the input so far ends in the middle of a line.
func (s *stoppableReader) stop() (reading, cut bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stopped = true
	return s.reading, s.cut
}
