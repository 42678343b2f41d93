package groups

import (
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/timeline"
)

// Caller checks the permissions of one client, and writes its actions to the audit log. engine.Caller implements it,
// and documents the methods.
type Caller interface {
	May(action auth.Action, resource string, subjects ...string) error
	MayUnaudited(action auth.Action, resource string, subjects ...string) error
	Could(action auth.Action, resource string, subjects ...string) bool
	ReadsAll() bool
	Acted(action auth.Action, resource, details string, err error)
	Applicant() consume.Applicant
}

// Client runs the operations on Kafka groups for one client. Only one goroutine at a time may use a Client.
type Client struct {
	Caller
	groups *Groups
	id     auth.Identity
}

// For returns a Client for this identity.
func (gs *Groups) For(id auth.Identity, caller Caller) *Client {
	return &Client{Caller: caller, groups: gs, id: id}
}

// user is the name of the client in the timeline.
func (c *Client) user() string { return timeline.UserOf(c.id.Name, c.id.Remote) }
