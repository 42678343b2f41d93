//go:build sim

package sim

import (
	"bytes"
	"io"
	"net"
	"net/netip"
	"os"
	"sync"
	"syscall"
	"time"
)

// socketBytes is how much one direction of a connection buffers.
const socketBytes = 256 << 10

// pipe is one direction of a connection.
type pipe struct {
	net    *Network
	sender *Host
	route  route
	chunks []chunk // in transit, or not read yet
	bytes  int     // in chunks
	ended  bool    // the last chunk is an error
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
	return &pipe{net: from.net, sender: from, route: route{from.IP, to.IP}, cond: sync.Cond{L: &from.net.mu}}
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
	return time.AfterFunc(d, func() {
		p.net.mu.Lock()
		defer p.net.mu.Unlock()
		p.wakeLocked()
	})
}

func (p *pipe) sendLocked(b []byte, err error) {
	if p.ended {
		return
	}
	d := p.net.transitLocked(p.sender, p.route.to, len(b))
	p.chunks = append(p.chunks, chunk{time.Now().Add(d), bytes.Clone(b), err})
	p.bytes, p.ended = p.bytes+len(b), err != nil
	p.net.traceLocked(p.route, b)
	p.wakeAfter(d)
}

// takeLocked reads what has arrived, and does not wait.
func (p *pipe) takeLocked(b []byte) (n int, err error) {
	for now := time.Now(); n < len(b) && len(p.chunks) > 0 && !p.chunks[0].at.After(now) && !p.net.cut[p.route]; {
		c := &p.chunks[0]
		if c.err != nil {
			if n == 0 {
				return 0, c.err
			}
			break
		}
		k := copy(b[n:], c.data)
		if n, c.data = n+k, c.data[k:]; len(c.data) == 0 {
			p.chunks = p.chunks[1:]
		}
	}
	if n > 0 && p.bytes >= socketBytes {
		p.wakeLocked()
	}
	p.bytes -= n
	return n, nil
}

func (p *pipe) waitLocked(deadline time.Time) {
	if !deadline.IsZero() {
		defer p.wakeAfter(time.Until(deadline)).Stop()
	}
	p.cond.Wait()
}

// conn is one end of a TCP connection.
type conn struct {
	host            *Host
	peer            *conn
	addr            netip.AddrPort
	in, out         *pipe
	readBy, writeBy time.Time
	closed          bool
}

// opError wraps an error as package net does.
func opError(op string, err error) error {
	if err == nil || err == io.EOF {
		return err
	}
	return &net.OpError{Op: op, Net: "tcp", Err: err}
}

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
		if err := c.usableLocked(c.readBy); err != nil {
			return 0, opError("read", err)
		}
		if n, err := c.in.takeLocked(b); n > 0 || err != nil || len(b) == 0 {
			return n, opError("read", err)
		}
		c.in.waitLocked(c.readBy)
	}
}

// putLocked writes what fits, and does not wait.
func (c *conn) putLocked(b []byte) (int, error) {
	n := min(len(b), socketBytes-c.out.bytes)
	if c.out.ended || n == 0 && c.peer.closed && !c.peer.host.off {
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
		if err := c.usableLocked(c.writeBy); err != nil {
			return n, opError("write", err)
		}
		k, err := c.putLocked(b[n:])
		if n += k; err != nil || n == len(b) {
			return n, opError("write", err)
		}
		c.out.waitLocked(c.writeBy)
	}
}

// HasRoom reports whether poll would call the socket writable.
func (c *conn) HasRoom() bool {
	defer c.lock()()
	return c.out.bytes < socketBytes/2
}

func (c *conn) CloseWrite() error {
	defer c.lock()()
	if !c.closed {
		c.out.sendLocked(nil, io.EOF)
	}
	return nil
}

func (c *conn) Close() error {
	_ = c.CloseWrite()
	defer c.lock()()
	c.closeLocked()
	return nil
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
	c.readBy = t
	c.in.cond.Broadcast()
	return nil
}

func (c *conn) SetWriteDeadline(t time.Time) error {
	defer c.lock()()
	c.writeBy = t
	c.out.cond.Broadcast()
	return nil
}
