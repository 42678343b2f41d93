package cli

import (
	"bufio"
	"errors"
	"fmt"
	"io"

	"github.com/tidewire/tidewire/internal/text/prose"
)

// LineReader splits its input into lines. A line longer than Limit is an error, which bounds the memory for any
// input.
type LineReader struct {
	r     *bufio.Reader
	Limit int    // in bytes
	long  []byte // a line that did not fit the reader's buffer
	Line  int    // number of the line last returned, from 1
}

// ErrLongLine is wrapped by the error for a line that is longer than the limit.
var ErrLongLine = errors.New("it is longer")

// NewLineReader returns a reader of lines that have at most limit bytes.
func NewLineReader(r io.Reader, limit int) *LineReader {
	return &LineReader{r: bufio.NewReaderSize(r, 256<<10), Limit: limit}
}

// Next returns the next line without its newline, or io.EOF after the last line. The result is valid until the next
// call. The last line need not end in a newline.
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
	case errors.Is(err, io.EOF), errors.Is(err, bufio.ErrBufferFull): // the last line, or one that is too long
	default:
		return nil, err
	}
	if len(b) > l.Limit {
		return nil, fmt.Errorf("%w than %s bytes", ErrLongLine, prose.Count(l.Limit))
	}
	return b, nil
}
