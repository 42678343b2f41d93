package nats

import (
	"context"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/engine"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/jsapi"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/record/offsets"
	"github.com/tidewire/tidewire/proto/wire"
)

// streamToErase returns the stream that a request names, if the client may erase records with the filter.
func (q *call) streamToErase(filter string) (*stream, error) {
	st, err := q.describableStream()
	if err != nil {
		return nil, err
	}
	if err := q.mayUse(auth.EraseRecords, st.Name, st, filter); err != nil {
		return nil, err
	}
	if st.Sealed {
		return nil, jsapi.ErrSealed
	}
	return q.server.openStream(st)
}

// mayUse returns an error unless the client has a permission for the subjects of a stream that match a filter.
// An empty filter stands for all subjects.
func (q *call) mayUse(action auth.Action, resource string, st *catalog.Stream, filter string) error {
	if filter == "" {
		filter = ">"
	}
	if err := wire.ValidFilter(filter); err != nil {
		return err
	}
	return q.may(action, resource, jsapi.SubjectsToAuthorize(st, filter)...)
}

// deleteMessage serves STREAM.MSG.DELETE.
func (q *call) deleteMessage() (any, error) {
	var r jsapi.DeleteRequest
	if err := jsapi.Decode(q.body, &r); err != nil {
		return nil, err
	}
	s, err := q.streamToErase("")
	if err != nil {
		return nil, err
	}
	if s.config().DenyDelete {
		return nil, jsapi.ErrNoDelete
	}
	return jsapi.Success{Success: true}, s.messages().Delete(eraser{server: q.server, caller: q.asCaller()}, &r)
}

// purgeStream serves STREAM.PURGE.
func (q *call) purgeStream() (any, error) {
	var r jsapi.PurgeRequest
	if err := jsapi.Decode(q.body, &r); err != nil {
		return nil, err
	}
	if r.Seq > 0 && r.Keep > 0 {
		return nil, jsapi.Refuse(400, 10003, "a purge has either seq or keep")
	}
	s, err := q.streamToErase(r.Filter)
	if err != nil {
		return nil, err
	}
	if s.config().DenyPurge {
		return nil, jsapi.Refuse(500, 10110, "stream purge not permitted")
	}
	purged, err := s.messages().Purge(eraser{server: q.server, caller: q.asCaller()}, &r)
	if err == nil {
		s.notifyPurge(r.Filter)
	}
	return jsapi.Purged{Success: err == nil, Purged: purged}, err
}

// eraser implements messages.Eraser for a client.
type eraser struct {
	server *Server
	caller *engine.Caller
}

func (e eraser) Erase(stream uint64, filter string, below uint64) error {
	p, err := e.server.replicas.Find(stream, 0)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(e.server.Ctx, env.RequestTimeout)
	defer cancel()
	_, err = e.caller.Erase(ctx, api.Erase{
		Stream:    stream,
		Partition: new(p.Number),
		Subject:   filter,
		Before:    &wire.Start{From: wire.FromOffset, Value: below},
	})
	return err
}

func (e eraser) Remove(stream uint64, filter, details string, records offsets.Set, erase bool) error {
	p, err := e.server.replicas.Find(stream, 0)
	if err != nil {
		return err
	}
	return e.caller.Remove(e.server.Ctx, p, filter, details, records, erase)
}
