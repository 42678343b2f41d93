package nats

import (
	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/cluster"
)

// acting returns the node as this client. Its methods authorize a change of a stream, and write it to the audit log. A Node without the method
// As does neither, so requests also ask conn.may before.
func (c *conn) acting() Node {
	node, binds := c.server.node.(interface{ As(auth.Identity) Node })
	if !binds {
		return c.server.node
	}
	c.deciding.Lock()
	defer c.deciding.Unlock()
	return node.As(c.identity)
}

// acted writes an act of the client that the node does not see to the audit log.
func (c *conn) acted(action auth.Action, resource, details string, err error) {
	if node, audits := c.acting().(interface {
		Acted(action auth.Action, resource, details string, err error)
	}); audits {
		node.Acted(action, resource, details, err)
	}
}

// sees returns a function that reports whether a list shows a stream to the client. That it does not is no refusal.
func (c *conn) sees() func(*cluster.Stream) bool {
	if node, knows := c.acting().(interface {
		Sees() func(*cluster.Stream) bool
	}); knows {
		return node.Sees()
	}
	return func(st *cluster.Stream) bool { return c.may(auth.Describe, st.Name, st.AllSubjects()...) == nil }
}
