package test

import (
	"bytes"
	"errors"
	"io"
	"net"
	"syscall"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/testing/harness"
	"github.com/tidewire/tidewire/proto/wire"
)

// rawConn is a connection to a node on which a test can send any bytes.
type rawConn struct {
	t    *testing.T
	conn net.Conn
	in   []byte // received, not decoded yet
	corr uint32 // the last one that next returned
}

// dial connects and sends nothing. It returns nil if that fails, and fails the test.
func (a *attack) dial() *rawConn {
	conn, err := net.DialTimeout("tcp", a.address, harness.Timeout)
	if err != nil {
		a.t.Errorf("dial: %v", err)
		return nil
	}
	_ = conn.SetDeadline(time.Now().Add(harness.Timeout))
	_ = conn.(*net.TCPConn).SetLinger(0) // close with a reset: connections in TIME_WAIT would use up the ports
	return &rawConn{t: a.t, conn: conn}
}

var helloFrame = (&wire.Hello{MinVersion: 1, MaxVersion: 1, Role: wire.RoleClient, FrameLimit: wire.DefaultFrameLimit, Client: "hostile"}).AppendTo([]byte(wire.Magic), 0)

// connect dials and does the handshake. It returns nil if that fails, and fails the test.
func (a *attack) connect() *rawConn {
	c := a.dial()
	if c == nil {
		return nil
	}
	c.send(helloFrame)
	if f, err := c.read(); err != nil || f.Op != wire.OpWelcome {
		c.t.Errorf("the answer to HELLO is %s, %v", f.Op, err)
		c.close()
		return nil
	}
	return c
}

func (c *rawConn) close() { _ = c.conn.Close() }

// send ignores errors: if the node has closed the connection, the next read fails.
func (c *rawConn) send(b []byte) { _, _ = c.conn.Write(b) }

func (c *rawConn) read() (wire.Frame, error) {
	for {
		f, n, err := wire.Decode(c.in, wire.DefaultFrameLimit)
		if err == nil {
			f.Body = bytes.Clone(f.Body)
			c.in = c.in[n:]
			return f, nil
		}
		if !errors.Is(err, wire.ErrShort) {
			return f, err
		}
		buf := make([]byte, 64<<10)
		n, err = c.conn.Read(buf)
		if c.in = append(c.in, buf[:n]...); n == 0 && err != nil {
			return f, err
		}
	}
}

// answer reads until a frame with the given op arrives. An ERROR fails the test.
func (c *rawConn) answer(op wire.Op) (f wire.Frame, ok bool) {
	for {
		f, err := c.read()
		if err != nil {
			c.t.Errorf("waiting for %s: %v", op, err)
			return f, false
		}
		if f.Op == op {
			return f, true
		}
		if f.Op == wire.OpError {
			var e wire.Error
			_ = e.Decode(f.Body)
			c.t.Errorf("waiting for %s: %v", op, &e)
			return f, false
		}
	}
}

// refused reads until an ERROR arrives. The error must have the given code and a message, and end the connection if ends is true.
func (c *rawConn) refused(code wire.Code, ends bool) {
	for {
		f, err := c.read()
		if err != nil {
			c.t.Errorf("waiting for %s: %v", code, err)
			return
		}
		if f.Op != wire.OpError {
			continue
		}
		var e wire.Error
		if err := e.Decode(f.Body); err != nil {
			c.t.Error(err)
		}
		if e.Code != code || e.Message == "" || ends != (e.Bits&wire.ErrorEndsConnection != 0) {
			c.t.Errorf("got %v (bits %d), want %s, ending the connection: %t", &e, e.Bits, code, ends)
		}
		if ends {
			c.closed()
		}
		return
	}
}

// closed demands that the node closes the connection.
func (c *rawConn) closed() {
	for {
		f, err := c.read()
		if errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) {
			return
		}
		if err != nil {
			c.t.Errorf("waiting for the node to close the connection: %v", err)
			return
		}
		if f.Op == wire.OpPong {
			c.t.Error("the node still serves the connection")
			return
		}
	}
}

// alive demands that the node still serves the connection.
func (c *rawConn) alive() {
	c.send(wire.Ping{Data: 1}.AppendTo(nil, wire.OpPing, 0))
	c.answer(wire.OpPong)
}

// next returns a Corr that this connection has not used.
func (c *rawConn) next() uint32 { c.corr++; return c.corr }

// stream describes the stream "tests".
func (c *rawConn) stream() (st wire.StreamInfo, ok bool) {
	c.send((&wire.Metadata{Select: wire.SelectSubject, Name: "tests", Create: true}).AppendTo(nil, c.next()))
	f, ok := c.answer(wire.OpTopology)
	if !ok {
		return st, false
	}
	var top wire.Topology
	if err := top.Decode(f.Body); err != nil || len(top.Streams) != 1 {
		c.t.Errorf("TOPOLOGY: %v, %d streams", err, len(top.Streams))
		return st, false
	}
	return top.Streams[0], true
}

// producer opens a producer of the stream "tests" that is not idempotent.
func (c *rawConn) producer() (corr uint32, ok bool) {
	st, ok := c.stream()
	if !ok {
		return 0, false
	}
	corr = c.next()
	c.send((&wire.Open{Stream: st.ID, MapVersion: st.MapVersion}).AppendTo(nil, corr))
	_, ok = c.answer(wire.OpOpened)
	return corr, ok
}

// batchOf makes a batch with one record for each value. Without a subject the records alternate between "tests" and "tests.x".
func batchOf(sequence uint64, zstd bool, subject string, values ...[]byte) []byte {
	var b wire.Builder
	b.Reset(nil, wire.MaxBatch)
	for i, v := range values {
		s := subject
		if s == "" {
			s = []string{"tests", "tests.x"}[i%2]
		}
		if err := b.Append(s, nil, v, nil, 1_700_000_000_000); err != nil {
			panic(err)
		}
	}
	return b.Finish(sequence, zstd)
}
