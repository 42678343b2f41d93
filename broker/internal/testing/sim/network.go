//go:build sim

package sim

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"time"
)

// Link describes the way from one host to another.
type Link struct {
	Delay          time.Duration // one way
	Jitter         time.Duration // the longest random addition to Delay; more than 0
	BytesPerSecond int           // shared by all that a host sends; with SetRoute, by one direction
}

// LAN is the link of a new network.
var LAN = Link{Delay: 50 * time.Microsecond, Jitter: 400 * time.Microsecond, BytesPerSecond: 125_000_000}

// packetBytes is the unit in which a write uses bandwidth. Some messages report the real process, such as its memory,
// and their exact lengths must not change the course of a run. Heartbeats and pings fit into smallPacketBytes.
const (
	packetBytes      = 1500
	smallPacketBytes = 100
)

// bytesIn returns how much the link carries in d.
func (l Link) bytesIn(d time.Duration) int { return int(float64(l.BytesPerSecond) * d.Seconds()) }

// ownLink is a link that only one route uses.
type ownLink struct {
	Link
	queue
}

// route is one direction between two addresses.
type route struct{ from, to netip.Addr }

// Network connects hosts. A cut delays the bytes of connections, as TCP does, and drops UDP packets.
type Network struct {
	Print bool   // print each write to a connection
	Trace uint64 // a hash of the times and the routes of these writes

	mu        sync.Mutex // guards the fields below, and all hosts, sockets and pipes
	link      Link
	routes    map[route]*ownLink
	hosts     map[netip.Addr]*Host
	cut       map[route]bool
	listeners map[netip.AddrPort]*listener
	sockets   map[netip.AddrPort]*packetConn
	conns     []*conn // those with an open end
	lastPort  uint16
}

// NewNetwork returns a network without hosts.
func NewNetwork() *Network {
	return &Network{
		link:      LAN,
		hosts:     map[netip.Addr]*Host{},
		cut:       map[route]bool{},
		routes:    map[route]*ownLink{},
		listeners: map[netip.AddrPort]*listener{},
		sockets:   map[netip.AddrPort]*packetConn{},
	}
}

// Boot starts a process at an address, and resets the connections of the previous one. Without a disk, the process
// uses real files.
func (n *Network) Boot(ip netip.Addr, d *Disk) *Host {
	defer n.lock()()
	if old := n.hosts[ip]; old != nil {
		old.resetLocked()
	}
	h := &Host{net: n, IP: ip}
	if d != nil {
		h.files = d.mount
	}
	n.hosts[ip] = h
	return h
}

// SetLink sets the delay and the bandwidth between all hosts, and undoes SetRoute.
func (n *Network) SetLink(l Link) {
	defer n.lock()()
	n.link = l
	clear(n.routes)
}

// SetRoute gives two addresses their own link, in both directions.
func (n *Network) SetRoute(a, b netip.Addr, l Link) {
	defer n.lock()()
	n.routes[route{from: a, to: b}] = &ownLink{Link: l}
	n.routes[route{from: b, to: a}] = &ownLink{Link: l}
}

// linkLocked returns the link from a host to an address, and the queue before it.
func (n *Network) linkLocked(from *Host, to netip.Addr) (Link, *queue) {
	if from.IP == to {
		return LAN, &queue{}
	}
	if own := n.routes[route{from: from.IP, to: to}]; own != nil {
		return own.Link, &own.queue
	}
	return n.link, &from.uplink
}

// Cut stops all traffic from one address to another.
func (n *Network) Cut(from, to netip.Addr) {
	defer n.lock()()
	n.cut[route{from: from, to: to}] = true
}

// Heal ends all cuts.
func (n *Network) Heal() {
	defer n.lock()()
	clear(n.cut)
	for _, c := range n.conns {
		c.in.wakeLocked()
	}
}

// Reconnect ends the cuts between two addresses.
func (n *Network) Reconnect(a, b netip.Addr) {
	defer n.lock()()
	delete(n.cut, route{from: a, to: b})
	delete(n.cut, route{from: b, to: a})
	for _, c := range n.conns {
		c.in.wakeLocked()
	}
}

func (n *Network) lock() (unlock func()) {
	n.mu.Lock()
	return n.mu.Unlock
}

// transitLocked uses the sender's bandwidth for that many bytes, and returns the time until they arrive.
func (n *Network) transitLocked(from *Host, to netip.Addr, bytes int) time.Duration {
	if from.IP == to {
		return 10*time.Microsecond + rand.N(40*time.Microsecond)
	}
	l, q := n.linkLocked(from, to)
	used := smallPacketBytes
	if bytes > smallPacketBytes {
		used = (bytes + packetBytes - 1) / packetBytes * packetBytes
	}
	if l.BytesPerSecond < 10*packetBytes { // rounding would use up such a link
		used = max(bytes, smallPacketBytes)
	}
	sending := time.Duration(used) * time.Second / time.Duration(l.BytesPerSecond)
	return q.take(sending) + sending + l.Delay + rand.N(l.Jitter)
}

// traceLocked mixes the time and the route of a write into n.Trace.
func (n *Network) traceLocked(r route, b []byte) {
	now := time.Now()
	n.Trace = (n.Trace ^ uint64(now.UnixNano())<<16 ^ uint64(r.from.As4()[3])<<8 ^ uint64(r.to.As4()[3])) * 0x100000001b3
	if n.Print {
		fmt.Printf("%s %v > %v %d %.150q\n", now.Format("04:05.000000000"), r.from, r.to, len(b), b)
	}
}

// freePortLocked returns a port from the ephemeral range.
func (n *Network) freePortLocked() uint16 {
	n.lastPort++
	return n.lastPort | 1<<15
}

// connectLocked returns both ends of a new connection to an address of the host to.
func (n *Network) connectLocked(from, to *Host, at netip.AddrPort) (a, b *conn) {
	there := newPipe(from, to)
	back := newPipe(to, from)
	a = &conn{host: from, addr: netip.AddrPortFrom(from.IP, n.freePortLocked()), in: back, out: there}
	b = &conn{host: to, addr: at, in: there, out: back, peer: a}
	a.peer = b
	n.conns = append(slices.DeleteFunc(n.conns, func(c *conn) bool { return c.closed && c.peer.closed }), a, b)
	return a, b
}

// queue is a device that serves one request at a time.
type queue struct{ busyUntil time.Time }

// take reserves the device for d, and returns how long the caller waits for its turn.
func (q *queue) take(d time.Duration) (wait time.Duration) {
	wait = max(time.Until(q.busyUntil), 0)
	q.busyUntil = time.Now().Add(wait + d)
	return wait
}
