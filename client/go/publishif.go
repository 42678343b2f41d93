package client

import (
	"context"

	"github.com/tidewire/tidewire/proto/wire"
)

// Condition says when PublishIf stores a record. The record does not share its batch with others.
type Condition struct{ terms }

// AtOffset is the condition of PublishAt: the record gets exactly this offset in its partition.
func AtOffset(offset uint64) Condition { return Condition{terms{atOffset: true, offset: offset}} }

// NewestAt is the condition that the newest record with the same key has this offset. Records without a key count as
// those of their subject. The stream must keep the newest records of each key (StreamConfig.KeepLatest).
func NewestAt(offset uint64) Condition { return Condition{terms{key: wire.KeyAt, offset: offset}} }

// NoneYet is the condition that there is no record with the same key, or that the newest one deletes the key. Otherwise
// it is like NewestAt.
func NoneYet() Condition { return Condition{terms{key: wire.KeyFree}} }

// PublishIf does what PublishAsync does, but stores the record only if the condition holds. Otherwise the callback gets
// ErrUnexpectedOffset after AtOffset. After NewestAt and NoneYet it gets ErrNewerRecord; its Value is the offset after
// the newest record with the key, or 0 if there is none.
func (c *Client) PublishIf(ctx context.Context, m Message, condition Condition, done func(Ack, error)) error {
	t := condition.terms
	t.id = wire.IDOf(m.ID)
	return c.publish(ctx, &m, &t, nil, done)
}
