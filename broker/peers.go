package broker

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// peers connects a node with the other nodes of its cluster. In a node without a cluster secret, it knows only this node.
type peers struct {
	node *Node
	mux  *raft.Mux // nil unless the node is clustered
	run  string    // names this start of the process
	boot uint64    // the number of this start, see countStart

	listens  atomic.Bool  // other nodes can be told this node's address: before that, it connects to none
	open     atomic.Int64 // connections from other nodes
	serving  sync.WaitGroup
	detector *detector
	gossip   *gossip

	// These are set before the node listens.
	groups    groups
	answerers map[question]answerer
	services  map[purpose]service
	onLost    func(address string) // a link has broken; it must not block

	mu        sync.Mutex                 // guards the fields below
	closed    bool                       // no more connections are accepted
	conns     map[net.Conn]raft.ServerID // from other nodes; "" until the other node has proved which one it is
	runs      map[raft.ServerID]*run     // the start of each server that has connections here
	locations map[raft.ServerID]location // the latest address that each server has told, to this node or to another
	hosts     map[raft.ServerID]net.IP   // the IP address of each server when it last shook hands
	refusal   error                      // why another node refuses this one; nil: none does
}

// location is where one start of a server can be reached.
type location struct {
	address string
	boot    uint64
}

// run is one start of another server that has connections here.
type run struct {
	name        string
	connections int
}

// groups are the Raft groups that run on this node.
type groups interface {
	// group returns the group with this number; nil if the node does not have it at present.
	group(id uint64) *raft.Group
	// groups returns all.
	groups() []*raft.Group
}

// service serves a connection from another node until it ends. The handshake has proved the claim.
type service func(c net.Conn, theirs *claim)

// offer has f serve the connections for a purpose. The parts of a node call it before the node listens.
func (p *peers) offer(what purpose, f service) { p.services[what] = f }

func newPeers(n *Node) *peers {
	p := &peers{node: n, answerers: make(map[question]answerer), services: make(map[purpose]service),
		conns: make(map[net.Conn]raft.ServerID), runs: make(map[raft.ServerID]*run),
		locations: make(map[raft.ServerID]location), hosts: make(map[raft.ServerID]net.IP)}
	p.detector = newDetector(p)
	p.gossip = &gossip{peers: p}
	p.answerers[askSuspects] = p.detector.answerSuspects
	handle(p, askReached, func(context.Context, nothing) ([]raft.ServerID, error) { return p.reached(), nil })
	handle(p, askClock, func(context.Context, nothing) (int64, error) { return n.config().Clock().UnixMilli(), nil })
	return p
}

// start makes the node one that can have others, if it has a cluster secret. The data directory must be open.
func (p *peers) start() (err error) {
	n := p.node
	if n.secret == "" {
		return nil
	}
	if p.boot, err = n.data.countStart(); err != nil {
		return fmt.Errorf("counting this start: %w", err)
	}
	name := make([]byte, 8)
	_, _ = rand.Read(name) // never fails: crypto/rand
	p.run = hex.EncodeToString(name)
	n.clustered = true
	p.mux = raft.NewMux(raft.MuxConfig{Self: n.server, Dial: p.dial, Group: p.groups.group, Ask: p.answer, Link: p.linked, Logger: n.log.Named("peers")})
	return nil
}

// self describes this start of this node.
func (p *peers) self() cluster.Node {
	n := p.node
	return cluster.Node{ID: n.identity.Node, Incarnation: n.identity.Incarnation, Boot: p.boot, Run: p.run, Address: n.advertised()}
}

// claim is what this node says about itself in a handshake.
func (p *peers) claim(what purpose) claim {
	me := p.self()
	return claim{Cluster: p.node.identity.ClusterHex, Node: me.ID, Incarnation: me.Incarnation,
		Boot: me.Boot, Run: me.Run, Address: me.Address, Purpose: what}
}

// dial connects to a server, at its latest address, for the requests of all groups.
func (p *peers) dial(ctx context.Context, to raft.ServerID) (net.Conn, error) {
	address := p.address(to)
	if address == "" {
		return nil, fmt.Errorf("the address of node %s is not known", to)
	}
	c, theirs, err := p.reach(ctx, address, forRaft)
	if err != nil {
		return nil, err
	}
	if theirs.server() != to {
		_ = c.Close()
		return nil, fmt.Errorf("node %s answers at %s, which was the address of %s", theirs.server(), address, to)
	}
	return c, nil
}

