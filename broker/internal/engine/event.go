package engine

import (
	"context"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// StoreEvent stores a message of the node itself in the stream that captures its subject, once for each id. It returns
// false if no stream captures the subject.
func (en *Engine) StoreEvent(ctx context.Context, subject string, data []byte, id wire.ID) (stored bool, err error) {
	if en.Catalog.State().StreamOf(subject) == nil {
		return false, nil
	}
	var b wire.Builder
	b.Reset(nil, wire.MaxBatch)
	if err := b.Append(subject, nil, data, nil, time.Now().UnixMilli()); err != nil {
		return false, err
	}
	const compress = false
	err = en.Forward(ctx, subject, nil, b.Finish(0, compress), id[:])
	return err == nil, err
}
