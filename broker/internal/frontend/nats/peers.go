package nats

import (
	"context"
	"errors"
	"fmt"
	"net"

	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/issuers"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// This file dials and accepts the two kinds of connections that the NATS front end has to other nodes.
//
// A link passes one client's requests on to the node that leads their stream. It speaks the protocol of NATS, and the
// peer.Claim of the connection names the client.
//
// A route of the mesh carries subscriptions and messages; each pair of nodes has one.
// Raft has connections of its own, so it never waits for a link or a route.

// otherNodes returns the numbers of the other nodes of the cluster.
func (s *Server) otherNodes() (all []uint64) {
	for id := range s.Catalog.State().Nodes {
		if id != s.Identity.Node {
			all = append(all, id)
		}
	}
	return all
}

// dialRoute connects to another node for the mesh.
func (s *Server) dialRoute(ctx context.Context, node uint64) (net.Conn, error) {
	m := s.Catalog.State().Nodes[node]
	if m == nil || !s.peers.IsUp(m.Server()) { // Raft finds out when the node is back
		return nil, fmt.Errorf("node %d cannot be reached", node)
	}
	address := s.peers.AddressOfServer(m.Server())
	c, claim, err := s.peers.Reach(ctx, address, peer.ForNATSRoute)
	if err == nil && claim.Node != node {
		_ = c.Close()
		return nil, fmt.Errorf("node %d answers at %s, which was the address of node %d", claim.Node, address, node)
	}
	return c, err
}

// dialLink connects to another node as a client of this one.
func (s *Server) dialLink(ctx context.Context, address string, id auth.Identity) (net.Conn, error) {
	if !s.Clustered {
		return nil, errors.New("this node is alone")
	}
	c := s.peers.Claim(peer.ForNATS)
	c.Client = new(issuers.Relayed(id))
	conn, _, err := s.peers.ReachAs(ctx, address, c)
	if we, ok := errors.AsType[*wire.Error](err); ok && we.Code == wire.CodeNotLeader {
		s.replicas.Avoid(address)
	}
	return conn, err
}

// acceptRoute serves a route that another node has dialled.
func (s *Server) acceptRoute(c net.Conn, claim *peer.Claim) {
	if s.started.Load() {
		s.serveRoute(c, claim.Node)
	}
}

// acceptLink serves a client of another node.
func (s *Server) acceptLink(c net.Conn, claim *peer.Claim) {
	if s.started.Load() && claim.Client != nil {
		s.serveLink(c, *claim.Client)
	}
}

// nameOf is the name of a node for clients of NATS.
func nameOf(node uint64) string { return fmt.Sprintf("tidewire-%d", node) }

// replicasOf returns the "cluster" of a stream's info: its leader and its replicas. Only the leader knows their lag.
func (s *Server) replicasOf(st *catalog.Stream) *jsapi.Cluster {
	c := &jsapi.Cluster{Name: s.self.cluster}
	if !s.Clustered {
		c.Leader = s.name
		return c
	}
	address, here := s.replicas.LeaderOf(st.ID)
	p, _ := s.replicas.FindLed(st.ID, 0)
	for _, id := range st.Partitions[0].Nodes {
		r := jsapi.Replica{Name: nameOf(id)}
		leads := here
		if id != s.Identity.Node {
			m := s.Catalog.State().Nodes[id]
			r.Offline = m == nil || !s.peers.IsUp(m.Server())
			if m != nil && p != nil {
				r.Lag = p.LagOf(m.Server())
			}
			leads = !r.Offline && !here && s.peers.AddressOfServer(m.Server()) == address
		}
		r.Current = !r.Offline && r.Lag == 0
		if leads {
			c.Leader = r.Name
		} else {
			c.Replicas = append(c.Replicas, r)
		}
	}
	return c
}