// reach dials an address and shakes hands. After that, both nodes know each other's address.
func (p *peers) reach(ctx context.Context, address string, what purpose) (net.Conn, *claim, error) {
	return p.reachAs(ctx, address, p.claim(what))
}

func (p *peers) reachAs(ctx context.Context, address string, mine claim) (net.Conn, *claim, error) {
	c, err := p.node.dialPeer(ctx, address)
	if err != nil {
		return nil, nil, fmt.Errorf("node at %s: %w", address, err)
	}
	stop := context.AfterFunc(ctx, func() { _ = c.Close() })
	theirs, err := dialHandshake(c, p.node.secret, mine)
	if err == nil {
		err = p.checkClaim(&theirs, c.RemoteAddr())
	} else {
		p.refusedBy(address, err)
	}
	if !stop() && err == nil {
		err = context.Cause(ctx)
	}
	if err != nil {
		_ = c.Close()
		return nil, nil, fmt.Errorf("node at %s: %w", address, err)
	}
	return c, &theirs, nil
}

// linked is called for each change of a link. It does not block.
func (p *peers) linked(l raft.Link) {
	p.detector.linked(l)
	p.gossip.linked(l)
	if !l.Up {
		p.onLost(p.address(l.To))
	}
}

// address is the latest address of a server; "" if none is known.
func (p *peers) address(of raft.ServerID) string {
	p.mu.Lock()
	latest := p.locations[of]
	p.mu.Unlock()
	if n := p.node.memberOf(of); n != nil && (latest.address == "" || n.Boot > latest.boot) {
		return n.Address
	}
	return latest.address
}

// locateLocked notes where a start of a server can be reached, unless a newer start is known.
func (p *peers) locateLocked(server raft.ServerID, at location) (changed bool) {
	if old := p.locations[server]; at.address == "" || at.boot < old.boot || at == old {
		return false
	}
	p.locations[server] = at
	return true
}

