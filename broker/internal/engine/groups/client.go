package groups

import (
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/timeline"
)

// Caller authorizes one client, and writes its acts to the audit log. engine.Caller implements it, and explains the methods.
type Caller interface {
	May(action auth.Action, resource string, subjects ...string) error
	MayUnaudited(action auth.Action, resource string, subjects ...string) error
	Could(action auth.Action, resource string, subjects ...string) bool
	ReadsAll() bool
	Acted(action auth.Action, resource, details string, err error)
	Applicant() consume.Applicant
}

// Client is Groups as one client uses it. Only one goroutine at a time may use a Client.
type Client struct {
	Caller
	groups *Groups
	id     auth.Identity
}

// For returns the groups for the client with this identity.
func (gs *Groups) For(id auth.Identity, caller Caller) *Client {
	return &Client{Caller: caller, groups: gs, id: id}
}

// user is the name of the client in the timeline.
func (c *Client) user() string { return timeline.UserOf(c.id.Name, c.id.Remote) }
