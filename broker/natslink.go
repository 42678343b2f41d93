package broker

import (
	"context"
	"errors"
	"fmt"
	"net"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/raft"
)

// A node that does not lead a stream passes the requests of its NATS clients on to the one that does. For that it connects to the other node once
// more for each client, with the protocol of NATS, and the claim of the connection names the client.
//
// The routes of the mesh are connections between nodes too, one for each pair. Raft has connections of its own, so it never waits for either kind.

// Leader implements nats.Node.
func (a natsNode) Leader(stream uint64) (address string, here bool) {
	n := a.n
	if !n.clustered {
		return "", true
	}
	var ask raft.ServerID
	if p, err := n.find(stream, 0); err == nil {
		if p.raft.IsLeader() {
			return "", true
		}
		leader, _ := p.raft.Leader()
		ask = n.peers.firstUp([]raft.ServerID{leader}) // otherwise the request waits for the next leader
	} else if elsewhere, ok := errors.AsType[*raft.NotLeaderError](err); ok && elsewhere.Leader != "" {
		ask = n.peers.firstUp(append([]raft.ServerID{elsewhere.Leader}, n.otherReplicas(stream)...))
	}
	if ask == n.server { // it is elected, and does not serve yet
		return "", false
	}
	return n.addressOf(ask), false
}

// otherReplicas returns the other servers that have a replica of the first partition of a stream.
func (n *Node) otherReplicas(stream uint64) (all []raft.ServerID) {
	state := n.catalog.State()
	if st := state.Streams[stream]; st != nil {
		for _, id := range st.Partitions[0].Nodes {
			if m := state.Nodes[id]; m != nil && id != n.identity.Node {
				all = append(all, m.Server())
			}
		}
	}
	return all
}

// Spread implements nats.Node. A node that does not know a new stream yet would take its messages for ones that nobody stores.
func (a natsNode) Spread(ctx context.Context) {
	a.n.awaitUpdate(ctx, a.n.peers.linkedServers(), 0) // no stream has this id: the nodes only catch up
}

// Others implements nats.Node.
func (a natsNode) Others() (all []uint64) {
	for id := range a.n.catalog.State().Nodes {
		if id != a.n.identity.Node {
			all = append(all, id)
		}
	}
	return all
}

// Route implements nats.Node.
func (a natsNode) Route(ctx context.Context, node uint64) (net.Conn, error) {
	n := a.n
	m := n.catalog.State().Nodes[node]
	if m == nil || n.peers.firstUp([]raft.ServerID{m.Server()}) == "" { // Raft finds out when the node is back
		return nil, fmt.Errorf("node %d cannot be reached", node)
	}
	address := n.peers.address(m.Server())
	if err := n.catalog.State().Reads(address, cluster.FormatNATS); err != nil {
		return nil, err
	}
	c, theirs, err := n.peers.reach(ctx, address, forNATSRoute)
	if err == nil && theirs.Node != node {
		_ = c.Close()
		return nil, fmt.Errorf("node %d answers at %s, which was the address of node %d", theirs.Node, address, node)
	}
	return c, err
}

// natsRoute serves a route that another node has dialled.
func (n *Node) natsRoute(c net.Conn, theirs *claim) {
	if p := n.natsReady.Load(); p != nil {
		p.server.ServeRoute(c, theirs.Node)
	}
}

// natsLost is called when the link to the node at an address has broken. It does not block.
func (n *Node) natsLost(address string) {
	if p := n.natsReady.Load(); p != nil {
		p.done.Go(func() { p.server.Lost(address) })
	}
}

// Dial implements nats.Node.
func (a natsNode) Dial(ctx context.Context, address string, id auth.Identity) (net.Conn, error) {
	n := a.n
	if !n.clustered {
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
func (n *Node) natsClient(c net.Conn, theirs *claim) {
	if p := n.natsReady.Load(); p != nil && theirs.Client != nil {
		p.server.ServeInside(c, *theirs.Client)
	}
}
