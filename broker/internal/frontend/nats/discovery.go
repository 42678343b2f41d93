package nats

import (
	"net"
	"slices"
	"strconv"
	"sync/atomic"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
)

// A server names the addresses of the cluster to its clients in connect_urls.
//
// Each ping on a route carries the addresses of its sender: in Data the one for inside clients, and in Head the one for
// outside clients. An empty field means that the sender has none.

// ownAddresses is what a node announces. If it has no address for a side, it tells those clients of no other node either.
type ownAddresses struct {
	cluster string
	address [env.Sides]string
}

// announced returns what this node announces. A lone node announces nothing.
func (s *Server) announced() (own ownAddresses) {
	if !s.Clustered {
		return own
	}
	own.cluster = "tidewire-" + s.Identity.ClusterHex[:8]
	if s.listener != nil {
		own.address[env.Inside] = advertised(s.Config().NATSAdvertise, s.listener.Addr().(*net.TCPAddr), s.Address)
	}
	if s.external != nil {
		own.address[env.Outside] = s.Config().NATSExternalAdvertise
	}
	return own
}

// advertised returns the address at which clients reach a listener; empty if they shall not learn it. own is the address that other nodes use.
func advertised(setting string, bound *net.TCPAddr, own string) string {
	switch {
	case setting == env.NotAdvertised:
		return ""
	case setting != "":
		return setting
	case bound.IP.IsUnspecified():
		host, _, _ := net.SplitHostPort(own)
		return net.JoinHostPort(host, strconv.Itoa(bound.Port))
	}
	return bound.String()
}

// ping returns a ping for another node.
func (s *ownAddresses) ping() *protocol.Operation {
	return &protocol.Operation{Verb: protocol.VerbPing, Data: []byte(s.address[env.Inside]), Head: []byte(s.address[env.Outside])}
}

// addressLists has the addresses for each side.
type addressLists [env.Sides][]string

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
type peerAddresses struct {
	address [env.Sides]atomic.Pointer[string]
}

// heard notes the addresses in a ping.
func (p *peerAddresses) heard(ping *protocol.Operation) {
	for side, address := range [env.Sides][]byte{env.Inside: ping.Data, env.Outside: ping.Head} {
		if len(address) > 0 {
			p.address[side].Store(new(string(address)))
		}
	}
}

// clientNews is what a client knows of the cluster. Once wanted is set, only the goroutine that calls update uses addresses and payload.
type clientNews struct {
	side      env.Side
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
