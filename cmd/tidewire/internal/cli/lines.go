package cli

import (
	"bufio"
	"errors"
	"fmt"
	"io"

	"github.com/tidewire/tidewire/internal/text/prose"
)

// LineReader cuts its input into lines. Lines longer than limit are an error: memory stays bounded
// whatever comes in.
type LineReader struct {
	r     *bufio.Reader
	Limit int
	long  []byte // a line that did not fit the reader's buffer
	Line  int    // number of the line last returned, from 1
}

// ErrLongLine is what a line unwraps to that is longer than the limit.
var ErrLongLine = errors.New("it is longer")

func NewLineReader(r io.Reader, limit int) *LineReader {
	return &LineReader{r: bufio.NewReaderSize(r, 256<<10), Limit: limit}
}

// Next gives the next line without its newline, valid until the call after; io.EOF after the last. A last line
// need not end in a newline.
func (l *LineReader) Next() ([]byte, error) {
	l.Line++
	b, err := l.r.ReadSlice('\n')
	if errors.Is(err, bufio.ErrBufferFull) {
		l.long = l.long[:0]
		for errors.Is(err, bufio.ErrBufferFull) && len(l.long)+len(b) <= l.Limit+1 {
			l.long = append(l.long, b...)
			b, err = l.r.ReadSlice('\n')
		}
		l.long = append(l.long, b...)
		b = l.long
	}
	switch {
	case err == nil:
		b = b[:len(b)-1]
	case errors.Is(err, io.EOF) && len(b) == 0:
		return nil, io.EOF
	case errors.Is(err, io.EOF), errors.Is(err, bufio.ErrBufferFull): // too long, said below
	default:
		return nil, err
	}
	if len(b) > l.Limit {
		return nil, fmt.Errorf("%w than %s bytes", ErrLongLine, prose.Count(l.Limit))
	}
	return b, nil
}
