package nats

import (
	"net"
	"slices"
	"strconv"
	"sync/atomic"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
)

// A server tells its clients the addresses of all nodes, in the field connect_urls of INFO.
//
// The nodes learn each other's addresses from the pings on their routes. A ping carries the sender's address for clients
// of the internal listener in Data, and for those of the external listener in Head. An empty field means no address.

// ownAddresses has the addresses that a node announces, one for each side (internal and external clients). If the node
// has no address for a side, it does not tell the clients of that side about other nodes either.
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

// advertised returns the address at which clients reach a listener, or "" if the setting hides it. bound is the
// listener's address, and own is the address that other nodes use for this node.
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
	return &protocol.Operation{
		Verb: protocol.VerbPing,
		Data: []byte(s.address[env.Inside]),
		Head: []byte(s.address[env.Outside]),
	}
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

// notePing notes the addresses in a ping.
func (p *peerAddresses) notePing(ping *protocol.Operation) {
	for side, address := range [env.Sides][]byte{env.Inside: ping.Data, env.Outside: ping.Head} {
		if len(address) > 0 {
			p.address[side].Store(new(string(address)))
		}
	}
}

// clientInfo is what the last INFO has told a client about the cluster. Once acceptsUpdates is set, only the goroutine
// that calls update uses addresses and payload.
type clientInfo struct {
	side           env.Side
	acceptsUpdates atomic.Bool // the client has finished connecting, and understands a later INFO
	addresses      []string    // of its last INFO
	payload        int         // max_payload of its last INFO

	sentPong bool
}

// firstPong notes a PONG to the client, and reports whether it is the first. Only the goroutine that
// reads the connection calls it.
func (n *clientInfo) firstPong() bool {
	first := !n.sentPong
	n.sentPong = true
	return first
}

// update notes the current state, and reports whether the client needs another INFO for it.
func (n *clientInfo) update(lists addressLists, payload int) bool {
	if !n.acceptsUpdates.Load() {
		return false
	}
	if slices.Equal(n.addresses, lists[n.side]) && n.payload == payload {
		return false
	}
	n.addresses = lists[n.side]
	n.payload = payload
	return true
}
