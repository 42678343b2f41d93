package calls

import (
	"context"
	"sync"
	"time"

	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/issuers"
	"github.com/tidewire/tidewire/proto/wire"
)

// lease is the newest JWT of a call that lasts.
type lease struct {
	gate *Gate

	mu            sync.Mutex // guards the fields below
	authorization []string   // nil until the first renewal
	id            *auth.Identity
	expiry        *time.Timer // nil if the caller has no JWT
}

// endAtExpiry ends a lasting call when its JWT expires. checkLater may come a second too late.
func (c *Call) endAtExpiry(end context.CancelCauseFunc) (stop func() bool) {
	l := c.lease
	l.mu.Lock()
	defer l.mu.Unlock()
	l.id = c.id
	l.expiry = time.AfterFunc(time.Until(c.id.Expires), func() {
		if err := c.Outlived(); err != nil { // nil after a step of the clock
			end(err)
		}
	})
	return l.expiry.Stop
}

// credential returns the Authorization headers that count now.
func (c *Call) credential() []string {
	if l := c.lease; l != nil {
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.authorization != nil {
			return l.authorization
		}
	}
	return c.Authorization
}

// Outlived returns an error if the caller's JWT has expired since the call began.
func (c *Call) Outlived() error {
	var id *auth.Identity
	if l := c.lease; l == nil {
		id = c.id
	} else {
		l.mu.Lock()
		id = l.id
		l.mu.Unlock()
	}
	if id == nil || issuers.Expired(id) == nil {
		return nil
	}
	return &wire.Error{Code: wire.CodeAuth, Detail: wire.DetailTokenEnded,
		Message: "the token of " + id.Name + " has expired during the call: call again with a new one, from the last position"}
}

// Renew lets a lasting call continue until another JWT expires. After an error, the old one stays in force.
func (c *Call) Renew(ctx context.Context, token string) error {
	if c.id.Method != auth.MethodOIDC {
		return BadField("token", "it only replaces a JWT, and this call has none")
	}
	l := c.lease
	id := c.Conn.identity()
	header := "Bearer " + token
	if err := l.gate.guard.Bearer(ctx, &id, header); err != nil {
		return err
	}
	if id.Principal() != c.id.Principal() {
		return issuers.ErrIdentityChanged
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.id = &id
	l.authorization = []string{header}
	l.expiry.Reset(time.Until(id.Expires))
	return nil
}
