package broker

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"strconv"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/internal/explain"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// joinRequest is what a node with an empty directory asks of a node of the cluster.
type joinRequest struct {
	Address string `json:"address,omitempty"` // empty: not known before the node listens
	Replace uint64 `json:"replace,omitempty"` // the node whose disk was lost
	Lost    bool   `json:"lost,omitempty"`    // if Address belongs to a node, its disk was lost, and this one replaces it
}

// joinAnswer tells the new node its identity.
type joinAnswer struct {
	Cluster     string `json:"cluster"`
	Node        uint64 `json:"node"`
	Incarnation uint64 `json:"incarnation"`
}

// joinTime bounds one attempt to join at one address. The cluster may be electing a leader.
const joinTime = 15 * time.Second

// errNoJoinSecret is the error of a node that cannot join, because it has no secret.
var errNoJoinSecret = &clusterError{explain.ClusterSecret, errors.New("a node has to prove that it belongs to the cluster: if the other nodes have certificates, give this one its own with --certs, " +
	"or a token with --token, which `tidewire token create --node` makes; otherwise set cluster.secret, or TIDEWIRE_CLUSTER_SECRET, to the secret that they have")}

// joinCluster asks the nodes of Config.Join to take this one into their cluster.
func (n *Node) joinCluster(ctx context.Context) (id identity, err error) {
	if n.secret == "" {
		return id, errNoJoinSecret
	}
	err = n.untilOne(ctx, func(ctx context.Context, address string) error {
		id, err = n.joinAt(ctx, address, "")
		return err
	})
	return id, err
}

// untilOne calls ask for the nodes of Config.Join, in turn and repeatedly, until one call succeeds or a node refuses this one for good.
func (n *Node) untilOne(ctx context.Context, ask func(ctx context.Context, address string) error) error {
	told := time.Time{}
	for {
		var errs []error
		for _, address := range splitAddresses(n.config().others()) {
			err := ask(ctx, address)
			if err == nil {
				return nil
			}
			errs = append(errs, fmt.Errorf("%s: %w", address, err))
			if final(err) {
				return refusedByCluster(fmt.Errorf("joining the cluster at %w", errors.Join(errs...)))
			}
		}
		if time.Since(told) > 10*time.Second {
			told = time.Now()
			n.log.Warn("no node of --join has taken this one in yet; trying again", zap.Error(errors.Join(errs...)))
		}
		select {
		case <-time.After(500 * time.Millisecond):
		case <-ctx.Done():
			return fmt.Errorf("joining the cluster: %w: %w", ctx.Err(), errors.Join(errs...))
		}
	}
}

// joinAt asks the node at an address to take this one into its cluster. run is that of this node's waiter; "" if it has none.
//
// Errors: errNoCluster; errSelf; those of the other node.
func (n *Node) joinAt(ctx context.Context, address, run string) (id identity, err error) {
	ctx, cancel := context.WithTimeout(ctx, joinTime)
	defer cancel()
	cfg := n.config()
	c, err := n.dialPeer(ctx, address)
	if err != nil {
		return id, err
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { _ = c.Close() })()
	theirs, err := dialHandshake(c, n.secret, claim{Purpose: forJoin, Run: run})
	if err != nil {
		return id, err
	}
	if theirs.Cluster == "" {
		return id, errNoCluster
	}
	request := joinRequest{Replace: uint64(cfg.Replace), Address: advertised(cfg, nil), Lost: cfg.Nodes != ""}
	b, err := json.Marshal(request)
	if err != nil {
		return id, err
	}
	if err := sendAuth(c, b); err != nil {
		return id, err
	}
	if b, err = readAuth(c); err != nil {
		return id, err
	}
	var a joinAnswer
	if err := json.Unmarshal(b, &a); err != nil || a.Cluster != theirs.Cluster || a.Node == 0 || a.Incarnation == 0 {
		return id, fmt.Errorf("it answers %q: does it run another version?", b)
	}
	return identity{Format: identityFormat, ClusterHex: a.Cluster, Node: a.Node, Incarnation: a.Incarnation}, nil
}

