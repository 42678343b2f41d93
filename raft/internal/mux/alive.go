package mux

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft/internal/rpc"
)

// This file decides when a connection is lost, by PINGs and timeouts, and measures its round trip.

const (
	// PingAfter is how long this end may send nothing before it sends a PING.
	PingAfter = 250 * time.Millisecond
	// lostAfter is how long nothing may arrive before the connection counts as lost.
	lostAfter = 2 * time.Second
	// dataPingAfter and dataLostAfter replace these times for a data connection, as long as bytes from the same node
	// arrive on another connection.
	dataPingAfter = time.Second
	dataLostAfter = 10 * time.Second
	// maxStarvation is how long a connection may stay silent while a frame arrives slowly on another connection with
	// the same node. That frame may be using all of the bandwidth.
	maxStarvation = 30 * time.Second
)

var errSilent = errors.New("raft: nothing arrived from the other node for too long")

// peerActivity is what all connections with one node have seen. The times are readings of its clock.
type peerActivity struct {
	clock            monotonic
	lastArrival      atomic.Int64 // when the last bytes arrived
	lastSlowProgress atomic.Int64 // when a frame or packet last made progress after more than PingAfter on its way

	version      func() uint64 // Config.Version
	heardVersion func(uint64)  // Config.HeardVersion
}

func newPeerActivity() *peerActivity {
	return &peerActivity{
		clock:        newMonotonic(),
		version:      func() uint64 { return 0 },
		heardVersion: func(uint64) {},
	}
}

// activity returns the peerActivity of a server.
func (m *Mux) activity(of rpc.ServerID) *peerActivity {
	first := newPeerActivity()
	if m.cfg.Version != nil {
		first.version = m.cfg.Version
		first.heardVersion = m.cfg.HeardVersion
	}
	a, _ := m.peers.LoadOrStore(of, first)
	return a.(*peerActivity)
}

// receiving reports whether a large frame from a server has recently been arriving slowly (rpc.Transport.Receiving).
func (m *Mux) receiving(from rpc.ServerID) bool {
	peer := m.activity(from)
	return peer.clock.since(peer.lastSlowProgress.Load()) < dataLostAfter
}

// keepAlive sends a PING if this end has sent nothing, and closes the connection if the other end is silent. Both ends
// do so, because a large frame delays the PINGs of its sender, but not those of its receiver.
func (c *muxConn) keepAlive(ctx context.Context) {
	tick := time.NewTicker(PingAfter)
	defer tick.Stop()
	for n := 1; ; n++ {
		select {
		case <-tick.C:
			c.noteCongestion()
			if c.silent() {
				c.close()
				return
			}
			if c.isData.Load() {
				tick.Reset(dataPingAfter)
			}
			c.mu.Lock()
			if c.measures && n%2 == 0 { // measure the round trip at every second tick
				c.sendTimedPingLocked()
			} else if !c.wrote && time.Now().After(c.pongDue) {
				c.sendPingLocked(wire.OpPing, wire.Ping{}, 0)
			}
			c.wrote = false
			c.mu.Unlock()
		case <-ctx.Done():
			c.close()
			return
		case <-c.ended:
			return
		}
	}
}

// noteCongestion counts the slow progress of this end's own packets as a sign of life. On a congested link, this end's
// TCP acks queue behind those packets. The other node's TCP then stops sending, although that node is alive.
func (c *muxConn) noteCongestion() {
	if !c.isData.Load() && c.peer.clock.since(c.lastArrival.Load()) < AliveFor {
		return
	}
	if at := congestedAt(c.conn); at.After(c.peer.clock.timeOf(c.peer.lastSlowProgress.Load())) {
		c.peer.lastSlowProgress.Store(c.peer.clock.readingAt(at))
	}
}

// silent reports whether the connection counts as lost.
func (c *muxConn) silent() bool {
	if c.isData.Load() {
		if c.silence() > dataLostAfter {
			return true
		}
		lastSignOfLife := max(c.peer.lastArrival.Load(), c.peer.lastSlowProgress.Load()) // on any connection with that node
		return c.peer.clock.since(lastSignOfLife) > lostAfter
	}
	return c.silence() > lostAfter
}

// silence returns for how long nothing has arrived. On a narrow link, the packets of one connection can crowd out those
// of the others, so a slow frame counts for all of them.
func (c *muxConn) silence() time.Duration {
	heard := c.lastArrival.Load()
	slowProgress := min(c.peer.lastSlowProgress.Load(), heard+int64(maxStarvation))
	return c.peer.clock.since(max(heard, slowProgress))
}

