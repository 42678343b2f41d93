package peer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/sys"
	"github.com/tidewire/tidewire/broker/internal/disk"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/pacing/backoff"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// Peers connects a node with the other nodes of its cluster. In a node without a cluster secret, it knows only this
// node.
type Peers struct {
	*env.Env
	disk  *disk.Disk
	guard *access.Guard

	Mux  *raft.Mux // nil unless the node is clustered
	run  string    // names this start of the process
	Boot uint64    // the number of this start, see CountStart

	starts    *disk.Starts // this node's durable count; see stamps.go
	stamps    stamps       // the counts of the other nodes
	copyCheck *copyCheck   // whether this node runs on an old copy of its data
	full      fullDisks

	dialErrors sync.Map // the result of the last dial, by raft.ServerID

	listens  atomic.Bool  // other nodes can be told this node's address: before that, it connects to none
	Open     atomic.Int64 // connections from other nodes
	serving  sync.WaitGroup
	AllLed   atomic.Bool // each group had a leader at the last pass of replica.Replicas.WatchContact
	Detector *Detector
	Monitor  *Monitor
	gossip   *gossip

	// These are set before the node listens.
	Groups    Groups
	answerers map[Question]answerer
	services  map[Purpose]Service
	OnLost    func(address string) // a link has broken; it must not block

	mu        sync.Mutex                 // guards the fields below
	closed    bool                       // no more connections are accepted
	conns     map[net.Conn]raft.ServerID // from other nodes; "" until the other node has proved which one it is
	runs      map[raft.ServerID]*run     // the start of each server that has connections here
	locations map[raft.ServerID]location // the latest address that each server has announced, directly or by gossip
	externals map[raft.ServerID]external // from the last handshake with each server
	hosts     map[raft.ServerID]net.IP   // the IP address of each server when it last shook hands
	formats   map[raft.ServerID]int      // Claim.Format, from the last handshake with each server
	refusal   error                      // why another node refuses this one; nil: none does
	// expellers has the servers that say that this node is removed or revoked, with the key that it had then.
	expellers map[raft.ServerID]string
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

// Groups are the Raft groups that run on this node.
type Groups interface {
	// Group returns the group with this number; nil if the node does not have it at present.
	Group(id uint64) *raft.Group
	// Addressed returns the group that serves a request of another node; nil if there is none at present.
	Addressed(id uint64) *raft.Group
	// Groups returns all groups.
	Groups() []*raft.Group
}

// Service serves a connection from another node until it ends. The handshake has proved the claim.
type Service func(c net.Conn, theirs *Claim)

// Offer registers f to serve the connections for a purpose. The parts of a node call it before the node listens.
func (ps *Peers) Offer(what Purpose, f Service) { ps.services[what] = f }

// New returns the Peers of a node. It starts nothing.
func New(nodeEnv *env.Env, dk *disk.Disk, gd *access.Guard) *Peers {
	ps := &Peers{
		Env:       nodeEnv,
		disk:      dk,
		guard:     gd,
		answerers: make(map[Question]answerer),
		services:  make(map[Purpose]Service),
		conns:     make(map[net.Conn]raft.ServerID),
		runs:      make(map[raft.ServerID]*run),
		externals: make(map[raft.ServerID]external),
		formats:   make(map[raft.ServerID]int),
		locations: make(map[raft.ServerID]location),
		hosts:     make(map[raft.ServerID]net.IP),
		expellers: make(map[raft.ServerID]string),
	}
	ps.stamps = stamps{newRun: make(chan struct{}, 1), of: make(map[raft.ServerID]disk.Stamp)}
	ps.copyCheck = newCopyCheck()
	Handle(ps, askStamp, ps.stamps.answer)
	ps.Detector = newDetector(ps)
	ps.Monitor = newMonitor(ps)
	ps.gossip = &gossip{peers: ps}
	ps.answerers[askSuspects] = ps.Detector.answerSuspects
	Handle(ps, AskReached, func(context.Context, Nothing) ([]raft.ServerID, error) { return ps.recentlyHeard(), nil })
	Handle(ps, askLastWords, ps.receiveExitReport)
	Handle(ps, askIssuerKeys, ps.answerIssuerKeys)
	Handle(ps, askDiskFull, ps.full.receive)
	Handle(ps, askReady, ps.answerReady)
	Handle(ps, askDiskLost, ps.answerDiskLost)
	Handle(ps, AskClock, func(context.Context, Nothing) (int64, error) { return ps.Config().Clock().UnixMilli(), nil })
	return ps
}

// Start prepares the node for connections with other nodes, if it has a cluster secret. The data directory must be
// open.
func (ps *Peers) Start() {
	if ps.Secret == "" {
		return
	}
	ps.run = catalog.NewRun(ps.Config().MaxFormat)
	ps.Clustered = true
	ps.Mux = raft.NewMux(raft.MuxConfig{
		Self:         ps.Self,
		Dial:         ps.dial,
		Ask:          ps.answer,
		Beat:         ps.Monitor.receiveBeat,
		Link:         ps.linkChanged,
		Version:      ps.guard.Version,
		HeardVersion: ps.guard.HeardVersion,
		Logger:       ps.Log.Named("peers"),
	}, ps.Groups.Addressed)
}

// Member describes this start of this node.
func (ps *Peers) Member() catalog.Node {
	return catalog.Node{
		ID:          ps.Identity.Node,
		Incarnation: ps.Identity.Incarnation,
		Boot:        ps.Boot,
		Run:         ps.run,
		Address:     ps.Advertised(),
		Key:         ps.ownKey(),
		Zone:        ps.Config().Zone,
		External:    ps.Config().ExternalAdvertise,
	}
}

// Claim is what this node says about itself in a handshake.
func (ps *Peers) Claim(what Purpose) Claim {
	me := ps.Member()
	return Claim{
		Cluster:     ps.Identity.ClusterHex,
		Node:        me.ID,
		Incarnation: me.Incarnation,
		Boot:        me.Boot,
		Run:         me.Run,
		Address:     me.Address,
		External:    me.External,
		Format:      catalog.NewestFormat,
		Purpose:     what,
		Compares:    true,
	}
}

// dial connects to a server, at its latest address, for the requests of all groups.
func (ps *Peers) dial(ctx context.Context, to raft.ServerID) (net.Conn, error) {
	address := ps.AddressOfServer(to)
	if address == "" {
		return nil, fmt.Errorf("the address of node %s is not known", to)
	}
	c, theirs, err := ps.Reach(ctx, address, forRaft)
	ps.dialErrors.Store(to, err)
	if errors.Is(err, syscall.ECONNREFUSED) {
		// No process listens there, so the check for an old copy need not wait for this server.
		ps.copyCheck.noteNoObjection(ctx, to)
	}
	if err != nil {
		return nil, err
	}
	if theirs.server() != to {
		// Another node has taken the address. It must not get the requests that are meant for the old one.
		_ = c.Close()
		return nil, fmt.Errorf("node %s answers at %s, which was the address of %s", theirs.server(), address, to)
	}
	return c, nil
}

// Reach dials an address and shakes hands. After that, both nodes know each other's address.
func (ps *Peers) Reach(ctx context.Context, address string, what Purpose) (net.Conn, *Claim, error) {
	return ps.ReachAs(ctx, address, ps.Claim(what))
}

// ReachAs does what Reach does, with the given claim for this node.
func (ps *Peers) ReachAs(ctx context.Context, address string, mine Claim) (net.Conn, *Claim, error) {
	key := ps.ownKey()
	c, err := ps.dialPeer(ctx, address)
	if err != nil {
		return nil, nil, fmt.Errorf("node at %s: %w", address, err)
	}
	stop := context.AfterFunc(ctx, func() { _ = c.Close() })
	theirs, err := DialHandshake(c, ps.Secret, mine)
	if err == nil {
		err = ps.CheckClaim(&theirs, c.RemoteAddr())
	} else {
		ps.handleRefusal(address, err, ps.NoteExpulsion(&theirs, key, err))
	}
	if err == nil && mine.Purpose == forRaft {
		const dialled = true
		err = ps.compareMemories(ctx, c, &theirs, dialled)
	}
	// If stop returns false, ctx has ended and the connection is being closed, even after a good handshake.
	if !stop() && err == nil {
		err = context.Cause(ctx)
	}
	if err != nil {
		_ = c.Close()
		return nil, nil, fmt.Errorf("node at %s: %w", address, err)
	}
	return c, &theirs, nil
}

// linkChanged passes each change of a link on to the parts that depend on it. It does not block.
func (ps *Peers) linkChanged(l raft.Link) {
	ps.Detector.linkChanged(l)
	ps.gossip.linkChanged(l)
	broke := !l.Up && !l.Refused && !l.Heard.IsZero() // the other changes are failed attempts to connect
	if broke && !ps.Monitor.isStopping(l.To) {
		ps.Failures.Add(diagnose.Failure{Kind: diagnose.LinkLost, Peer: env.NumberIn(l.To)})
	}
	ps.Monitor.forget(l.To)
	if !l.Up {
		ps.OnLost(ps.AddressOfServer(l.To))
	}
}

// AddressOfServer is the latest address of a server; "" if none is known.
func (ps *Peers) AddressOfServer(of raft.ServerID) string {
	ps.mu.Lock()
	latest := ps.locations[of]
	ps.mu.Unlock()
	// The start with the higher Boot has the newer address. The catalog and the announcements may each be ahead.
	if n := ps.MemberOf(of); n != nil && (latest.address == "" || n.Boot > latest.boot) {
		return n.Address
	}
	return latest.address
}

// locateLocked notes where a start of a server can be reached, unless a newer start is known.
func (ps *Peers) locateLocked(server raft.ServerID, at location) (changed bool) {
	if old := ps.locations[server]; at.address == "" || at.boot < old.boot || at == old {
		return false
	}
	ps.locations[server] = at
	return true
}

// CheckClaim returns an error if the node at the other end of a connection does not belong to this cluster as it
// claims. Otherwise it notes the node's address. The handshake has proved the claim.
func (ps *Peers) CheckClaim(theirs *Claim, at net.Addr) error {
	switch {
	case theirs.Cluster != ps.Identity.ClusterHex:
		return &wire.Error{
			Code: wire.CodeWrongCluster,
			Message: fmt.Sprintf(
				"the data directories belong to different clusters, %s and %s: start the node on an empty directory to have it join, or name nodes of its own cluster", ps.Identity.ClusterHex, theirs.Cluster),
		}
	case theirs.Node == ps.Identity.Node:
		return &wire.Error{
			Code: wire.CodeDenied,
			Message: fmt.Sprintf(
				"both nodes have the number %d: one data directory is a copy of the other; start the copy on an empty directory instead", theirs.Node),
		}
	}
	// A node that starts may know none of the current nodes, and only they can send it the rest of the catalog.
	err := ps.Catalog.State().NodeKnown(theirs.Node, theirs.Incarnation, theirs.Boot, theirs.Run)
	mayBeNew := !ps.CaughtUp.Load() && errors.Is(err, catalog.ErrUnknownNode)
	if err != nil && !mayBeNew {
		return err
	}
	ps.mu.Lock()
	defer ps.mu.Unlock()
	// Another start of the same node still has connections here. Either one of the two runs on a copy, or the old
	// start's connections have not timed out yet. So the refusal is retriable.
	if r := ps.runs[theirs.server()]; r != nil && r.name != theirs.Run {
		return &wire.Error{
			Code:       wire.CodeDenied,
			Bits:       wire.ErrorRetriable,
			RetryAfter: time.Second,
			Message: fmt.Sprintf(
				"node %d is already running, at %s: if this one has a copy of its data, start it on an empty directory instead", theirs.Node, ps.locations[theirs.server()].address),
		}
	}
	delete(ps.expellers, theirs.server())
	ps.formats[theirs.server()] = theirs.Format
	ps.locateLocked(theirs.server(), location{address: theirs.Address, boot: theirs.Boot})
	ps.externals[theirs.server()] = external{
		location: location{address: theirs.External, boot: theirs.Boot},
		run:      theirs.Run,
	}
	if tcp, ok := at.(*net.TCPAddr); ok {
		ps.hosts[theirs.server()] = tcp.IP
	}
	return nil
}

// handleRefusal notes that another node refuses this one for good. It ends this node if the node was removed, replaced
// or expelled, or runs on an old copy.
func (ps *Peers) handleRefusal(address string, err error, expelled bool) {
	we, ok := errors.AsType[*wire.Error](err)
	if !env.Final(err) {
		return
	}
	if ok && we.Code != wire.CodeDenied && we.Code != wire.CodeWrongCluster && we.Code != wire.CodeAuth {
		return
	}
	refusal := fmt.Errorf("the node at %s refuses this one: %w", address, err)
	if isOldCopy(err) || isReplaced(err) {
		// These two end the node on the word of a single other node; see isReplaced.
		_ = ps.bar(refusal)
		return
	}
	ps.mu.Lock()
	first := ps.refusal == nil
	ps.refusal = refusal
	ps.mu.Unlock()
	if first {
		ps.Log.Error("another node refuses this one", zap.String("address", address), zap.Error(err))
	}
	switch {
	case !ps.CaughtUp.Load(): // AwaitCatalog ends the start
	case ps.isRemoved(err), expelled && deniedFor(err) == env.DeniedRemoved:
		ps.Requests.Go(func() { ps.Fatal(ErrRemoved) })
	case expelled:
		ps.Requests.Go(func() { ps.Fatal(env.RefusedByCluster(refusal)) })
	}
}

// isReplaced reports whether another node refuses this one because it was replaced. This node must then end, even if it
// has a majority: after a recovery, the old nodes could form a second cluster.
func isReplaced(refusal error) bool { return deniedFor(refusal) == env.DeniedReplaced }

// deniedFor returns the reason of a DENIED from another node, such as env.DeniedReplaced; 0 if there is none.
func deniedFor(refusal error) uint64 {
	if we, ok := errors.AsType[*wire.Error](refusal); ok && we.Code == wire.CodeDenied {
		return we.Value
	}
	return 0
}

// lastRefusal returns why another node refuses this one, or nil.
func (ps *Peers) lastRefusal() error {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	return ps.refusal
}

// Accept serves a connection that another node has dialled. h is its HELLO, which Accept does not keep.
func (ps *Peers) Accept(c net.Conn, h *wire.Hello) {
	software := strings.Clone(h.Client)
	credentials := bytes.Clone(h.Credentials)
	ps.mu.Lock()
	if ps.closed {
		ps.mu.Unlock()
		_ = c.Close()
		return
	}
	ps.conns[c] = ""
	ps.serving.Add(1)
	ps.mu.Unlock()
	go func() {
		defer ps.serving.Done()
		defer func() {
			_ = c.Close()
			ps.mu.Lock()
			delete(ps.conns, c)
			ps.mu.Unlock()
		}()
		ps.serve(c, software, credentials)
	}()
}

// serve makes the handshake on an accepted connection, and then serves it according to its purpose. software and
// credentials are from its HELLO.
func (ps *Peers) serve(c net.Conn, software string, credentials []byte) {
	theirs, err := acceptHandshake(c, ps.Secret, credentials, ps.Claim(""), func(theirs *Claim) error {
		if theirs.Purpose == ForJoin {
			return nil // admitJoiner decides
		}
		if err := ps.refuseRevoked(identityOf(c), theirs); err != nil {
			return err
		}
		if theirs.Purpose == ForNATS && ps.Stalled.Load() {
			return &wire.Error{
				Code:    wire.CodeNotLeader,
				Bits:    wire.ErrorRetriable,
				Message: "a write to this node's disk hangs: it serves no NATS clients",
			}
		}
		if err := ps.CheckClaim(theirs, c.RemoteAddr()); err != nil {
			return err
		}
		return ps.refuseOldNode(software, theirs)
	})
	if errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, os.ErrDeadlineExceeded) {
		return // the other node refuses this one or is cut off, or this node has dialled itself
	}
	if err != nil {
		we := *ps.WireError(err)
		we.Bits |= wire.ErrorEndsConnection
		_, _ = c.Write(we.AppendTo(nil, 0))
		if theirs.Purpose == ForJoin {
			ps.guard.Audit.Refused(identityOf(c), actionJoin, "", err)
		}
		ps.Log.Warn("this node refuses another one",
			zap.Stringer("address", c.RemoteAddr()), zap.Uint64("node", theirs.Node), zap.Error(err))
		return
	}
	if theirs.Purpose == ForJoin {
		ps.admitJoiner(c)
		return
	}
	from := theirs.server()
	ps.mu.Lock()
	ps.conns[c] = from
	ps.mu.Unlock()
	ps.Mux.Connect(from) // the node may be new, or back at another address
	switch theirs.Purpose {
	case forRaft:
		ps.addConnection(from, theirs.Run)
		defer ps.removeConnection(from)
		const dialled = false
		if ps.compareMemories(ps.Ctx, c, &theirs, dialled) == nil {
			ps.Mux.Serve(c, from)
		}
	case forGossip:
		ps.gossip.serve(c)
	default:
		if serve := ps.services[theirs.Purpose]; serve != nil {
			serve(c, &theirs)
		}
	}
}