// admitJoiner adds the node at the other end of c to the cluster, and tells it its identity.
func (p *peers) admitJoiner(c net.Conn) {
	n := p.node
	_ = c.SetDeadline(time.Now().Add(joinTime))
	var request joinRequest
	b, err := readAuth(c)
	if err == nil {
		err = json.Unmarshal(b, &request)
	}
	var member *cluster.Node
	if err == nil {
		ctx, cancel := context.WithTimeout(n.ctx, joinTime-time.Second)
		if request.Lost && request.Replace == 0 {
			request.Replace, err = p.lostAt(ctx, request.Address)
		} else {
			err = p.mayReplace(ctx, request.Replace)
		}
		if err == nil {
			member, err = n.catalog.AddNode(ctx, request.Address, request.Replace)
		}
		cancel()
	}
	if err == nil {
		b, err = json.Marshal(joinAnswer{Cluster: n.identity.ClusterHex, Node: member.ID, Incarnation: member.Incarnation})
	}
	if err != nil {
		we := *n.wireError(err)
		we.Bits |= wire.ErrorEndsConnection
		_, _ = c.Write(we.AppendTo(nil, 0))
		n.log.Warn("a node that wants to join is refused", zap.Stringer("address", c.RemoteAddr()), zap.Error(err))
		return
	}
	n.log.Info("a node joins", zap.Uint64("node", member.ID), zap.Uint64("incarnation", member.Incarnation), zap.String("address", request.Address))
	_ = sendAuth(c, b)
}

// lostAt returns the node of the cluster that had an address, and has lost its disk; 0 if no node had the address. It returns an error that says "try
// again" while that node still seems to run: its connections may end a little later than the node.
func (p *peers) lostAt(ctx context.Context, address string) (uint64, error) {
	if err := p.node.catalog.Confirm(ctx); err != nil {
		return 0, err
	}
	for id, m := range p.node.catalog.State().Nodes {
		if address == "" || m.Address != address {
			continue
		}
		err := p.mayReplace(ctx, id)
		if we, ok := errors.AsType[*wire.Error](err); ok {
			err = &wire.Error{Code: we.Code, Bits: we.Bits | wire.ErrorRetriable, RetryAfter: time.Second, Message: we.Message}
		}
		return id, err
	}
	return 0, nil
}

// mayReplace returns an error if node is running: after a replacement, its data could never be used again.
func (p *peers) mayReplace(ctx context.Context, node uint64) error {
	n := p.node
	if node == 0 {
		return nil
	}
	if err := n.catalog.Confirm(ctx); err != nil {
		return err
	}
	m := n.catalog.State().Nodes[node]
	if m == nil {
		return &wire.Error{Code: wire.CodeDenied, Message: fmt.Sprintf("this cluster has no node %d to replace: leave out --replace to join as a new node", node)}
	}
	runs := m.Server() == n.server
	for _, l := range p.mux.Links() {
		runs = runs || l.To == m.Server() && l.Up
	}
	if runs {
		return &wire.Error{Code: wire.CodeDenied, Message: fmt.Sprintf(
			"node %d is running, at %s: stop it first if its disk is to be replaced, or leave out --replace to join as a new node", node, n.addressOf(m.Server()))}
	}
	return nil
}

// advertised is the address at which other nodes reach this one.
func (n *Node) advertised() string { return advertised(n.config(), n.addr) }

// advertised is the address at which other nodes reach a node. at is where the node listens, or nil before it does. The result is "" while
// the port is not known.
func advertised(cfg *Config, at net.Addr) string {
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
	if ip := net.ParseIP(host); host == "" || ip != nil && ip.IsUnspecified() {
		host = ownAddress()
	}
	return net.JoinHostPort(host, port)
}

// ownAddress is an address of this machine that other machines can probably reach.
func ownAddress() string {
	all, err := net.InterfaceAddrs()
	if err != nil {
		return "127.0.0.1"
	}
	best := "127.0.0.1"
	for _, a := range all {
		if n, ok := a.(*net.IPNet); ok && n.IP.IsGlobalUnicast() {
			if n.IP.To4() != nil {
				return n.IP.String()
			}
			best = n.IP.String()
		}
	}
	return best
}

const startsFile = "starts" // holds the count of countStart, a number of 20 digits

// countStart adds one to the count of the node's starts, durably, and returns the new count. An older copy of the data has a lower count,
// so other nodes notice it.
func (d *dataDir) countStart() (uint64, error) {
	count := uint64(0)
	b, err := readAll(d.fs, startsFile)
	switch {
	case err == nil:
		if count, err = strconv.ParseUint(string(b[:min(len(b), 20)]), 10, 64); err != nil {
			return 0, &DataDirError{ID: explain.DataDirDamaged, Dir: d.dir, Reason: startsFile + " does not hold a number: put it back from a copy"}
		}
	case !errors.Is(err, fs.ErrNotExist):
		return 0, err
	}
	count++
	return count, d.replace(startsFile, fmt.Appendf(nil, "%020d\n", count))
}

// uncountStart takes back a start that the cluster refused. Otherwise an old copy of the data would have a count that is high enough after
// some attempts.
func (d *dataDir) uncountStart(count uint64) error {
	return d.replace(startsFile, fmt.Appendf(nil, "%020d\n", count-1))
}

