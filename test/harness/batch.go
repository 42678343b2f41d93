package harness

import (
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// PublishBatch stores the values as one batch of a new producer, in partition 0 of a stream that the node leads. The Go client cannot
// promise that: where its batches end depends on the scheduler.
func PublishBatch(address, stream, subject string, values ...string) error {
	var b wire.Builder
	b.Reset(nil, wire.MaxBatch)
	for _, v := range values {
		if err := b.Append(subject, nil, []byte(v), nil, time.Now().UnixMilli()); err != nil {
			return err
		}
	}
	r, err := DialReader(address)
	if err != nil {
		return err
	}
	defer r.Close()
	st, err := r.Stream(stream)
	if err != nil {
		return err
	}
	r.corr++
	open := wire.Open{Stream: st.ID, MapVersion: st.MapVersion, Idempotent: true}
	if _, err := r.ask(open.AppendTo(nil, r.corr), wire.OpOpened); err != nil {
		return err
	}
	_, err = r.ask(wire.AppendPublish(nil, r.corr, b.Finish(0, false)), wire.OpAck)
	return err
}