// checkClaim returns an error if the node at the other end of a connection does not belong to this cluster as it claims. Otherwise it notes
// the node's address. The handshake has proved the claim.
func (p *peers) checkClaim(theirs *claim, at net.Addr) error {
	n := p.node
	switch {
	case theirs.Cluster != n.identity.ClusterHex:
		return &wire.Error{Code: wire.CodeWrongCluster, Message: fmt.Sprintf(
			"the data directories belong to different clusters, %s and %s: start the node on an empty directory to have it join, or name nodes of its own cluster", n.identity.ClusterHex, theirs.Cluster)}
	case theirs.Node == n.identity.Node:
		return &wire.Error{Code: wire.CodeDenied, Message: fmt.Sprintf(
			"both nodes have the number %d: one data directory is a copy of the other; start the copy on an empty directory instead", theirs.Node)}
	}
	// A node that has just joined does not know yet which nodes belong to the cluster.
	if state := n.catalog.State(); len(state.Nodes) > 0 {
		if err := state.NodeKnown(theirs.Node, theirs.Incarnation, theirs.Boot, theirs.Run); err != nil {
			return err
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if r := p.runs[theirs.server()]; r != nil && r.name != theirs.Run {
		return &wire.Error{Code: wire.CodeDenied, Bits: wire.ErrorRetriable, RetryAfter: time.Second, Message: fmt.Sprintf(
			"node %d is already running, at %s: if this one has a copy of its data, start it on an empty directory instead", theirs.Node, p.locations[theirs.server()].address)}
	}
	p.locateLocked(theirs.server(), location{theirs.Address, theirs.Boot})
	if tcp, ok := at.(*net.TCPAddr); ok {
		p.hosts[theirs.server()] = tcp.IP
	}
	return nil
}

// refusedBy notes that another node refuses this one for good.
func (p *peers) refusedBy(address string, err error) {
	we, ok := errors.AsType[*wire.Error](err)
	if !final(err) || ok && we.Code != wire.CodeDenied && we.Code != wire.CodeWrongCluster && we.Code != wire.CodeAuth {
		return
	}
	p.mu.Lock()
	first := p.refusal == nil
	p.refusal = fmt.Errorf("the node at %s refuses this one: %w", address, err)
	p.mu.Unlock()
	if first {
		p.node.log.Error("another node refuses this one", zap.String("address", address), zap.Error(err))
	}
	switch n := p.node; {
	case !n.caughtUp.Load(): // settle ends the start
	case n.isRemoved(err):
		n.requests.Go(func() { n.fatal(errRemoved) })
	case isReplaced(err):
		n.requests.Go(func() { n.fatal(refusedByCluster(p.refused())) })
	}
}

// deniedReplaced is the Value of the DENIED with which a node refuses one that was replaced.
const deniedReplaced = 1

// isReplaced reports whether another node refuses this one because it was replaced. This node must then end, even if it has a majority: after a
// recovery, the old nodes could form a second cluster.
func isReplaced(refusal error) bool {
	we, ok := errors.AsType[*wire.Error](refusal)
	return ok && we.Code == wire.CodeDenied && we.Value == deniedReplaced
}

func (p *peers) refused() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.refusal
}

// accept serves a connection that another node has dialled. credentials are from its HELLO, which has been read.
func (p *peers) accept(c net.Conn, credentials []byte) {
	p.mu.Lock()
	if p.closed {
		p.mu.Unlock()
		_ = c.Close()
		return
	}
	p.conns[c] = ""
	p.serving.Add(1)
	p.mu.Unlock()
	go func() {
		defer p.serving.Done()
		defer func() {
			_ = c.Close()
			p.mu.Lock()
			delete(p.conns, c)
			p.mu.Unlock()
		}()
		p.serve(c, credentials)
	}()
}

func (p *peers) serve(c net.Conn, credentials []byte) {
	n := p.node
	theirs, err := acceptHandshake(c, n.secret, credentials, p.claim(""), func(theirs *claim) error {
		if theirs.Purpose == forJoin {
			return nil // admitJoiner decides
		}
		return p.checkClaim(theirs, c.RemoteAddr())
	})
	if errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) {
		return // the other node refuses this one, or this node has dialled itself
	}
	if err != nil {
		we := *n.wireError(err)
		we.Bits |= wire.ErrorEndsConnection
		_, _ = c.Write(we.AppendTo(nil, 0))
		n.log.Warn("this node refuses another one", zap.Stringer("address", c.RemoteAddr()), zap.Uint64("node", theirs.Node), zap.Error(err))
		return
	}
	if theirs.Purpose == forJoin {
		p.admitJoiner(c)
		return
	}
	from := theirs.server()
	p.mu.Lock()
	p.conns[c] = from
	p.mu.Unlock()
	p.mux.Connect(from) // the node may be new, or back at another address
	switch theirs.Purpose {
	case forRaft:
		p.connected(from, theirs.Run)
		defer p.disconnected(from)
		p.mux.Serve(c, from)
	case forGossip:
		p.gossip.serve(c)
	default:
		if serve := p.services[theirs.Purpose]; serve != nil {
			serve(c, &theirs)
		}
	}
}

func (p *peers) connected(server raft.ServerID, name string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	r := p.runs[server]
	if r == nil || r.name != name {
		r = &run{name: name}
		p.runs[server] = r
	}
	r.connections++
}

func (p *peers) disconnected(server raft.ServerID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if r := p.runs[server]; r != nil {
		if r.connections--; r.connections == 0 {
			delete(p.runs, server)
		}
	}
}

