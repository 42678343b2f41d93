package natsport

import (
	"context"
	"errors"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/broker/internal/engine"
	"github.com/tidewire/tidewire/broker/internal/frontend/nats"
	"github.com/tidewire/tidewire/cluster"
)

// natsCaller is the node as one client of NATS changes it. Its methods are safe for concurrent use.
type natsCaller struct {
	natsNode
	id auth.Identity
}

// As binds the node to the identity of a client.
func (a natsNode) As(id auth.Identity) nats.Node { return natsCaller{a, id} }

func (a natsCaller) caller() *engine.Caller { return a.np.engine.As(a.id) }

// CreateStream implements nats.Node.
func (a natsCaller) CreateStream(ctx context.Context, spec cluster.StreamSpec) (*cluster.Stream, error) {
	return a.caller().CreateStream(ctx, spec, false)
}

// UpdateStream implements nats.Node.
func (a natsCaller) UpdateStream(ctx context.Context, name string, update cluster.StreamUpdate) (*cluster.Stream, error) {
	return a.caller().UpdateStream(ctx, name, update, false)
}

// DeleteStream implements nats.Node.
func (a natsCaller) DeleteStream(ctx context.Context, name string) error {
	_, err := a.caller().DeleteStream(ctx, name, false)
	return err
}

// Reserve finds room in the client's quotas.
func (a natsCaller) Reserve(ctx context.Context, l auth.Limit, name string) (made func(), err error) {
	return a.caller().Reserve(ctx, l, name)
}

// Acted writes an act of the client to the audit log.
func (a natsCaller) Acted(action auth.Action, resource, details string, err error) {
	a.caller().Acted(action, resource, details, err)
}

// Sees returns a function that reports whether the client may know of a stream.
func (a natsCaller) Sees() func(*cluster.Stream) bool { return a.np.guard.Sees(&a.id) }

// errNoCaller refuses a change of a stream for which no client answers.
var errNoCaller = errors.New("only a client can change a stream")

// CreateStream implements nats.Node. Only the result of As creates streams.
func (natsNode) CreateStream(context.Context, cluster.StreamSpec) (*cluster.Stream, error) {
	return nil, errNoCaller
}

// UpdateStream implements nats.Node. Without a client it changes only the notes, which have the settings of consumers.
func (a natsNode) UpdateStream(ctx context.Context, name string, update cluster.StreamUpdate) (*cluster.Stream, error) {
	return a.np.engine.Note(ctx, name, update.Notes)
}

// DeleteStream implements nats.Node. Only the result of As deletes streams.
func (natsNode) DeleteStream(context.Context, string) error { return errNoCaller }
