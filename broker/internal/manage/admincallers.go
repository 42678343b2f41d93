package manage

import (
	"context"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/cluster"
)

// Authorize implements admin.Node.
func (a *adminNode) Authorize(id *auth.Identity, action auth.Action, stream string, subjects ...string) error {
	return a.manager.engine.As(*id).MayIndirectly(action, stream, subjects...) // the admin API publishes only through consumers
}

// Identify implements admin.Node.
func (a *adminNode) Identify(ctx context.Context, id *auth.Identity, header string) error {
	return a.manager.guard.Bearer(ctx, id, header)
}

// Claimed returns the name that a call proves, or "". needed says that the node serves only callers with a name.
func (a *adminNode) Claimed(id auth.Identity, header string) (name string, needed bool) {
	if a.manager.Certs == nil {
		return "", false
	}
	return a.manager.guard.Claimed(id, header), true
}

// Sees implements admin.Node.
func (a *adminNode) Sees(id *auth.Identity) func(*cluster.Stream) bool {
	return a.manager.guard.Sees(id)
}

// Acted implements admin.Node.
func (a *adminNode) Acted(id *auth.Identity, action, stream, request string, err error) {
	a.manager.guard.Audit.Acted(id, action, stream, request, err)
}

// MayRead implements admin.Node.
func (a *adminNode) MayRead(id *auth.Identity, filters []string) bool {
	return a.manager.guard.Decide(new(access.Answers), id, auth.Read, "", filters) == nil
}

// MayList implements admin.Node.
func (a *adminNode) MayList(id *auth.Identity, filters []string) bool { return a.MayRead(id, filters) }
