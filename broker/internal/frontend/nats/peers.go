package nats

import (
	"context"
	"errors"
	"fmt"
	"net"

	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/issuers"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// A node that does not lead a stream passes the requests of its NATS clients on to the one that does. For that it connects to the other node once
// more for each client, with the protocol of NATS, and the claim of the connection names the client.
//
// The routes of the mesh are connections between nodes too, one for each pair. Raft has connections of its own, so it never waits for either kind.

// Leader implements Node.
func (a natsNode) Leader(stream uint64) (address string, here bool) {
	return a.np.replicas.LeaderOf(stream)
}

// Spread implements Node. A node that does not know a new stream yet would take its messages for ones that nobody stores.
func (a natsNode) Spread(ctx context.Context) { a.np.engine.Spread(ctx) }

// Others implements Node.
func (a natsNode) Others() (all []uint64) {
	for id := range a.np.Catalog.State().Nodes {
		if id != a.np.Identity.Node {
			all = append(all, id)
		}
	}
	return all
}

// Route implements Node.
func (a natsNode) Route(ctx context.Context, node uint64) (net.Conn, error) {
	np := a.np
	m := np.Catalog.State().Nodes[node]
	if m == nil || !np.peers.IsUp(m.Server()) { // Raft finds out when the node is back
		return nil, fmt.Errorf("node %d cannot be reached", node)
	}
	address := np.peers.AddressOfServer(m.Server())
	c, theirs, err := np.peers.Reach(ctx, address, peer.ForNATSRoute)
	if err == nil && theirs.Node != node {
		_ = c.Close()
		return nil, fmt.Errorf("node %d answers at %s, which was the address of node %d", theirs.Node, address, node)
	}
	return c, err
}

// natsRoute serves a route that another node has dialled.
func (np *Port) natsRoute(c net.Conn, theirs *peer.Claim) {
	if s := np.server.Load(); s != nil {
		s.ServeRoute(c, theirs.Node)
	}
}

// LinkLost is called when the link to the node at an address has broken. It does not block.
func (np *Port) LinkLost(address string) {
	if s := np.server.Load(); s != nil {
		np.done.Go(func() { s.Lost(address) })
	}
}

// Dial implements Node.
func (a natsNode) Dial(ctx context.Context, address string, id auth.Identity) (net.Conn, error) {
	np := a.np
	if !np.Clustered {
		return nil, errors.New("this node is alone")
	}
	c := np.peers.Claim(peer.ForNATS)
	c.Client = new(issuers.Relayed(id))
	conn, _, err := np.peers.ReachAs(ctx, address, c)
	if we, ok := errors.AsType[*wire.Error](err); ok && we.Code == wire.CodeNotLeader {
		np.replicas.Avoid(address)
	}
	return conn, err
}

// natsClient serves a client of another node.
func (np *Port) natsClient(c net.Conn, theirs *peer.Claim) {
	if s := np.server.Load(); s != nil && theirs.Client != nil {
		s.ServeInside(c, *theirs.Client)
	}
}

// Replicas tells package nats which nodes have a stream. Only its leader knows how far the others are.
func (a natsNode) Replicas(st *catalog.Stream) (all []Replica) {
	np := a.np
	address, here := np.replicas.LeaderOf(st.ID)
	if !np.Clustered {
		return []Replica{{Name: natsName(np.Identity.Node), Leads: true, Up: true}}
	}
	p, _ := np.replicas.FindLed(st.ID, 0)
	for _, id := range st.Partitions[0].Nodes {
		r := Replica{Name: natsName(id), Leads: here, Up: true}
		if m := np.Catalog.State().Nodes[id]; id != np.Identity.Node {
			r.Up = m != nil && np.peers.IsUp(m.Server())
			if m != nil && p != nil {
				r.Lag = p.LagOf(m.Server())
			}
			r.Leads = r.Up && !here && np.peers.AddressOfServer(m.Server()) == address
		}
		all = append(all, r)
	}
	return all
}

// natsName is the name of a node for clients of NATS.
func natsName(node uint64) string { return fmt.Sprintf("tidewire-%d", node) }
