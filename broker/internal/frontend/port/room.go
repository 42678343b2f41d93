package port

import (
	"container/list"
	"sync"
	"time"
)

// Admit counts a new connection, unless the node has reserve more than limits.max-connections, or is out of
// memory. The caller subtracts it from Connections when it ends.
func (pt *Port) Admit(reserve int) bool {
	have, limit := pt.Connections.Add(1), int64(pt.Config().MaxConnections)
	free := pt.Memory.Free()
	many := pt.ConnectionMemory() > pt.Memory.Total()/8
	if have > limit-limit/8 || many && free < pt.Memory.Total()/6 {
		pt.idle.closeOldest()
	}
	if have-int64(reserve) > limit || many && free < 0 && reserve == 0 {
		pt.Connections.Add(-1)
		return false
	}
	return true
}

// ConnectionMemory returns about how many bytes the connections need.
func (pt *Port) ConnectionMemory() int64 {
	return pt.ConnectionBytes(pt.HTTP1.Open.Load() + pt.HTTP2.Open.Load())
}

// leastIdle protects a connection between two requests that follow each other.
const leastIdle = 250 * time.Millisecond

// idleConns are the HTTP and gRPC connections that have had a request, and have none now. They give way to new
// connections: their clients connect again when they need to.
type idleConns struct {
	mu     sync.Mutex // also guards Detached.idle
	oldest list.List  // of idleConn
}

type idleConn struct {
	conn  *Detached
	since time.Time
}

// SetIdle says whether the connection is between two requests.
func (d *Detached) SetIdle(is bool) {
	d.all.mu.Lock()
	defer d.all.mu.Unlock()
	if d.idle != nil {
		d.all.oldest.Remove(d.idle)
		d.idle = nil
	}
	if is && !d.closed.Load() {
		d.idle = d.all.oldest.PushBack(idleConn{d, time.Now()})
	}
}

// closeOldest closes up to two connections, so that the count falls again.
func (all *idleConns) closeOldest() {
	all.mu.Lock()
	defer all.mu.Unlock()
	for range 2 {
		if first := all.oldest.Front(); first != nil && time.Since(first.Value.(idleConn).since) >= leastIdle {
			d := all.oldest.Remove(first).(idleConn).conn
			d.idle = nil
			go d.Close() // TLS writes a last message
		}
	}
}
