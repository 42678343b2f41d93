package kafka

import (
	"encoding/binary"
	"errors"
	"io"
	"os"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/internal/network/link"
)

// frame reads the fields of one request directly from the connection. Integers are big-endian. After the first error,
// all results are zero, and err has that error.
type frame struct {
	conn     *conn
	left     int  // bytes that are not read yet
	flexible bool // lengths are varints, and structures end with tags
	err      error
	scratch  [4]byte
}

func (f *frame) malformed(what string) {
	if f.err == nil {
		f.err = refused(kerr.InvalidRequest, "A request is malformed: %s. The node closes the connection.", what)
	}
}

// has reports whether the request has n more bytes.
func (f *frame) has(n int) bool {
	if n < 0 || n > f.left {
		f.malformed("it ends before one of its fields does")
	}
	return f.err == nil
}

// noteRead notes the outcome of reading n bytes.
func (f *frame) noteRead(n int, err error) {
	f.left -= n
	f.err = err
	if errors.Is(err, os.ErrDeadlineExceeded) && f.conn.ctx.Err() == nil {
		f.conn.server.Closures[env.ClosedFrame].Add(1)
	}
}

// renewDeadline gives the client FrameTimeout for the next bytes.
func (f *frame) renewDeadline() {
	if f.err == nil {
		f.err = f.conn.readWithin(f.conn.server.Config().FrameTimeout)
	}
}

// fill reads len(b) bytes into b, and returns b. The client gets FrameTimeout for each link.Piece bytes.
func (f *frame) fill(b []byte) []byte {
	for rest := b; f.has(len(rest)); f.renewDeadline() {
		n, err := f.readPiece(rest, len(b) > maxPacked)
		f.noteRead(n, err)
		rest = rest[n:]
		if len(rest) == 0 {
			break
		}
	}
	if f.err != nil {
		clear(b)
	}
	return b
}

// readPiece reads at least a link.Piece of b, or all of it. large says that the request may have memory for large
// records.
func (f *frame) readPiece(b []byte, large bool) (int, error) {
	if c := f.conn; large {
		defer c.requestMemory.Hurry(time.Now(), c.server.Config().FrameTimeout, c.socket.SetReadDeadline)()
	}
	return io.ReadAtLeast(f.conn.in, b, min(len(b), link.Piece))
}

// skip discards n bytes. The client gets FrameTimeout for each link.Piece bytes.
func (f *frame) skip(n int) {
	for ; f.has(n) && n > 0; f.renewDeadline() {
		piece := min(n, link.Piece)
		f.noteRead(f.conn.in.Discard(piece))
		n -= piece
		if n == 0 {
			return
		}
	}
}

func (f *frame) int16() int16 { return int16(binary.BigEndian.Uint16(f.fill(f.scratch[:2]))) }

func (f *frame) int32() int32 { return int32(binary.BigEndian.Uint32(f.fill(f.scratch[:4]))) }

func (f *frame) uvarint() (v int) {
	for shift := 0; shift < 35; shift += 7 {
		b := f.fill(f.scratch[:1])[0]
		v |= int(b&0x7f) << shift
		if b < 0x80 {
			return v
		}
	}
	f.malformed("a number is too long")
	return 0
}

// length reads the length of an array or of bytes. Null is -1.
func (f *frame) length() int {
	if f.flexible {
		return f.uvarint() - 1
	}
	return int(f.int32())
}

// maxText is how many bytes of a name the front end keeps. Valid names are shorter.
const maxText = 255

// text reads a string, and returns its first maxText bytes. ok is false for null.
func (f *frame) text() (s string, ok bool) { return f.textUpTo(maxText) }

func (f *frame) textUpTo(most int) (s string, ok bool) {
	var n int
	if f.flexible {
		n = f.length()
	} else {
		n = int(f.int16())
	}
	if n < 0 || !f.has(n) {
		return "", false
	}
	s = string(f.fill(make([]byte, min(n, most))))
	f.skip(n - len(s))
	return s, true
}

// skipTags skips the tagged fields at the end of a structure.
func (f *frame) skipTags() {
	if !f.flexible {
		return
	}
	for n := f.uvarint(); n > 0 && f.err == nil; n-- {
		f.uvarint()
		f.skip(f.uvarint())
	}
}
