package broker

import (
	"context"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/cluster"
)

// adminCallers decides about the callers of the admin API (admin.Access).
type adminCallers struct{ n *Node }

// Authorize implements admin.Access.
func (a *adminCallers) Authorize(id *auth.Identity, action auth.Action, stream string, subjects ...string) error {
	return a.n.authorize(new(answers), id, action, stream, subjects...)
}

// Identify implements admin.Access.
func (a *adminCallers) Identify(ctx context.Context, id *auth.Identity, header string) error {
	err := a.n.bearer(ctx, id, header)
	if err != nil {
		a.n.audit.refused(id, actionConnect, "", err)
	}
	return err
}

// Sees implements admin.Access.
func (a *adminCallers) Sees(id *auth.Identity) func(*cluster.Stream) bool { return a.n.sees(id) }

// Acted implements admin.Access.
func (a *adminCallers) Acted(id *auth.Identity, action, stream, request string, err error) {
	a.n.audit.acted(id, action, stream, request, err)
}
