package broker

import (
	"crypto/tls"
	"errors"
	"net"
	"slices"
	"time"

	"github.com/panjf2000/gnet/v2"
	"go.uber.org/zap"
)

// tlsRecords is the net.Conn below a tls.Conn. During the handshake it is the socket, which blocks. Then the connection goes to an event loop,
// and tlsRecords passes on the bytes that the loop has read, and collects those that the loop writes.
type tlsRecords struct {
	net.Conn        // the socket; closed when the loop has the connection
	onLoop   bool   // set before the loop gets the connection, and never changed after that
	in       []byte // what the loop has read from the socket; valid for one call of secured.receive
	out      []byte // what the loop has to write to the socket
}

// errNotYet is the error of a read that needs more bytes than have arrived. crypto/tls remembers every other error for ever.
var errNotYet net.Error = notYet{}

type notYet struct{}

func (notYet) Error() string   { return "more bytes of a TLS record have to arrive" }
func (notYet) Timeout() bool   { return true }
func (notYet) Temporary() bool { return true }

func (r *tlsRecords) Read(b []byte) (int, error) {
	if !r.onLoop {
		return r.Conn.Read(b)
	}
	if len(r.in) == 0 {
		return 0, errNotYet
	}
	n := copy(b, r.in)
	r.in = r.in[n:]
	return n, nil
}

func (r *tlsRecords) Write(b []byte) (int, error) {
	if !r.onLoop {
		return r.Conn.Write(b)
	}
	r.out = append(r.out, b...)
	return len(b), nil
}

// SetWriteDeadline does nothing on the loop, where a write never blocks. crypto/tls calls it when it ends its direction.
func (r *tlsRecords) SetWriteDeadline(t time.Time) error {
	if r.onLoop {
		return nil
	}
	return r.Conn.SetWriteDeadline(t)
}

// secured is a connection with TLS on an event loop. It takes the place of gnet's connection in a session: Peek, Discard and Write are about
// what the client sends and gets, and the embedded connection carries the records. Only the loop touches it.
type secured struct {
	gnet.Conn
	tls   *tls.Conn
	below *tlsRecords
	loop  *loop
	plain []byte // what the client has sent and the session has not taken, from position taken on; nil if there is none
	taken int
	ended bool // endWriting was called
}

// recordBytes is the most that one TLS record holds.
const recordBytes = 16 << 10

// receive decrypts what has arrived. An error, which may be io.EOF, ends the connection. What came before it can still be served.
func (c *secured) receive() error {
	c.below.in, _ = c.Next(-1)
	var err error
	for err == nil {
		if c.plain == nil {
			c.plain = c.loop.buffer()
		}
		if cap(c.plain)-len(c.plain) < 1<<10 {
			if c.taken > len(c.plain)/2 {
				c.plain = c.plain[:copy(c.plain, c.plain[c.taken:])]
				c.taken = 0
			}
			c.plain = slices.Grow(c.plain, recordBytes)
		}
		var n int
		n, err = c.tls.Read(c.plain[len(c.plain):cap(c.plain)])
		c.plain = c.plain[:len(c.plain)+n]
	}
	c.below.in = nil
	c.drained()
	if errors.Is(err, errNotYet) {
		err = nil
	}
	return errors.Join(err, c.send()) // reading may have made an answer of TLS itself
}

// drained gives the buffer back if the session has taken everything.
func (c *secured) drained() {
	if c.taken == len(c.plain) && c.plain != nil {
		c.loop.release(c.plain)
		c.plain, c.taken = nil, 0
	}
}

// InboundBuffered returns how many bytes the session can take.
func (c *secured) InboundBuffered() int { return len(c.plain) - c.taken }

// Peek returns the next n bytes, or all if n is not above 0. They are valid until Discard.
func (c *secured) Peek(n int) ([]byte, error) {
	if n <= 0 {
		n = c.InboundBuffered()
	}
	return c.plain[c.taken : c.taken+n], nil
}

// Discard takes n bytes, or all if n is not above 0.
func (c *secured) Discard(n int) (int, error) {
	if has := c.InboundBuffered(); n <= 0 || n > has {
		n = has
	}
	c.taken += n
	c.drained()
	return n, nil
}

// Write encrypts b and sends it with one write. b is free again when Write returns. The result is the size of the records, not that of b, as
// OutboundBuffered counts them too.
func (c *secured) Write(b []byte) (int, error) {
	if c.below.out == nil {
		c.below.out = c.loop.buffer()
	}
	const overhead = 64 // of a record, more than any cipher needs
	c.below.out = slices.Grow(c.below.out, len(b)+(len(b)/recordBytes+1)*overhead)
	if _, err := c.tls.Write(b); err != nil {
		return 0, err
	}
	size := len(c.below.out)
	return size, c.send()
}

// send writes the records that TLS has made. gnet keeps what the client does not take.
func (c *secured) send() error {
	out := c.below.out
	if out == nil {
		return nil
	}
	c.below.out = nil
	var err error
	if len(out) > 0 {
		_, err = c.Conn.Write(out)
	}
	c.loop.release(out)
	return err
}

// endWriting tells the client that nothing follows.
func (c *secured) endWriting() {
	if !c.ended {
		c.ended = true
		_ = c.tls.CloseWrite() // cannot fail: it only appends to the records
		_ = c.send()
	}
}

// received serves what has arrived on the socket.
func (s *session) received() {
	if s.secured == nil {
		s.traffic()
		return
	}
	err := s.secured.receive()
	if s.state == stateClosed { // the answer of TLS could not be written
		return
	}
	s.traffic()
	if err != nil && s.state != stateClosed {
		s.log.Debug("TLS has ended", zap.Error(err))
		if s.flush(); s.state != stateClosed {
			s.hangUp()
		}
	}
}

// socket is gnet's own connection below a session.
func (s *session) socket() gnet.Conn {
	if s.secured != nil {
		return s.secured.Conn
	}
	return s.conn
}
