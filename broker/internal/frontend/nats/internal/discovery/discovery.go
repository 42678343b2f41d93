// Package discovery collects the addresses that a server names to its clients in connect_urls.
//
// Each ping on a route carries the addresses of its sender: in Data the one for inside clients, and in Head the one for
// outside clients. An empty field means that the sender has none.
package discovery

import (
	"net"
	"slices"
	"sync/atomic"

	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
)

// Side says which addresses a client learns.
type Side int

const (
	inside Side = iota
	outside
	sides
)

// Node is the part of nats.Node that knows the addresses of the node.
type Node interface {
	// Announced returns the name of the cluster, and the addresses for inside and outside clients. Each may be empty.
	Announced() (cluster, inside, outside string)
	// Outside reports whether a connection with this local address is that of an outside client.
	Outside(local net.Addr) bool
}

// Self is what a node announces. If it has no address for a side, it tells those clients of no other node either.
type Self struct {
	Cluster string
	address [sides]string
	node    Node
}

// Of asks a node what it announces.
func Of(node Node) (s Self) {
	s.node = node
	s.Cluster, s.address[inside], s.address[outside] = node.Announced()
	return s
}

// SideOf returns the side of a client's connection.
func (s *Self) SideOf(c net.Conn) Side {
	if s.node.Outside(c.LocalAddr()) {
		return outside
	}
	return inside
}

// Ping returns a ping for another node.
func (s *Self) Ping() *protocol.Operation {
	return &protocol.Operation{Verb: protocol.VerbPing, Data: []byte(s.address[inside]), Head: []byte(s.address[outside])}
}

// Lists has the addresses for each Side.
type Lists [sides][]string

// Lists returns the addresses of the peers in order, and then those of this node unless it is leaving.
func (s *Self) Lists(peers []*Peer, leaving bool) (lists Lists) {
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

// Peer is what another node has announced on one route. It is safe for concurrent use.
type Peer struct{ address [sides]atomic.Pointer[string] }

// Heard notes the addresses in a ping.
func (p *Peer) Heard(ping *protocol.Operation) {
	for side, address := range [sides][]byte{inside: ping.Data, outside: ping.Head} {
		if len(address) > 0 {
			p.address[side].Store(new(string(address)))
		}
	}
}
