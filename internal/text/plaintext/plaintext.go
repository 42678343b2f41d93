// Package plaintext converts text that editors, Windows and spreadsheets save to plain UTF-8 with lines that end in LF.
//
// The input is UTF-8 with or without a byte-order mark, or UTF-16 with one. Its lines end in LF or in CR LF. The output has no
// byte-order mark. The package does not check that input without a mark is valid UTF-8: that is up to the caller.
package plaintext

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"unicode/utf16"
	"unicode/utf8"
)

// ErrUTF16 is wrapped by the error for input that begins with the byte-order mark of UTF-16 but is not valid UTF-16.
var ErrUTF16 = errors.New("it is marked as UTF-16 text but is not valid UTF-16")

// Decode converts b as NewReader does.
func Decode(b []byte) ([]byte, error) { return io.ReadAll(NewReader(bytes.NewReader(b))) }

// NewReader returns a reader that converts the text of r. It returns each line as soon as it has read the whole line from r.
//
// The first line decides how lines end. If it ends in CR LF, each CR LF becomes LF. If it ends in LF alone, a CR is part of
// its line.
func NewReader(r io.Reader) io.Reader { return &reader{src: bufio.NewReader(r)} }

// NewUTF8Reader converts r as NewReader does, but keeps line ends as they are.
func NewUTF8Reader(r io.Reader) io.Reader { return &reader{src: bufio.NewReader(r), verbatim: true} }

type reader struct {
	src      *bufio.Reader // after the first Read: the result of decode
	begun    bool          // Read has called decode
	decided  bool          // the first line has ended
	verbatim bool          // keep line ends as they are
}

func (t *reader) Read(p []byte) (int, error) {
	if len(p) == 0 {
		return 0, nil
	}
	if !t.begun {
		t.begun = true
		t.src = decode(t.src)
	}
	for {
		n, err := t.src.Read(p)
		if n == 0 || t.verbatim {
			return n, err
		}
		if p[n-1] == '\r' && err == nil { // an LF may follow, so leave the CR for the next call
			_ = t.src.UnreadByte() // cannot fail after a Read
			n--
			if n == 0 {
				if next, _ := t.src.Peek(2); len(next) == 2 && next[1] == '\n' { // the next Read returns any error
					t.decided = true
					_, _ = t.src.Discard(1)
					continue
				}
				return t.src.Read(p[:1])
			}
		}
		if end := bytes.IndexByte(p[:n], '\n'); !t.decided && end >= 0 {
			t.decided = true
			t.verbatim = end == 0 || p[end-1] != '\r'
			if t.verbatim {
				return n, err
			}
		}
		return len(dropCR(p[:n])), err
	}
}

// dropCR removes, in place, each CR of b that comes directly before an LF.
func dropCR(b []byte) []byte {
	kept := 0
	for rest := b; ; {
		i := bytes.Index(rest, []byte("\r\n"))
		if i < 0 {
			return b[:kept+copy(b[kept:], rest)]
		}
		kept += copy(b[kept:], rest[:i])
		rest = rest[i+1:]
	}
}

// decode removes a byte-order mark from r and returns the text after it as UTF-8.
func decode(r *bufio.Reader) *bufio.Reader {
	switch {
	case skip(r, "\xEF\xBB\xBF"):
	case skip(r, "\xFF\xFE"):
		return bufio.NewReader(&utf16Reader{r: r, order: binary.LittleEndian, at: 2})
	case skip(r, "\xFE\xFF"):
		return bufio.NewReader(&utf16Reader{r: r, order: binary.BigEndian, at: 2})
	}
	return r
}

// skip reports whether mark comes next in r, and if so discards it. It peeks at one byte at a time, so that a short first line does
// not wait for more input.
func skip(r *bufio.Reader, mark string) bool {
	for n := range len(mark) {
		if b, _ := r.Peek(n + 1); string(b) != mark[:n+1] { // the next Read returns any error
			return false
		}
	}
	_, _ = r.Discard(len(mark)) // cannot fail: Peek has buffered the mark
	return true
}

// utf16Reader converts UTF-16 to UTF-8.
type utf16Reader struct {
	r     *bufio.Reader
	order binary.ByteOrder
	at    int64  // bytes read from r, including the mark
	buf   []byte // decoded text
	rest  []byte // the part of buf that Read has not returned yet
	err   error  // Read returns it after rest
}

func (u *utf16Reader) Read(p []byte) (int, error) {
	if len(u.rest) == 0 && u.err == nil {
		u.buf = u.buf[:0]
		for len(u.buf) == 0 || u.r.Buffered() >= 4 { // 4 bytes hold any character, so next does not block
			c, err := u.next()
			u.err = err
			if err != nil {
				break
			}
			u.buf = utf8.AppendRune(u.buf, c)
		}
		u.rest = u.buf
	}
	n := copy(p, u.rest)
	u.rest = u.rest[n:]
	if n == 0 && len(p) > 0 {
		return 0, u.err
	}
	return n, nil
}

// next reads one character, which has one or two units.
func (u *utf16Reader) next() (rune, error) {
	began := u.at
	c, err := u.unit()
	if err != nil || !utf16.IsSurrogate(c) {
		return c, err
	}
	low, err := u.unit()
	if err != nil && !errors.Is(err, io.EOF) {
		return 0, err
	}
	c = utf16.DecodeRune(c, low)
	if c == utf8.RuneError {
		return 0, fmt.Errorf("%w: at byte %d there is half a character", ErrUTF16, began)
	}
	return c, nil
}

// unit reads one UTF-16 unit, which has two bytes.
func (u *utf16Reader) unit() (rune, error) {
	var b [2]byte
	n, err := io.ReadFull(u.r, b[:])
	u.at += int64(n)
	if errors.Is(err, io.ErrUnexpectedEOF) {
		return 0, fmt.Errorf("%w: it ends after half a character, at byte %d", ErrUTF16, u.at)
	}
	return rune(u.order.Uint16(b[:])), err
}