// countEvery is how often a running node adds one to its count of starts. So a copy of the data that was made while the node ran has a
// lower count, and the cluster refuses it if it is restored later.
const countEvery = time.Minute

// keepCounting does this until the node stops.
func (n *Node) keepCounting() {
	for range n.every(countEvery) {
		if len(n.catalog.State().Nodes) < 2 {
			continue // there is no other node that would notice
		}
		if err := n.countAgain(); err != nil && n.ctx.Err() == nil {
			n.log.Info("this node's count of starts could not be raised: the cluster may not notice if a copy of the data that is made now is restored later", zap.Error(err))
		}
	}
}

func (n *Node) countAgain() error {
	boot, err := n.data.countStart()
	if err != nil {
		return err
	}
	me := n.peers.self()
	me.Boot = boot
	ctx, cancel := context.WithTimeout(n.ctx, requestTimeout)
	defer cancel()
	return n.catalog.Announce(ctx, me)
}

// settle announces this node to the cluster, and waits until its catalog is up to date. After that the node can serve clients.
func (n *Node) settle(ctx context.Context) (err error) {
	if !n.clustered {
		return nil
	}
	defer func() {
		if errors.Is(err, &wire.Error{Code: wire.CodeDenied}) {
			err = errors.Join(err, n.data.uncountStart(n.peers.boot))
		}
	}()
	n.peers.listens.Store(true)
	n.peers.follow()
	met := make(chan error, 1)
	n.requests.Go(func() { met <- n.peers.meet(n.config().others()) })
	me := n.peers.self()
	told := time.Now()
	for {
		try, cancel := context.WithTimeout(ctx, time.Second)
		err := n.catalog.Announce(try, me)
		if err == nil {
			err = n.catalog.Confirm(try)
		}
		cancel()
		refused := n.peers.refused()
		if err == nil && !isReplaced(refused) {
			break
		}
		if refused != nil {
			if n.isRemoved(refused) {
				return errRemoved
			}
			return refusedByCluster(refused)
		}
		if !transient(err) {
			return refusedByCluster(err)
		}
		if ctx.Err() != nil {
			return fmt.Errorf("waiting for a majority of the cluster: %w", ctx.Err())
		}
		if time.Since(told) > 10*time.Second {
			told = time.Now()
			n.log.Warn("waiting for a majority of the cluster's nodes: start the others, or name them with --join if they have moved", zap.Error(err))
		}
	}
	n.rulesKnown()
	n.peers.follow()
	if n.data.minted {
		n.awaitVoters(ctx)
	}
	select { // a lone node gets here without any other node, although --join may name nodes of another cluster
	case err := <-met:
		if errors.Is(err, &wire.Error{Code: wire.CodeWrongCluster}) {
			return refusedByCluster(err)
		}
	case <-time.After(meetTime):
	case <-ctx.Done():
	}
	return nil
}

// votersTime is how long a node that joins waits until the catalog has all its voters.
const votersTime = 3 * time.Second

// awaitVoters waits, after this node has joined, until the catalog has as many voters as its nodes allow. Voters are added one by one. With
// two of them, the loss of either stops the catalog, so an operator should not take a new cluster for complete before.
func (n *Node) awaitVoters(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, votersTime)
	defer cancel()
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for {
		if _, voters := n.catalog.Group().Quorum(); int(voters) >= n.catalog.State().Voters() {
			return
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			n.log.Info("the catalog has fewer voters than it will have: stop no node until `tidewire cluster status` says that nothing is wrong")
			return
		}
	}
}

// meetTime is how long a start waits for nodes of --join that do not answer, after a majority of the cluster has answered.
const meetTime = 2 * time.Second

// transient reports whether err only says that the cluster has no leader at the moment, or cannot be reached.
func transient(err error) bool {
	for _, may := range []error{context.DeadlineExceeded, raft.ErrNotLeader, raft.ErrUnknownOutcome, raft.ErrNoPeer} {
		if errors.Is(err, may) {
			return true
		}
	}
	return false
}

// memberOf is what the catalog knows about a server; nil if the server is not in it, or is an older incarnation of a node.
func (n *Node) memberOf(server raft.ServerID) *cluster.Node {
	if n.catalog == nil {
		return nil
	}
	for _, m := range n.catalog.State().Nodes {
		if m.Server() == server {
			return m
		}
	}
	return nil
}

// group returns the Raft group that another node's request is for; nil if this node does not have it at present.
func (n *Node) group(id uint64) *raft.Group {
	if id == cluster.CatalogGroup {
		if n.catalog == nil {
			return nil
		}
		return n.catalog.Group()
	}
	if p := n.partitions.group(id); p != nil {
		return p.raft.Group()
	}
	return nil
}