// addConnection counts a Raft connection from the start of a server with the given name.
func (ps *Peers) addConnection(server raft.ServerID, name string) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	r := ps.runs[server]
	if r == nil || r.name != name {
		r = &run{name: name}
		ps.runs[server] = r
	}
	r.connections++
}

func (ps *Peers) removeConnection(server raft.ServerID) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if r := ps.runs[server]; r != nil {
		r.connections--
		if r.connections == 0 {
			delete(ps.runs, server)
		}
	}
}

// runOf returns the name of the start of a server that has connections here, or "".
func (ps *Peers) runOf(server raft.ServerID) string {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if r := ps.runs[server]; r != nil {
		return r.name
	}
	return ""
}

// MayBePeer reports whether a connection may come from another node: one has been at the same IP address.
func (ps *Peers) MayBePeer(from net.Addr) bool {
	tcp, ok := from.(*net.TCPAddr)
	if !ok {
		return false
	}
	ps.mu.Lock()
	defer ps.mu.Unlock()
	for _, ip := range ps.hosts {
		if tcp.IP.Equal(ip) {
			return true
		}
	}
	return false
}

// Follow keeps connections to the servers in the catalog, and to no others.
func (ps *Peers) Follow() {
	if !ps.listens.Load() {
		return // AwaitCatalog calls Follow later
	}
	state := ps.Catalog.State()
	wanted := make(map[raft.ServerID]bool)
	for _, m := range state.Nodes {
		if server := m.Server(); server != ps.Self {
			wanted[server] = true
			ps.Mux.Connect(server)
		}
	}
	for _, l := range ps.Mux.Links() {
		if !wanted[l.To] && len(wanted) > 0 {
			ps.Mux.Forget(l.To)
			ps.Monitor.forget(l.To)
		}
	}
	ps.mu.Lock()
	defer ps.mu.Unlock()
	for c, server := range ps.conns {
		if hasLeft(state, server) { // when the node connects again, it learns that it was removed
			_ = c.Close()
		}
	}
}

