package manage

import (
	"context"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/cluster"
)

// adminCallers decides about the callers of the admin API (admin.Access).
type adminCallers struct{ manager *Manager }

// Authorize implements admin.Access.
func (a *adminCallers) Authorize(id *auth.Identity, action auth.Action, stream string, subjects ...string) error {
	c := a.manager.engine.As(*id)
	if action == auth.Publish { // the admin API publishes only dead letters, and records that were some
		return c.MayForward(subjects...)
	}
	return c.May(action, stream, subjects...)
}

// Identify implements admin.Access.
func (a *adminCallers) Identify(ctx context.Context, id *auth.Identity, header string) error {
	return a.manager.guard.Bearer(ctx, id, header)
}

// Claimed returns the name that a call proves, or "". needed says that the node serves only callers with a name.
func (a *adminCallers) Claimed(id auth.Identity, header string) (name string, needed bool) {
	if a.manager.Certs == nil {
		return "", false
	}
	return a.manager.guard.Claimed(id, header), true
}

// Sees implements admin.Access.
func (a *adminCallers) Sees(id *auth.Identity) func(*cluster.Stream) bool {
	return a.manager.guard.Sees(id)
}

// Acted implements admin.Access.
func (a *adminCallers) Acted(id *auth.Identity, action, stream, request string, err error) {
	a.manager.guard.Audit.Acted(id, action, stream, request, err)
}

// mayRead is admin.Config.MayRead.
func (mg *Manager) mayRead(id *auth.Identity, filters []string) bool {
	return mg.guard.Decide(new(access.Answers), id, auth.Read, "", filters) == nil
}
