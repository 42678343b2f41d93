//go:build sim

package sim

import (
	"io"
	"net"
	"net/netip"
	"os"
	"sync"
	"syscall"
	"time"
)

// socketBytes is how much one direction of a connection buffers, in addition to what its link holds.
const socketBytes = 256 << 10

// turnTime is about how long one connection uses a link before the others get their turn.
const turnTime = 5 * time.Millisecond

// pipe is one direction of a connection.
type pipe struct {
	net    *Network
	sender *Host
	route  route
	chunks []chunk // in transit, or not read yet
	unsent chunk   // waits for the link
	paused bool    // the pipe waits for its next turn at the link
	bytes  int     // in chunks and unsent
	full   bool    // a write did not fit
	ended  bool    // an error was sent
	reset  bool    // the connection was reset
	failed error   // the reader gets it at once, whatever the network does
	cond   sync.Cond

	// These wake the event loop of an end, if it has one.
	wakeReader, wakeWriter func()
}

// chunk is one write, or the end of the pipe.
type chunk struct {
	at   time.Time // when it arrives
	data []byte
	err  error
}

func newPipe(from, to *Host) *pipe {
	return &pipe{net: from.net, sender: from, route: route{from: from.IP, to: to.IP}, cond: sync.Cond{L: &from.net.mu}}
}

func (p *pipe) wakeLocked() {
	p.cond.Broadcast()
	for _, f := range []func(){p.wakeReader, p.wakeWriter} {
		if f != nil {
			f()
		}
	}
}

func (p *pipe) wakeAfter(d time.Duration) *time.Timer {
	return kernelTimer(d, func() {
		p.net.mu.Lock()
		defer p.net.mu.Unlock()
		p.wakeLocked()
	})
}

// sendLocked queues bytes for the link. An error that is not nil ends the pipe after them.
func (p *pipe) sendLocked(b []byte, err error) {
	if p.ended {
		return
	}
	p.unsent.data = append(p.unsent.data, b...)
	p.unsent.err = err
	p.bytes += len(b)
	p.ended = err != nil
	p.net.traceLocked(p.route, b)
	p.transmitLocked()
}

// transmitLocked puts unsent bytes on the link. If the link is then busy for more than turnTime, the pipe pauses.
func (p *pipe) transmitLocked() {
	for !p.paused && (len(p.unsent.data) > 0 || p.unsent.err != nil) {
		l, q := p.net.linkLocked(p.sender, p.route.to)
		var c chunk
		if n := min(len(p.unsent.data), max(1, l.bytesIn(turnTime)/packetBytes)*packetBytes); n > 0 {
			c.data, p.unsent.data = p.unsent.data[:n], p.unsent.data[n:]
		} else {
			c.err, p.unsent.err = p.unsent.err, nil
		}
		d := p.net.transitLocked(p.sender, p.route.to, len(c.data))
		c.at = time.Now().Add(d)
		p.chunks = append(p.chunks, c)
		p.wakeAfter(d)
		if busy := time.Until(q.busyUntil); busy > turnTime {
			p.paused = true
			kernelTimer(busy, func() {
				defer p.net.lock()()
				p.paused = false
				p.transmitLocked()
			})
		}
	}
}

// roomLocked returns how many more bytes the pipe takes.
func (p *pipe) roomLocked() int {
	l, _ := p.net.linkLocked(p.sender, p.route.to)
	return max(0, socketBytes+l.bytesIn(l.Delay.Truncate(time.Millisecond))-p.bytes)
}

// takeLocked reads what has arrived, and does not wait.
func (p *pipe) takeLocked(b []byte) (n int, err error) {
	if p.failed != nil {
		return 0, p.failed
	}
	now := time.Now()
	for n < len(b) && len(p.chunks) > 0 && !p.chunks[0].at.After(now) && !p.net.cut[p.route] {
		c := &p.chunks[0]
		if c.err != nil {
			if n == 0 {
				return 0, c.err
			}
			break
		}
		k := copy(b[n:], c.data)
		n += k
		c.data = c.data[k:]
		if len(c.data) == 0 {
			p.chunks = p.chunks[1:]
		}
	}
	if n > 0 && p.full {
		p.full = false
		p.wakeLocked()
	}
	p.bytes -= n
	return n, nil
}

// waitLocked waits until the pipe changes or the deadline passes.
func (p *pipe) waitLocked(deadline time.Time) {
	if !deadline.IsZero() {
		defer p.wakeAfter(time.Until(deadline)).Stop()
	}
	p.cond.Wait()
}

