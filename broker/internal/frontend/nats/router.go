package nats

import (
	"slices"
	"sync/atomic"

	"github.com/tidewire/tidewire/broker/internal/frontend/nats/internal/filters"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
)

// router knows the subscriptions of this node's clients, and those that other nodes have announced.
type router struct {
	tree filters.Tree[*subscription]
}

// subscription is one SUB of a client.
type subscription struct {
	conn    *conn
	sid     string // the client's ID for the subscription
	filter  string
	queue   string       // the name of its queue group; empty: none
	uncount func()       // removes it from the client's quotas
	tails   tailFollower // the partitions whose new records it gets

	max atomic.Int64 // it ends after this many messages (UNSUB with a maximum); 0: no limit
	got atomic.Int64 // messages that were delivered

	// These are set on a route, for a client of the other node.
	rights rights // guarded by conn.authMu; nil: the other node alone checks permissions
	owner  string // the name of the client

	noted            atomic.Pointer[[]byte] // "STREAM.CONSUMER." of the consumer that was last noted in the roster
	withheldReported atomic.Bool            // the client has been told that a record was withheld from it
	validBy          atomic.Uint64          // 1 + the version of the ACLs by which the subscription was last allowed
}

// find appends to found the subscriptions that are to get the message.
func (r *router) find(m *message, found []*subscription) []*subscription {
	if !protocol.Literal(m.subject) {
		return found
	}
	found = r.tree.Match(m.subject, found)
	return slices.DeleteFunc(found, func(s *subscription) bool { return !s.wants(m) })
}
