package calls

import (
	"context"
	"sync"
	"time"

	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/issuers"
	"github.com/tidewire/tidewire/proto/wire"
)

// lease holds the newest JWT of a streaming call. The client can replace the token during the call; see Renew.
type lease struct {
	gate *Gate

	mu            sync.Mutex // guards the fields below
	authorization []string   // nil until the first renewal
	id            *auth.Identity
	expiry        *time.Timer // nil if the caller has no JWT
}

// endAtExpiry ends a streaming call when its JWT expires. checkLater alone could be a second late.
func (c *Call) endAtExpiry(end context.CancelCauseFunc) (stop func() bool) {
	l := c.lease
	l.mu.Lock()
	defer l.mu.Unlock()
	l.id = c.id
	l.expiry = time.AfterFunc(time.Until(c.id.Expires), func() {
		if err := c.CheckTokenExpiry(); err != nil { // nil after a step of the clock
			end(err)
		}
	})
	return l.expiry.Stop
}

// credential returns the current Authorization headers: those of the last renewal, or else the original ones.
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

// CheckTokenExpiry returns an error if the caller's JWT has expired since the call began.
func (c *Call) CheckTokenExpiry() error {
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
	return &wire.Error{
		Code:    wire.CodeAuth,
		Detail:  wire.DetailTokenEnded,
		Message: "the token of " + id.Name + " has expired during the call: call again with a new one, from the last position",
	}
}

// Renew lets a streaming call continue until another JWT expires. After an error, the old one stays in force.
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