const (
	// A node of --join that does not answer is tried again after meetAfter, then after twice as long each time, up to
	// meetLimit. Nodes that have moved together may also start together.
	meetAfter = 100 * time.Millisecond
	meetLimit = 10 * time.Second
)

// meet connects to the nodes at the addresses, so that they and this node learn each other's address. That helps, for
// example, after all nodes of a cluster have moved. It returns an error if one of them refuses this node. Those that do
// not answer are tried again later.
func (ps *Peers) meet(addresses string) error {
	var all errgroup.Group
	for _, address := range env.SplitAddresses(addresses) {
		all.Go(func() error {
			again, err := ps.meetAt(address)
			if again {
				ps.Requests.Go(func() { ps.meetLater(address) })
			}
			return err
		})
	}
	return all.Wait()
}

// meetAt makes one handshake with the node at an address. again says that the caller should retry later.
func (ps *Peers) meetAt(address string) (again bool, err error) {
	c, theirs, err := ps.Reach(ps.Ctx, address, forMeet)
	if err != nil && env.Final(err) {
		return false, err
	}
	if err != nil {
		ps.Log.Debug("no answer from a node of --join", zap.String("address", address), zap.Error(err))
		return !errors.Is(err, errSelf), nil
	}
	ps.Mux.Connect(theirs.server())
	return false, c.Close()
}

