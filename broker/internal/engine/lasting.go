package engine

import (
	"time"

	"github.com/tidewire/tidewire/internal/auth"
)

// MayWhileValid checks a permission for work that outlasts the client's connection, such as a push consumer. Unlike
// May, it also fails once the client's credential has expired or was revoked. Such work checks repeatedly, so refusals
// are not audited.
func (c *Caller) MayWhileValid(action auth.Action, resource string, subjects ...string) error {
	if err := c.engine.guard.Valid(&c.id, time.Now()); err != nil {
		return err
	}
	return c.MayUnaudited(action, resource, subjects...)
}
