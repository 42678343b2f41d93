package gateway

import (
	"context"
	"errors"
	"fmt"
	"net"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/wire"
)

// A node that does not lead a stream passes the requests of its NATS clients on to the one that does. For that it connects to the other node once
// more for each client, with the protocol of NATS, and the claim of the connection names the client.
//
// The routes of the mesh are connections between nodes too, one for each pair. Raft has connections of its own, so it never waits for either kind.

// Leader implements nats.Node.
func (a natsNode) Leader(stream uint64) (address string, here bool) {
	return a.gateways.replicas.LeaderOf(stream)
}

// Spread implements nats.Node. A node that does not know a new stream yet would take its messages for ones that nobody stores.
func (a natsNode) Spread(ctx context.Context) { a.gateways.engine.Spread(ctx) }

// Others implements nats.Node.
func (a natsNode) Others() (all []uint64) {
	for id := range a.gateways.Catalog.State().Nodes {
		if id != a.gateways.Identity.Node {
			all = append(all, id)
		}
	}
	return all
}

// Route implements nats.Node.
func (a natsNode) Route(ctx context.Context, node uint64) (net.Conn, error) {
	gw := a.gateways
	m := gw.Catalog.State().Nodes[node]
	if m == nil || !gw.peers.IsUp(m.Server()) { // Raft finds out when the node is back
		return nil, fmt.Errorf("node %d cannot be reached", node)
	}
	address := gw.peers.AddressOfServer(m.Server())
	if err := gw.Catalog.State().Reads(address, cluster.FormatNATS); err != nil {
		return nil, err
	}
	c, theirs, err := gw.peers.Reach(ctx, address, peer.ForNATSRoute)
	if err == nil && theirs.Node != node {
		_ = c.Close()
		return nil, fmt.Errorf("node %d answers at %s, which was the address of node %d", theirs.Node, address, node)
	}
	return c, err
}

// natsRoute serves a route that another node has dialled.
func (gw *Gateways) natsRoute(c net.Conn, theirs *peer.Claim) {
	if p := gw.natsReady.Load(); p != nil {
		p.server.ServeRoute(c, theirs.Node)
	}
}

// LinkLost is called when the link to the node at an address has broken. It does not block.
func (gw *Gateways) LinkLost(address string) {
	if p := gw.natsReady.Load(); p != nil {
		p.done.Go(func() { p.server.Lost(address) })
	}
}

// Dial implements nats.Node.
func (a natsNode) Dial(ctx context.Context, address string, id auth.Identity) (net.Conn, error) {
	gw := a.gateways
	if !gw.Clustered {
		return nil, errors.New("this node is alone")
	}
	if err := gw.Catalog.State().Reads(address, cluster.FormatNATS); err != nil {
		return nil, err
	}
	c := gw.peers.Claim(peer.ForNATS)
	c.Client = &id
	conn, _, err := gw.peers.ReachAs(ctx, address, c)
	if we, ok := errors.AsType[*wire.Error](err); ok && we.Code == wire.CodeNotLeader {
		gw.replicas.Avoid(address)
	}
	return conn, err
}

// natsClient serves a client of another node.
func (gw *Gateways) natsClient(c net.Conn, theirs *peer.Claim) {
	if p := gw.natsReady.Load(); p != nil && theirs.Client != nil {
		p.server.ServeInside(c, *theirs.Client)
	}
}
