package raft

import (
	"context"
	"net"
	"sync"
	"syscall"
	"testing"
	"time"
)

// muxNet connects the Muxes of a test.
type muxNet struct {
	tb   testing.TB
	pipe bool                    // net.Pipe instead of TCP
	wrap func(net.Conn) net.Conn // wraps the connections on the dialling side; may be nil

	mu     sync.Mutex
	muxes  map[ServerID]*Mux
	open   map[ServerID][]net.Conn // connections by the node that dialled
	groups map[ServerID]map[uint64]*Group
}

func newMuxNet(tb testing.TB, pipe bool) *muxNet {
	return &muxNet{tb: tb, pipe: pipe, muxes: map[ServerID]*Mux{}, open: map[ServerID][]net.Conn{}, groups: map[ServerID]map[uint64]*Group{}}
}

// add starts a Mux, which is closed at the end of the test.
func (n *muxNet) add(self ServerID, change ...func(*MuxConfig)) *Mux {
	cfg := MuxConfig{
		Self: self,
		Dial: func(ctx context.Context, to ServerID) (net.Conn, error) { return n.dial(ctx, self, to) },
	}
	for _, c := range change {
		c(&cfg)
	}
	m := NewMux(cfg, func(id uint64) *Group {
		n.mu.Lock()
		defer n.mu.Unlock()
		return n.groups[self][id]
	})
	n.mu.Lock()
	n.muxes[self] = m
	n.mu.Unlock()
	n.tb.Cleanup(m.Close)
	return m
}

// serve opens a group on a node.
func (n *muxNet) serve(self ServerID, g *Group) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.groups[self] == nil {
		n.groups[self] = map[uint64]*Group{}
	}
	n.groups[self][g.cfg.ID] = g
}

func (n *muxNet) dial(ctx context.Context, from, to ServerID) (net.Conn, error) {
	n.mu.Lock()
	m := n.muxes[to]
	n.mu.Unlock()
	if m == nil {
		return nil, &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
	}
	var conn net.Conn
	if n.pipe {
		var theirs net.Conn
		conn, theirs = net.Pipe()
		go m.Serve(theirs, from)
	} else {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return nil, err
		}
		defer l.Close()
		if conn, err = (&net.Dialer{}).DialContext(ctx, "tcp", l.Addr().String()); err != nil {
			return nil, err
		}
		theirs, err := l.Accept()
		if err != nil {
			return nil, err
		}
		go m.Serve(theirs, from)
	}
	if n.wrap != nil {
		conn = n.wrap(conn)
	}
	n.mu.Lock()
	n.open[from] = append(n.open[from], conn)
	n.mu.Unlock()
	return conn, nil
}

// cut ends the connections that a node has dialled.
func (n *muxNet) cut(from ServerID) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, c := range n.open[from] {
		c.Close()
	}
	n.open[from] = nil
}

// links sends each reported change of a link to a channel.
func links(into chan Link) func(*MuxConfig) {
	return func(c *MuxConfig) { c.Link = func(l Link) { into <- l } }
}

func nextLink(tb testing.TB, from chan Link) Link {
	tb.Helper()
	select {
	case l := <-from:
		return l
	case <-time.After(timeout):
		tb.Fatal("no change of the link was reported")
		return Link{}
	}
}
