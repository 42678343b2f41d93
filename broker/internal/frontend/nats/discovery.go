package nats

import (
	"net"
	"slices"
	"sync/atomic"

	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
)

// This file collects the addresses that a server names to its clients in connect_urls.
//
// Each ping on a route carries the addresses of its sender: in Data the one for inside clients, and in Head the one for
// outside clients. An empty field means that the sender has none.

// Side says which addresses a client learns.
type Side int

const (
	insideClients Side = iota
	outsideClients
	sides
)

// AnnouncingNode is the part of nats.Node that knows the addresses of the node.
type AnnouncingNode interface {
	// Announced returns the name of the cluster, and the addresses for inside and outside clients. Each may be empty.
	Announced() (cluster, inside, outside string)
	// Outside reports whether a connection with this local address is that of an outside client.
	Outside(local net.Addr) bool
}

// OwnAddresses is what a node announces. If it has no address for a side, it tells those clients of no other node either.
type OwnAddresses struct {
	Cluster string
	address [sides]string
	node    AnnouncingNode
}

// AddressesOf asks a node what it announces.
func AddressesOf(node AnnouncingNode) (s OwnAddresses) {
	s.node = node
	s.Cluster, s.address[insideClients], s.address[outsideClients] = node.Announced()
	return s
}

// SideOf returns the side of a client's connection.
func (s *OwnAddresses) SideOf(c net.Conn) Side {
	if s.node.Outside(c.LocalAddr()) {
		return outsideClients
	}
	return insideClients
}

// Ping returns a ping for another node.
func (s *OwnAddresses) Ping() *protocol.Operation {
	return &protocol.Operation{Verb: protocol.VerbPing, Data: []byte(s.address[insideClients]), Head: []byte(s.address[outsideClients])}
}

// AddressLists has the addresses for each Side.
type AddressLists [sides][]string

// Lists returns the addresses of the peers in order, and then those of this node unless it is leaving.
func (s *OwnAddresses) Lists(peers []*PeerAddresses, leaving bool) (lists AddressLists) {
	for side, own := range s.address {
		if own == "" {
			continue
		}
		var all []string
		for _, p := range peers {
			if address := p.address[side].Load(); address != nil && *address != own {
				all = append(all, *address)
			}
		}
		slices.Sort(all)
		lists[side] = slices.Compact(all)
		if !leaving {
			lists[side] = append(lists[side], own)
		}
	}
	return lists
}

// PeerAddresses is what another node has announced on one route. It is safe for concurrent use.
type PeerAddresses struct{ address [sides]atomic.Pointer[string] }

// Heard notes the addresses in a ping.
func (p *PeerAddresses) Heard(ping *protocol.Operation) {
	for side, address := range [sides][]byte{insideClients: ping.Data, outsideClients: ping.Head} {
		if len(address) > 0 {
			p.address[side].Store(new(string(address)))
		}
	}
}

// ClientNews is what a client knows of the cluster. Once Wanted is set, only the goroutine that calls Update uses Addresses and Payload.
type ClientNews struct {
	Side      Side
	Wanted    atomic.Bool // the client has finished connecting, and understands a later INFO
	Addresses []string    // of its last INFO
	Payload   int         // max_payload of its last INFO

	ponged bool
}

// FirstPong notes a PONG to the client, and reports whether it is the first. Only the goroutine that reads the connection calls it.
func (n *ClientNews) FirstPong() bool {
	first := !n.ponged
	n.ponged = true
	return first
}

// Update notes the present state, and reports whether the client needs another INFO for it.
func (n *ClientNews) Update(lists AddressLists, payload int) bool {
	if !n.Wanted.Load() || slices.Equal(n.Addresses, lists[n.Side]) && n.Payload == payload {
		return false
	}
	n.Addresses = lists[n.Side]
	n.Payload = payload
	return true
}
