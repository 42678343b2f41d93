//go:build sim

package sim

import (
	"context"
	"io"
	"net"
	"slices"
	"sync"

	"github.com/panjf2000/gnet/v2"

	"github.com/tidewire/tidewire/broker/internal/frontend/native"
)

// loops replaces gnet's engine with simulated event loops, because gnet's epoll_wait would keep virtual time from
// advancing.
type loops struct {
	all     []*loop
	next    int
	running sync.WaitGroup
}

// Loops returns the event loops for the server of a node.
func (h *Host) Loops(handler gnet.EventHandler, count int) native.Loops {
	ls := new(loops)
	for range count {
		ls.all = append(ls.all, &loop{handler: handler, wake: make(chan struct{}, 1), buffer: make([]byte, 64<<10)})
	}
	return ls
}

func (ls *loops) Start() error {
	for _, l := range ls.all {
		ls.running.Go(l.run)
	}
	return nil
}

func (ls *loops) Stop() error {
	for _, l := range ls.all {
		l.post(func() {
			for len(l.conns) > 0 {
				l.conns[0].end(nil)
			}
			l.ended = true
		})
	}
	ls.running.Wait()
	return nil
}

// EnrollContext hands a connection to the next loop, and returns after the handler's OnOpen.
func (ls *loops) EnrollContext(nc net.Conn, ctx any) (gnet.Conn, error) {
	ls.next++
	l := ls.all[ls.next%len(ls.all)]
	c := &loopConn{loop: l, socket: nc.(*conn), ctx: ctx}
	opened := make(chan struct{})
	l.post(func() {
		l.conns = append(l.conns, c)
		c.watch(func() { l.post(c.poll) })
		l.handler.OnOpen(c)
		close(opened)
		c.poll()
	})
	<-opened
	return c, nil
}

// loop runs the callbacks of its connections on one goroutine.
type loop struct {
	gnet.EventLoop // nil: the server does not call the other methods
	handler        gnet.EventHandler
	conns          []*loopConn
	buffer         []byte
	ended          bool
	wake           chan struct{}
	mu             sync.Mutex
	calls          []func()
}

// post queues f to run on the loop's goroutine.
func (l *loop) post(f func()) {
	l.mu.Lock()
	l.calls = append(l.calls, f)
	l.mu.Unlock()
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

func (l *loop) run() {
	for !l.ended {
		<-l.wake
		l.mu.Lock()
		calls := l.calls
		l.calls = nil
		l.mu.Unlock()
		for _, f := range calls {
			if !l.ended {
				f()
			}
		}
	}
}

func (l *loop) Execute(ctx context.Context, r gnet.Runnable) error {
	l.post(func() { _ = r.Run(ctx) })
	return nil
}

func (l *loop) Close(c gnet.Conn) error {
	c.(*loopConn).end(nil)
	return nil
}

// loopConn is a connection of a loop. Like gnet, it buffers without a limit in both directions.
type loopConn struct {
	gnet.Conn        // nil: the server does not call the other methods
	loop             *loop
	socket           *conn
	ctx              any
	in, out          []byte
	closed, detached bool
}

// watch sets the function that is called when the socket may have become readable or writable.
func (c *loopConn) watch(f func()) {
	defer c.socket.lock()()
	c.socket.in.wakeReader = f
	c.socket.out.wakeWriter = f
}

// poll writes what is buffered, and reads once.
func (c *loopConn) poll() {
	if c.closed || c.detached {
		return
	}
	if _, err := c.Write(nil); err != nil {
		return
	}
	unlock := c.socket.lock()
	n, err := c.socket.in.takeLocked(c.loop.buffer)
	if c.socket.closed {
		err = net.ErrClosed
	}
	unlock()
	if err != nil {
		c.end(err)
	} else if n > 0 {
		c.in = append(c.in, c.loop.buffer[:n]...)
		c.loop.handler.OnTraffic(c)
		c.loop.post(c.poll)
	}
}

// end removes the connection from its loop, and tells the handler. It closes the socket unless that is detached.
func (c *loopConn) end(err error) {
	if c.closed {
		return
	}
	c.closed = true
	c.loop.conns = slices.DeleteFunc(c.loop.conns, func(o *loopConn) bool { return o == c })
	c.watch(nil)
	c.loop.handler.OnClose(c, err)
	c.in, c.out = nil, nil
	if !c.detached {
		_ = c.socket.Close()
	}
}

func (c *loopConn) Write(b []byte) (int, error) {
	c.out = append(c.out, b...)
	if len(c.out) == 0 {
		return 0, nil
	}
	unlock := c.socket.lock()
	n := 0
	err := net.ErrClosed
	if !c.closed && !c.socket.closed {
		n, err = c.socket.putLocked(c.out)
	}
	unlock()
	c.out = c.out[n:]
	if err != nil {
		c.end(err)
		return 0, err
	}
	return len(b), nil
}

func (c *loopConn) Peek(n int) ([]byte, error) {
	if n > len(c.in) {
		return nil, io.ErrShortBuffer
	}
	if n <= 0 {
		n = len(c.in)
	}
	return c.in[:n], nil
}

func (c *loopConn) Next(n int) ([]byte, error) {
	b, err := c.Peek(n)
	c.in = c.in[len(b):]
	return b, err
}

func (c *loopConn) Discard(n int) (int, error) {
	if n <= 0 || n > len(c.in) {
		n = len(c.in)
	}
	c.in = c.in[n:]
	return n, nil
}

func (c *loopConn) Detach() net.Conn {
	c.detached = true
	return c.socket
}
func (c *loopConn) Close() error {
	c.loop.post(func() { c.end(nil) })
	return nil
}
func (c *loopConn) CloseWrite() error         { return c.socket.CloseWrite() }
func (c *loopConn) SetLinger(s int) error     { return c.socket.SetLinger(s) }
func (c *loopConn) InboundBuffered() int      { return len(c.in) }
func (c *loopConn) OutboundBuffered() int     { return len(c.out) }
func (c *loopConn) Fd() int                   { return -1 }
func (c *loopConn) Context() any              { return c.ctx }
func (c *loopConn) SetContext(ctx any)        { c.ctx = ctx }
func (c *loopConn) EventLoop() gnet.EventLoop { return c.loop }
func (c *loopConn) LocalAddr() net.Addr       { return c.socket.LocalAddr() }
func (c *loopConn) RemoteAddr() net.Addr      { return c.socket.RemoteAddr() }
