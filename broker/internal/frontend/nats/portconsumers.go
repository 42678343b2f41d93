package nats

import (
	"context"
	"time"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/consume/external"
	"github.com/tidewire/tidewire/broker/internal/consume/letters"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/proto/wire"
)

// Note implements Node.
func (a natsNode) Note(ctx context.Context, stream string, notes catalog.Notes) (*catalog.Stream, error) {
	return a.np.engine.Note(ctx, stream, notes)
}

// ConsumerStore implements Log.
func (l natsLog) ConsumerStore() external.ConsumerStore { return consume.Of(l.p) }

// CountConsumers returns how many consumers NATS clients have stored in a stream.
func (a natsNode) CountConsumers(ctx context.Context, st *catalog.Stream) (int, error) {
	if p, err := a.np.replicas.FindLed(st.ID, 0); err == nil { // account info asks for every stream, so this must be cheap
		return len(consume.Of(p).Notes()), nil
	}
	return consume.CountOfDoor(ctx, a.np.replicas, st)
}

// LastingRights returns the rights of a client that has left a consumer behind; nil if every client may do everything. They end when its token does.
// The consumer asks again and again, so refusals do not go to the audit log.
func (a natsNode) LastingRights(id auth.Identity) Rights {
	if a.Rights(id) == nil {
		return nil
	}
	guard := a.np.guard
	known := new(access.Answers)
	return func(action auth.Action, resource string, subjects ...string) error {
		if err := guard.Valid(&id, time.Now()); err != nil {
			return err
		}
		return guard.Decide(known, &id, action, resource, subjects)
	}
}

// StoreEvent stores a message of the node itself in the stream that captures its subject, unless that has one with this id.
func (a natsNode) StoreEvent(ctx context.Context, subject string, data []byte, id wire.ID) (stored bool, err error) {
	if a.Catalog().StreamOf(subject) == nil {
		return false, nil
	}
	batch, err := letters.BatchOf(subject, nil, data, nil, time.Now().UnixMilli())
	if err == nil {
		err = a.np.engine.Forward(ctx, subject, nil, batch, id[:])
	}
	return err == nil, err
}

// ForgetConsumer implements Log.
func (l natsLog) ForgetConsumer(name string) error {
	s, ok := consume.Of(l.p).Stored(name)
	if !ok {
		return nil
	}
	return consume.Of(l.p).Command(func(c *consumers.Commands) { c.Remove(s.ID) })
}
