package engine

import "github.com/tidewire/tidewire/auth"

// MayIndirectly is May for a client that has the node act for it, as a consumer does. The node then publishes records with any key, so the right
// to publish is that of MayForward.
func (c *Caller) MayIndirectly(action auth.Action, resource string, subjects ...string) error {
	if action == auth.Publish {
		return c.MayForward(subjects...)
	}
	return c.May(action, resource, subjects...)
}
