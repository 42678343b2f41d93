package nats

import (
	"net"
	"slices"
	"sync/atomic"

	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
)

// A server names the addresses of the cluster to its clients in connect_urls.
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

// ownAddresses is what a node announces. If it has no address for a side, it tells those clients of no other node either.
type ownAddresses struct {
	cluster string
	address [sides]string
	node    AnnouncingNode
}

// AddressesOf asks a node what it announces.
func AddressesOf(node AnnouncingNode) (s ownAddresses) {
	s.node = node
	s.cluster, s.address[insideClients], s.address[outsideClients] = node.Announced()
	return s
}

// sideOf returns the side of a client's connection.
func (s *ownAddresses) sideOf(c net.Conn) Side {
	if s.node.Outside(c.LocalAddr()) {
		return outsideClients
	}
	return insideClients
}

// ping returns a ping for another node.
func (s *ownAddresses) ping() *protocol.Operation {
	return &protocol.Operation{Verb: protocol.VerbPing, Data: []byte(s.address[insideClients]), Head: []byte(s.address[outsideClients])}
}

// addressLists has the addresses for each side.
type addressLists [sides][]string

// lists returns the addresses of the peers in order, and then those of this node unless it is leaving.
func (s *ownAddresses) lists(peers []*peerAddresses, leaving bool) (lists addressLists) {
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

// peerAddresses is what another node has announced on one route. It is safe for concurrent use.
type peerAddresses struct{ address [sides]atomic.Pointer[string] }

// heard notes the addresses in a ping.
func (p *peerAddresses) heard(ping *protocol.Operation) {
	for side, address := range [sides][]byte{insideClients: ping.Data, outsideClients: ping.Head} {
		if len(address) > 0 {
			p.address[side].Store(new(string(address)))
		}
	}
}

// clientNews is what a client knows of the cluster. Once wanted is set, only the goroutine that calls update uses addresses and payload.
type clientNews struct {
	side      Side
	wanted    atomic.Bool // the client has finished connecting, and understands a later INFO
	addresses []string    // of its last INFO
	payload   int         // max_payload of its last INFO

	ponged bool
}

// firstPong notes a PONG to the client, and reports whether it is the first. Only the goroutine that reads the connection calls it.
func (n *clientNews) firstPong() bool {
	first := !n.ponged
	n.ponged = true
	return first
}

// update notes the present state, and reports whether the client needs another INFO for it.
func (n *clientNews) update(lists addressLists, payload int) bool {
	if !n.wanted.Load() || slices.Equal(n.addresses, lists[n.side]) && n.payload == payload {
		return false
	}
	n.addresses = lists[n.side]
	n.payload = payload
	return true
}