// lastHeard returns when the last bytes arrived.
func (c *muxConn) lastHeard() time.Time { return c.peer.clock.timeOf(c.lastArrival.Load()) }

// Read reads from the connection, for c.in.
func (c *muxConn) Read(b []byte) (int, error) {
	n, err := c.conn.Read(b)
	if n > 0 {
		c.noteArrival()
	} else if err != nil && c.silent() {
		err = errSilent
	}
	return n, err
}

// noteArrival records that bytes have arrived. The goroutine that reads calls it.
func (c *muxConn) noteArrival() {
	now := c.peer.clock.now()
	c.lastArrival.Store(now)
	c.peer.lastArrival.Store(now)
	if c.frameBegan == 0 {
		c.frameBegan = now
	} else if now-c.frameBegan > int64(PingAfter) {
		c.peer.lastSlowProgress.Store(now)
	}
}

// measure makes this end measure the round trip from now on.
func (c *muxConn) measure() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.measures = true
	c.sendTimedPingLocked()
}

// sendTimedPingLocked sends a PING that has the current time in place of a correlation number (Corr). The PONG returns
// it, which gives the round trip.
func (c *muxConn) sendTimedPingLocked() { c.sendPingLocked(wire.OpPing, wire.Ping{}, c.clock()) }

// clock returns the age of the connection in microseconds. It wraps around, and is never 0.
func (c *muxConn) clock() uint32 { return uint32(time.Since(c.opened).Microseconds()) | 1 }

// sendPingLocked sends a PING or a PONG. One with a Corr measures the round trip, and is written at once. Any other
// waits up to GatherTime for more frames.
func (c *muxConn) sendPingLocked(op wire.Op, p wire.Ping, corr uint32) {
	c.small = p.AppendTo(c.small, op, corr)
	if corr == 0 {
		c.writeSoonLocked()
	} else if !c.writing {
		c.wakeWriterLocked()
	}
}

// handlePing answers a PING, or measures the round trip by a PONG.
func (c *muxConn) handlePing(op wire.Op, p wire.Ping, corr uint32) {
	if op == wire.OpPing {
		c.mu.Lock()
		defer c.mu.Unlock()
		if corr != 0 {
			// The other end measures with a PING at every second tick. The PONGs show that this end is alive, so it
			// needs no PINGs of its own until the next one is due.
			c.pongDue = time.Now().Add(2*PingAfter + GatherTime)
		}
		c.sendPingLocked(wire.OpPong, p, corr)
	} else if corr != 0 {
		c.trips.add(time.Duration(c.clock()-corr) * time.Microsecond)
	}
}

// roundTrips estimates the delay of the network by the shortest recent round trip, because that one has waited least
// for a busy CPU. Load makes round trips vary, and distance does not. So the estimate rises only if most round trips of
// the last four seconds are close to each other.
type roundTrips struct {
	recent   [8]time.Duration // only the goroutine that reads uses recent and count
	count    int
	estimate atomic.Int64 // in nanoseconds
	mean     atomic.Int64 // a moving average, in nanoseconds; not used for the estimate
}

func (r *roundTrips) add(d time.Duration) {
	r.recent[r.count%len(r.recent)] = d
	r.count++
	const meanWindow = 32
	mean := r.mean.Load()
	r.mean.Store(mean + (int64(d)-mean)/int64(min(r.count, meanWindow)))
	sorted := r.recent
	slices.Sort(sorted[:])
	mostAgree := sorted[len(sorted)*5/8] < sorted[0]*3/2 // six of the eight are within half of the shortest
	if r.count == 1 || d < r.shortest() {
		r.estimate.Store(int64(d))
	} else if mostAgree {
		r.estimate.Store(int64(sorted[0]))
	}
}

// shortest returns the estimated delay of the network; 0 before the first measurement.
func (r *roundTrips) shortest() time.Duration { return time.Duration(r.estimate.Load()) }

// RoundTrips calls visit for each link that has measured its round trip.
func (m *Mux) RoundTrips(visit func(to rpc.ServerID, least, mean time.Duration)) {
	for _, l := range m.Links() {
		if s := m.connected(l.To); s != nil && s.trips.shortest() > 0 {
			visit(l.To, s.trips.shortest(), time.Duration(s.trips.mean.Load()))
		}
	}
}