func (ps *Peers) meetLater(address string) {
	pauses := backoff.Pauses{First: meetAfter, Limit: meetLimit}
	for ps.Pause(pauses.Next()) {
		if again, _ := ps.meetAt(address); !again {
			return
		}
	}
}

// FirstUp returns the first of the servers that is this node, or to which this node has a connection; "" if there is
// none.
func (ps *Peers) FirstUp(servers []raft.ServerID) raft.ServerID {
	up := map[raft.ServerID]bool{ps.Self: true}
	for _, l := range ps.Mux.Links() {
		up[l.To] = l.Up
	}
	for _, server := range servers {
		if up[server] {
			return server
		}
	}
	return ""
}

// IsUp reports whether this node reaches a server.
func (ps *Peers) IsUp(server raft.ServerID) bool { return ps.FirstUp([]raft.ServerID{server}) != "" }

// Leave tells the other nodes that this one stops. It does not wait.
func (ps *Peers) Leave() {
	ps.Monitor.sendBeat() // ahead of the handover, so that they give no leadership back
	ps.gossip.leave()
}

// Disconnect ends all connections with other nodes, and tells them nothing. Stop must follow.
func (ps *Peers) Disconnect() {
	if ps.Clustered {
		ps.StopGossip()
		ps.closeAccepted()
		ps.Mux.Close()
	}
}

