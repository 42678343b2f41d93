package nats

import (
	"context"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/engine"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/record/offsets"
	"github.com/tidewire/tidewire/proto/wire"
)

// natsCaller is the node as one client of NATS changes it.
type natsCaller struct {
	*engine.Caller
	np *Port
	id auth.Identity
}

// As binds the node to the identity of a client.
func (a natsNode) As(id auth.Identity) Caller { return natsCaller{a.np.engine.As(id), a.np, id} }

// ToStore implements Caller.
func (c natsCaller) ToStore() auth.Identity { return c.np.guard.AsCreator(c.id) }

// CreateStream implements Caller.
func (a natsCaller) CreateStream(ctx context.Context, spec catalog.StreamSpec) (*catalog.Stream, error) {
	return a.Caller.CreateStream(ctx, spec, false)
}

// UpdateStream implements Caller.
func (a natsCaller) UpdateStream(ctx context.Context, name string, update catalog.StreamUpdate) (*catalog.Stream, error) {
	return a.Caller.UpdateStream(ctx, name, update, false)
}

// DeleteStream implements Caller.
func (a natsCaller) DeleteStream(ctx context.Context, name string) error {
	_, err := a.Caller.DeleteStream(ctx, name, false)
	return err
}

// Sees returns a function that reports whether the client may know of a stream.
func (a natsCaller) Sees() func(*catalog.Stream) bool { return a.np.guard.Sees(&a.id) }

// Erase implements Caller.
func (a natsCaller) Erase(stream uint64, filter string, below uint64) error {
	p, err := a.np.replicas.Find(stream, 0)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(a.np.Ctx, env.RequestTimeout)
	defer cancel()
	_, err = a.Caller.Erase(ctx, api.Erase{Stream: stream, Partition: new(p.Number), Subject: filter,
		Before: &wire.Start{From: wire.FromOffset, Value: below}})
	return err
}

// Remove implements Caller.
func (a natsCaller) Remove(stream uint64, filter, details string, records offsets.Set, erase bool) error {
	p, err := a.np.replicas.Find(stream, 0)
	if err != nil {
		return err
	}
	return a.Caller.Remove(a.np.Ctx, p, filter, details, records, erase)
}
