package nats

import (
	"slices"

	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// SetCutOff tells the server whether its node is partitioned from the other nodes. When a partition begins, the server
// disconnects all clients. A client that reconnects may have no other node to go to. So it can stay, and exchange messages
// with other clients, until it needs a stream.
func (s *Server) SetCutOff(cutOff bool) {
	if !s.cutOff.Swap(cutOff) && cutOff {
		s.sendAllAway()
	}
}

// sendAllAway disconnects all clients.
func (s *Server) sendAllAway() {
	for _, c := range s.all() {
		c.sendAway()
	}
}

// LinkLost tells the server that the node at an address cannot be reached. It does not block.
func (s *Server) LinkLost(address string) {
	if s.started.Load() {
		s.tasks.Go(func() { s.endLinksTo(address) })
	}
}

// endLinksTo ends the links to a node, also those that are being dialled, so that requests go to the next leader.
func (s *Server) endLinksTo(address string) {
	for _, c := range s.all() {
		c.linksMu.Lock()
		l := c.linksByAddress[address]
		if c.dialing == address && c.abortDial != nil {
			c.abortDial()
		}
		c.linksMu.Unlock()
		if l != nil {
			_ = l.socket.Close()
		}
	}
}

// sendAway disconnects a client because the node is cut off.
func (c *conn) sendAway() {
	if c.route == nil {
		c.log.Info("connection closed: this node reaches no leader")
		c.hangUp()
	}
}

// needsStreams reports whether the client has sent something to a stream or to JetStream, or subscribes
// to subjects of a stream.
func (c *conn) needsStreams() bool {
	streams := c.server.Catalog.State().Living()
	captures := func(st *catalog.Stream, filter string) bool {
		return slices.ContainsFunc(st.Subjects, func(subject string) bool { return wire.Overlap(subject, filter) })
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, s := range c.subs {
		if protocol.PrivateInbox(s.filter) {
			continue
		}
		for _, st := range streams {
			if captures(st, s.filter) {
				return true
			}
		}
	}
	return c.usedStreams.Load()
}
