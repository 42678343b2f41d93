package messages

import (
	"context"
	"encoding/base64"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/frontend/nats/internal/large"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/replica/streamrules"
)

// memoryTimeout is how long a request for a large message waits for memory.
const memoryTimeout = time.Minute

// lookAt calls visit with the record at an offset, however large it is. visit must not keep the record's bytes.
func (s Stream) lookAt(offset uint64, visit func(*streamrules.Record)) (found bool, err error) {
	err = s.Large.Look(func(entry int) (err error) {
		found, err = s.Log.AtWithin(offset, memory.Allowing(entry), visit)
		return err
	})
	return found, err
}

// copyAt returns the message at an offset; nil if there is none, or if want refuses its record. It waits for the memory
// of a large record.
func (s Stream) copyAt(
	ctx context.Context, offset uint64, want func(*streamrules.Record) bool,
) (m *Message, found bool, err error) {
	read := func(h *large.Hold) (err error) {
		found, err = s.Log.AtWithin(offset, memory.Allowing(h.Entry()), func(r *streamrules.Record) {
			if want(r) {
				m = CopyOf(r)
			}
		})
		return err
	}
	if err := read(nil); memory.Needs(err) == 0 { // an ordinary record needs no timer
		return m, found, err
	}
	ctx, cancel := context.WithTimeout(ctx, memoryTimeout)
	defer cancel()
	h, err := s.Large.Read(ctx, read)
	return m.withHold(h), found, err
}

// Poll returns the message at an offset, or nil. It does not block: if a large record has to wait for memory, it returns
// large.ErrWaits. Its other errors are those of Log.AtWithin.
func Poll(log Log, turn *large.Turn, offset uint64) (m *Message, err error) {
	h, err := turn.Read(func(h *large.Hold) error {
		_, err := log.AtWithin(offset, memory.Allowing(h.Entry()), func(r *streamrules.Record) { m = CopyOf(r) })
		return err
	})
	return m.withHold(h), err
}

// withHold passes the memory of a read to its result, which may be nil.
func (m *Message) withHold(h *large.Hold) *Message {
	if m == nil {
		h.Release()
		return nil
	}
	m.Hold = h
	h.Resize(len(m.Head) + len(m.Data))
	return m
}

// LargeAnswer returns the JSON of Answer, without the copies that package json would make of a large value.
// Afterwards m.Data is nil, and m.Hold counts the JSON instead.
func (m *Message) LargeAnswer(kind string) ([]byte, error) {
	data := m.Data
	m.Data = nil
	b, err := jsapi.Answer(kind, m.Answer())
	if err != nil {
		return nil, err
	}
	// Replace the closing braces with the data field, and close again.
	const field, end = `,"data":"`, `"}}`
	b = b[:len(b)-len("}}")]
	b = slices.Grow(b, len(field)+base64.StdEncoding.EncodedLen(len(data))+len(end))
	b = append(b, field...)
	b = base64.StdEncoding.AppendEncode(b, data)
	b = append(b, end...)
	m.Hold.Resize(len(b))
	return b, nil
}
