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

// getTime is how long a request for a large message waits for memory.
const getTime = time.Minute

// lookAt is Log.At for a caller that keeps no bytes of the record.
func (s Stream) lookAt(offset uint64, visit func(*streamrules.Record)) (found bool, err error) {
	err = s.Large.Look(func(entry int) (err error) {
		found, err = s.Log.AtWithin(offset, memory.Allowing(entry), visit)
		return err
	})
	return found, err
}

// copyAt returns the message at an offset; nil if there is none, or if want refuses its record. It waits for the memory
// of a large record.
func (s Stream) copyAt(ctx context.Context, offset uint64, want func(*streamrules.Record) bool) (m *Message, found bool, err error) {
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
	ctx, cancel := context.WithTimeout(ctx, getTime)
	defer cancel()
	h, err := s.Large.Read(ctx, read)
	return m.holding(h), found, err
}

// Poll returns the message at an offset, or nil. Error: large.ErrWaits, besides those of Log.At.
func Poll(log Log, turn *large.Turn, offset uint64) (m *Message, err error) {
	h, err := turn.Read(func(h *large.Hold) error {
		_, err := log.AtWithin(offset, memory.Allowing(h.Entry()), func(r *streamrules.Record) { m = CopyOf(r) })
		return err
	})
	return m.holding(h), err
}

// holding passes the memory of a read to its result, which may be nil.
func (m *Message) holding(h *large.Hold) *Message {
	if m == nil {
		h.Release()
		return nil
	}
	m.Hold = h
	h.Resize(len(m.Head) + len(m.Data))
	return m
}

// LargeAnswer returns the JSON of Answer, without the copies that package json would make. It replaces Data in Hold.
func (m *Message) LargeAnswer(kind string) ([]byte, error) {
	data := m.Data
	m.Data = nil
	b, err := jsapi.Answer(kind, m.Answer())
	if err != nil {
		return nil, err
	}
	const field, end = `,"data":"`, `"}}`
	b = slices.Grow(b[:len(b)-len("}}")], len(field)+base64.StdEncoding.EncodedLen(len(data))+len(end))
	b = append(base64.StdEncoding.AppendEncode(append(b, field...), data), end...)
	m.Hold.Resize(len(b))
	return b, nil
}