// conn is one end of a TCP connection.
type conn struct {
	host                        *Host
	peer                        *conn
	addr                        netip.AddrPort
	in, out                     *pipe
	readDeadline, writeDeadline time.Time
	closed                      bool
	resets                      bool // see SetLinger
}

// opError wraps an error as package net does.
func opError(op string, err error) error {
	if err == nil || err == io.EOF {
		return err
	}
	return &net.OpError{Op: op, Net: "tcp", Err: err}
}

// usableLocked returns an error if the connection is closed or the deadline has passed.
func (c *conn) usableLocked(deadline time.Time) error {
	if c.closed {
		return net.ErrClosed
	}
	if !deadline.IsZero() && !time.Now().Before(deadline) {
		return os.ErrDeadlineExceeded
	}
	return nil
}

func (c *conn) lock() (unlock func()) { return c.host.net.lock() }

func (c *conn) Read(b []byte) (int, error) {
	defer c.lock()()
	for {
		if err := c.usableLocked(c.readDeadline); err != nil {
			return 0, opError("read", err)
		}
		if n, err := c.in.takeLocked(b); n > 0 || err != nil || len(b) == 0 {
			return n, opError("read", err)
		}
		c.in.waitLocked(c.readDeadline)
	}
}

// putLocked writes what fits, and does not wait.
func (c *conn) putLocked(b []byte) (int, error) {
	n := min(len(b), c.out.roomLocked())
	c.out.full = c.out.full || n < len(b)
	refused := n == 0 && len(b) > 0 && c.peer.closed && !c.peer.host.off
	if c.out.reset || refused {
		// a kernel that refuses writes ends reads too. gRPC retries without a pause until its read fails
		c.in.failed = syscall.ECONNRESET
		c.in.wakeLocked()
	}
	if c.out.ended || refused {
		return 0, syscall.EPIPE
	}
	if n > 0 {
		c.out.sendLocked(b[:n], nil)
	}
	return n, nil
}

func (c *conn) Write(b []byte) (n int, err error) {
	defer c.lock()()
	for {
		if err := c.usableLocked(c.writeDeadline); err != nil {
			return n, opError("write", err)
		}
		k, err := c.putLocked(b[n:])
		n += k
		if err != nil || n == len(b) {
			return n, opError("write", err)
		}
		c.out.waitLocked(c.writeDeadline)
	}
}

// HasRoom reports whether poll would call the socket writable.
func (c *conn) HasRoom() bool {
	defer c.lock()()
	return c.out.roomLocked() > socketBytes/2
}

func (c *conn) CloseWrite() error {
	defer c.lock()()
	if !c.closed {
		c.out.sendLocked(nil, io.EOF)
	}
	return nil
}

// SetLinger with 0 makes Close reset the connection.
func (c *conn) SetLinger(seconds int) error {
	defer c.lock()()
	c.resets = seconds == 0
	return nil
}

func (c *conn) Close() error {
	defer c.lock()()
	switch {
	case c.closed:
	case c.resets:
		c.resetLocked()
	default:
		c.out.sendLocked(nil, io.EOF)
	}
	c.closeLocked()
	return nil
}

// resetLocked drops the bytes that are not sent or not read, and sends a reset in both directions.
func (c *conn) resetLocked() {
	c.in.reset = true
	c.out.reset = true
	c.out.bytes -= len(c.out.unsent.data)
	c.out.unsent.data = nil
	c.out.sendLocked(nil, syscall.ECONNRESET)
	c.in.chunks = nil
	c.in.unsent = chunk{}
	c.in.bytes = 0
	c.in.ended = false
	c.in.sendLocked(nil, syscall.ECONNRESET)
}

func (c *conn) closeLocked() {
	c.closed = true
	c.in.wakeLocked()
	c.out.wakeLocked()
}

func (c *conn) LocalAddr() net.Addr  { return net.TCPAddrFromAddrPort(c.addr) }
func (c *conn) RemoteAddr() net.Addr { return c.peer.LocalAddr() }

func (c *conn) SetDeadline(t time.Time) error {
	_ = c.SetReadDeadline(t)
	return c.SetWriteDeadline(t)
}

func (c *conn) SetReadDeadline(t time.Time) error {
	defer c.lock()()
	c.readDeadline = t
	c.in.cond.Broadcast()
	return nil
}

func (c *conn) SetWriteDeadline(t time.Time) error {
	defer c.lock()()
	c.writeDeadline = t
	c.out.cond.Broadcast()
	return nil
}
