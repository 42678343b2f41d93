package broker

import (
	"context"
	"errors"
	"net"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/raft"
)

// A node that does not lead a stream passes the requests of its NATS clients on to the one that does. For that it connects to the other node once
// more for each client, with the protocol of NATS, and the claim of the connection names the client.

// Leader implements nats.Node.
func (a natsNode) Leader(stream uint64) (address string) {
	n := a.n
	if n.peers == nil {
		return ""
	}
	p, err := n.find(stream, 0)
	var leader raft.ServerID
	if elsewhere, ok := errors.AsType[*raft.NotLeaderError](err); ok {
		leader = elsewhere.Leader
	} else if err == nil {
		leader, _ = p.raft.Leader()
	}
	if leader == n.server {
		return ""
	}
	return n.addressOf(leader)
}

// Dial implements nats.Node.
func (a natsNode) Dial(ctx context.Context, address string, id auth.Identity) (net.Conn, error) {
	n := a.n
	if n.peers == nil {
		return nil, errors.New("this node is alone")
	}
	if err := n.catalog.State().Reads(address, cluster.FormatNATS); err != nil {
		return nil, err
	}
	c := n.peers.claim(forNATS)
	c.Client = &id
	conn, _, err := n.peers.reachAs(ctx, address, c)
	return conn, err
}

// natsClient serves a client of another node.
func (p *peers) natsClient(c net.Conn, id *auth.Identity) {
	if server := p.node.natsReady.Load(); server != nil && id != nil {
		server.server.ServeInside(c, *id)
	}
}
