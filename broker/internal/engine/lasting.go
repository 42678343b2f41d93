package engine

import (
	"time"

	"github.com/tidewire/tidewire/internal/auth"
)

// MayWhileValid is May for work that outlasts the connection of a client, such as a push consumer. It also fails once the
// client's credential has expired or was revoked. Such work asks again and again, so refusals are not audited.
func (c *Caller) MayWhileValid(action auth.Action, resource string, subjects ...string) error {
	if err := c.engine.guard.Valid(&c.id, time.Now()); err != nil {
		return err
	}
	return c.MayUnaudited(action, resource, subjects...)
}