// mayBePeer reports whether a connection may come from another node: one has been at the same IP address.
func (p *peers) mayBePeer(from net.Addr) bool {
	tcp, ok := from.(*net.TCPAddr)
	if !ok {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, ip := range p.hosts {
		if tcp.IP.Equal(ip) {
			return true
		}
	}
	return false
}

// follow keeps connections to the servers in the catalog, and to no others.
func (p *peers) follow() {
	if !p.listens.Load() {
		return // settle calls follow later
	}
	state := p.node.catalog.State()
	wanted := make(map[raft.ServerID]bool)
	for _, m := range state.Nodes {
		if server := m.Server(); server != p.node.server {
			wanted[server] = true
			p.mux.Connect(server)
		}
	}
	for _, l := range p.mux.Links() {
		if !wanted[l.To] && len(wanted) > 0 {
			p.mux.Forget(l.To)
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for c, server := range p.conns {
		if hasLeft(state, server) { // when the node connects again, it learns that it was removed
			_ = c.Close()
		}
	}
}

const (
	// A node of --join that does not answer is tried again after meetAfter, then after twice as long each time, up to meetLimit. Nodes that
	// have moved together may also start together.
	meetAfter = 100 * time.Millisecond
	meetLimit = 10 * time.Second
)

// meet connects to the nodes at the addresses, so that they and this node learn each other's address. That helps, for example, after all
// nodes of a cluster have moved. It returns an error if one of them refuses this node. Those that do not answer are tried again later.
func (p *peers) meet(addresses string) error {
	var all errgroup.Group
	for _, address := range splitAddresses(addresses) {
		all.Go(func() error {
			again, err := p.meetAt(address)
			if again {
				p.node.requests.Go(func() { p.meetLater(address) })
			}
			return err
		})
	}
	return all.Wait()
}

func (p *peers) meetAt(address string) (again bool, err error) {
	c, theirs, err := p.reach(p.node.ctx, address, forMeet)
	if err != nil && final(err) {
		return false, err
	}
	if err != nil {
		p.node.log.Debug("no answer from a node of --join", zap.String("address", address), zap.Error(err))
		return !errors.Is(err, errSelf), nil
	}
	p.mux.Connect(theirs.server())
	return false, c.Close()
}

func (p *peers) meetLater(address string) {
	for pause := meetAfter; ; pause = min(2*pause, meetLimit) {
		if !p.node.pause(pause) {
			return
		}
		if again, _ := p.meetAt(address); !again {
			return
		}
	}
}

// firstUp returns the first of the servers that is this node, or to which this node has a connection; "" if there is none.
func (p *peers) firstUp(servers []raft.ServerID) raft.ServerID {
	up := map[raft.ServerID]bool{p.node.server: true}
	for _, l := range p.mux.Links() {
		up[l.To] = l.Up
	}
	for _, server := range servers {
		if up[server] {
			return server
		}
	}
	return ""
}

// leave tells the other nodes that this one stops. It does not wait.
func (p *peers) leave() { p.gossip.leave() }

// stop ends all connections with other nodes.
func (p *peers) stop() {
	if !p.node.clustered {
		return
	}
	p.mu.Lock()
	p.closed = true
	for c := range p.conns {
		_ = c.Close()
	}
	p.mu.Unlock()
	p.gossip.stop()
	p.detector.stop()
	p.mux.Close()
	p.serving.Wait()
}

// peer serves the HELLO of another node. It removes the connection from its event loop, and gives it to Node.peers.
func (s *session) peer(h *wire.Hello) error {
	n := s.node
	if n.certs != nil {
		return errNotPeer
	}
	if !n.clustered { // otherwise the secret decides
		if err := s.authorize(auth.Peer, ""); err != nil {
			return err
		}
		return errNoPeers
	}
	if h.Mechanism != secretMechanism {
		return &wire.Error{Code: wire.CodeAuth, Message: fmt.Sprintf("nodes prove the cluster's secret by %s, not by %q", secretMechanism, h.Mechanism)}
	}
	c, err := n.detach(s.conn, nil, &n.peers.open) // the other node sends nothing after HELLO until it has an answer
	if err != nil {
		return err
	}
	n.peers.accept(c, bytes.Clone(h.Credentials))
	s.hangUp() // closes only gnet's descriptor
	return nil
}

// splitAddresses splits a list of addresses at the commas, and adds the default port to those without one.
func splitAddresses(list string) (out []string) {
	for a := range strings.SplitSeq(list, ",") {
		a = strings.TrimSpace(a)
		if a == "" {
			continue
		}
		if _, _, err := net.SplitHostPort(a); err != nil {
			a = net.JoinHostPort(strings.Trim(a, "[]"), fmt.Sprint(DefaultPort))
		}
		out = append(out, a)
	}
	return out
}
