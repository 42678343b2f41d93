// Package nodeswitch is for tests. It cuts nodes from each other while clients reach all of them, and needs no rights.
package nodeswitch

import (
	"bytes"
	"io"
	"net"
	"regexp"
	"sync"
	"testing"
)

// Switch carries the connections between nodes. Each node advertises the address of a port of the switch, which passes
// the bytes on. The switch reads the HELLO of a connection to learn which node has dialled, so the nodes must not use
// TLS. All methods take the addresses on which the nodes listen.
type Switch struct {
	t       testing.TB
	running sync.WaitGroup

	mu      sync.Mutex
	changed *sync.Cond        // uses mu; signalled when cut or closed changes
	nodes   map[string]string // by the address of its port
	cut     map[[2]string]bool
	open    map[io.Closer]bool
	closed  bool
}

// New makes a switch without ports. It ends with the test, after the nodes that are started later.
func New(t testing.TB) *Switch {
	s := &Switch{t: t, nodes: make(map[string]string), cut: make(map[[2]string]bool), open: make(map[io.Closer]bool)}
	s.changed = sync.NewCond(&s.mu)
	t.Cleanup(s.close)
	return s
}

// Port returns the address that the node has to advertise.
func (s *Switch) Port(node string) string {
	s.t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		s.t.Fatal(err)
	}
	s.track(l)
	s.mu.Lock()
	s.nodes[l.Addr().String()] = node
	s.mu.Unlock()
	s.running.Go(func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			s.running.Go(func() { s.serve(c, node) })
		}
	})
	return l.Addr().String()
}

// Cut holds back everything that two nodes send to each other, also the end of a connection. They get no error, as when
// packets are lost.
func (s *Switch) Cut(a, b string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.cut[[2]string{a, b}], s.cut[[2]string{b, a}] = true, true
}

// Isolate cuts a node from all others.
func (s *Switch) Isolate(node string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, other := range s.nodes {
		s.cut[[2]string{node, other}], s.cut[[2]string{other, node}] = true, true
	}
}

// Heal undoes every Cut and Isolate.
func (s *Switch) Heal() {
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.cut)
	s.changed.Broadcast()
}

// serve passes the bytes of a connection on to a node, and back.
func (s *Switch) serve(c net.Conn, to string) {
	defer s.track(c)()
	first, port := opening(c)
	s.mu.Lock()
	pair := [2]string{s.nodes[port], to} // a client is no node, so it is never cut
	s.mu.Unlock()
	s.await(pair)
	node, err := net.Dial("tcp", to)
	if err != nil {
		return
	}
	defer s.track(node)()
	var back sync.WaitGroup
	back.Go(func() { s.pass(c, node, pair) })
	s.pass(node, io.MultiReader(bytes.NewReader(first), c), pair)
	back.Wait()
}

// pass copies one direction while the pair is not cut. Then it closes to.
func (s *Switch) pass(to net.Conn, from io.Reader, pair [2]string) {
	defer to.Close()
	for buf := make([]byte, 64<<10); ; {
		n, ended := from.Read(buf)
		s.await(pair)
		if _, err := to.Write(buf[:n]); err != nil || ended != nil {
			return
		}
	}
}

// await waits while the pair is cut.
func (s *Switch) await(pair [2]string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.cut[pair] && !s.closed {
		s.changed.Wait()
	}
}

// claim finds the advertised address in the HELLO of a node. The HELLO of a client has no such claim.
var claim = regexp.MustCompile(`(?s)tidewire-secret.*"address":"([^"]+)"`)

// opening reads the first bytes of a connection. If a node has dialled, it also returns the address that this node
// advertises. A node writes its HELLO at once, so on the loopback interface one read returns all of it.
func opening(c net.Conn) (first []byte, advertised string) {
	first = make([]byte, 4<<10)
	n, _ := c.Read(first) // the next read fails too
	if found := claim.FindSubmatch(first[:n]); found != nil {
		advertised = string(found[1])
	}
	return first[:n], advertised
}

// track has c closed at the end of the test, or earlier by the returned function.
func (s *Switch) track(c io.Closer) (end func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open[c] = true
	if s.closed {
		_ = c.Close()
	}
	return func() {
		_ = c.Close()
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.open, c)
	}
}

func (s *Switch) close() {
	s.mu.Lock()
	s.closed = true
	for c := range s.open {
		_ = c.Close()
	}
	s.changed.Broadcast()
	s.mu.Unlock()
	s.running.Wait()
}
