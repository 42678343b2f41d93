package port

import (
	"container/list"
	"sync"
	"time"
)

// Admit counts a new connection and returns true, unless the node is at its limit or out of memory. reserve is how far
// this connection may exceed limits.max-connections; with a reserve, the memory is not checked. Near either limit, Admit
// closes idle HTTP and gRPC connections to make room. The caller subtracts the connection from Connections when it ends.
func (pt *Port) Admit(reserve int) bool {
	count := pt.Connections.Add(1)
	limit := int64(pt.Config().MaxConnections)
	free := pt.Memory.Free()
	connectionsUseMuch := pt.ConnectionMemory() > pt.Memory.Total()/8
	nearLimit := count > limit-limit/8
	if nearLimit || (connectionsUseMuch && free < pt.Memory.Total()/6) {
		pt.idle.closeOldest()
	}
	overLimit := count-int64(reserve) > limit
	outOfMemory := connectionsUseMuch && free < 0 && reserve == 0
	if overLimit || outOfMemory {
		pt.Connections.Add(-1)
		return false
	}
	return true
}

// ConnectionMemory returns about how many bytes the connections need.
func (pt *Port) ConnectionMemory() int64 {
	return pt.ConnectionBytes(pt.HTTP1.Open.Load() + pt.HTTP2.Open.Load())
}

// minIdle is how long a connection must be idle before it may be closed, so that back-to-back requests keep theirs.
const minIdle = 250 * time.Millisecond

// idleConns lists the HTTP and gRPC connections that have had a request, and have none now. The node closes them to make
// room for new connections. Their clients reconnect when they need to.
type idleConns struct {
	mu     sync.Mutex // also guards Detached.idle
	oldest list.List  // of idleConn
}

type idleConn struct {
	conn  *Detached
	since time.Time
}

// SetIdle says whether the connection is between two requests.
func (d *Detached) SetIdle(idle bool) {
	d.all.mu.Lock()
	defer d.all.mu.Unlock()
	if d.idle != nil {
		d.all.oldest.Remove(d.idle)
		d.idle = nil
	}
	if idle && !d.closed.Load() {
		d.idle = d.all.oldest.PushBack(idleConn{conn: d, since: time.Now()})
	}
}

// closeOldest closes up to two idle connections. Admit calls it for one new connection, so the total falls.
func (all *idleConns) closeOldest() {
	all.mu.Lock()
	defer all.mu.Unlock()
	for range 2 {
		if first := all.oldest.Front(); first != nil && time.Since(first.Value.(idleConn).since) >= minIdle {
			d := all.oldest.Remove(first).(idleConn).conn
			d.idle = nil
			// Closing a TLS connection writes a last message, which may block while the lock is held.
			go d.Close()
		}
	}
}
