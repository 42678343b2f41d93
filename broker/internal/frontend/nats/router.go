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
	uncount func() // takes it off the client's quotas
	conn    *conn
	sid     string
	filter  string
	queue   string // name of its group; empty: none
	max     atomic.Int64
	got     atomic.Int64 // messages that were delivered
	tails   tailFollower
	noted   atomic.Pointer[[]byte] // "STREAM.CONSUMER." of the consumer that the roster has last been told of
	rights  rights                 // of the client of another node, guarded by conn.deciding; nil: that node alone decides
	owner   string                 // on a route: the name of the client
	told    atomic.Bool            // see withheld

	validBy atomic.Uint64 // 1 + the Node.Version by which it was last allowed
}

// find appends the subscriptions that want a message to found.
func (r *router) find(m *message, found []*subscription) []*subscription {
	if !protocol.Literal(m.subject) {
		return found
	}
	found = r.tree.Match(m.subject, found)
	return slices.DeleteFunc(found, func(s *subscription) bool { return !s.wants(m) })
}
