package client

import (
	"encoding/binary"
	"errors"
	"io"
	"net"

	"github.com/tidewire/tidewire/proto/wire"
)

const (
	// readBytes is the size of the read buffer. The client handles frames in place if they
	// fit into it completely. It has room for thousands of ACKs. Nodes aim at RECORDS frames
	// of four times this size, so the client reads most of them into a buffer of their own.
	readBytes = 64 << 10
	// If a frame of directBytes or more has not arrived completely, the client reads the rest
	// directly into a buffer of its own. So most RECORDS bytes are copied only by the kernel.
	directBytes = 16 << 10
)

// frameReader splits the bytes of a connection into frames.
type frameReader struct {
	nc    net.Conn
	limit int
	buf   []byte
	r, w  int         // buf[r:w] is read and not returned yet
	idle  func()      // called before a read that may block
	got   func(n int) // called after a read that returned bytes
}

// next returns the next frame. The frame is valid until the following call. If own is not nil, it is valid until own is
// freed.
func (r *frameReader) next() (f wire.Frame, own *buffer, err error) {
	for {
		f, n, err := wire.Decode(r.buf[r.r:r.w], r.limit)
		if err == nil {
			r.r += n
			return f, nil, nil
		}
		if !errors.Is(err, wire.ErrShort) {
			return wire.Frame{}, nil, err
		}
		have := r.w - r.r
		if have == 0 {
			r.r, r.w = 0, 0
		} else if have >= 4 {
			size := 4 + int(binary.LittleEndian.Uint32(r.buf[r.r:])) // Decode has checked it against the limit
			if size >= directBytes {
				return r.direct(size)
			}
			if r.r+size > len(r.buf) {
				r.compact()
			}
		} else if r.r+4 > len(r.buf) {
			r.compact()
		}
		r.idle()
		m, err := r.nc.Read(r.buf[r.w:])
		r.w += m
		if m > 0 {
			r.got(m)
		} else if err != nil {
			if err == io.EOF && have > 0 {
				err = io.ErrUnexpectedEOF
			}
			return wire.Frame{}, nil, err
		}
	}
}

// compact moves the unread bytes to the start of the buffer.
func (r *frameReader) compact() {
	r.w = copy(r.buf, r.buf[r.r:r.w])
	r.r = 0
}

// direct reads the rest of a frame of size bytes straight into a pooled buffer, which it returns with the frame.
func (r *frameReader) direct(size int) (wire.Frame, *buffer, error) {
	own := getBuffer(size)
	n := copy(own.b, r.buf[r.r:r.w])
	r.r, r.w = 0, 0
	r.idle()
	for n < size {
		m, err := r.nc.Read(own.b[n:])
		n += m
		if m > 0 {
			r.got(m)
		} else if err != nil {
			own.free()
			if err == io.EOF {
				err = io.ErrUnexpectedEOF
			}
			return wire.Frame{}, nil, err
		}
	}
	f, _, err := wire.Decode(own.b, r.limit)
	if err != nil {
		own.free()
		return wire.Frame{}, nil, err
	}
	return f, own, nil
}