// Stop ends all connections with other nodes.
func (ps *Peers) Stop() {
	if !ps.Clustered {
		ps.Detector.stop()
		return
	}
	ps.closeAccepted()
	ps.gossip.stop()
	ps.Detector.stop()
	ps.Mux.Close()
	ps.serving.Wait()
}

// closeAccepted closes the connections that other nodes have dialled, and accepts no more.
func (ps *Peers) closeAccepted() {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	ps.closed = true
	for c := range ps.conns {
		_ = c.Close()
	}
}

// Advertised is the address at which other nodes reach this one.
func (ps *Peers) Advertised() string { return advertised(ps.Config(), ps.Bound) }

// advertised is the address at which other nodes reach a node. at is where the node listens, or nil before it does. The
// result is "" while the port is not known.
func advertised(cfg *env.Config, at net.Addr) string {
	address := cfg.Address
	if at != nil {
		address = at.String()
	}
	if cfg.Advertise != "" {
		address = cfg.Advertise
	}
	host, port, err := net.SplitHostPort(address)
	if err != nil || port == "0" {
		return ""
	}
	ip := net.ParseIP(host)
	unspecified := ip != nil && ip.IsUnspecified()
	if host == "" || unspecified {
		host = sys.OwnAddress()
	}
	return net.JoinHostPort(host, port)
}
