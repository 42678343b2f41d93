package discovery

import (
	"slices"
	"sync/atomic"
)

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
