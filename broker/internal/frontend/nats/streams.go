package nats

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/frontend/nats/internal/messages"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/jsapi"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/interop/importnames"
	"github.com/tidewire/tidewire/proto/wire"
)

// describe returns the STREAM.INFO of a stream of which this node has a replica.
func (s *Server) describe(st *catalog.Stream, r jsapi.InfoRequest) (*jsapi.StreamInfo, error) {
	opened, err := s.openStream(st)
	if err != nil {
		return nil, err
	}
	state, err := opened.messages().State(&r)
	if err != nil {
		return nil, err
	}
	state.Consumers = len(opened.names())
	return s.infoOf(st, state), nil
}

// createStream serves STREAM.CREATE. It also succeeds if the stream exists with the same settings.
func (q *call) createStream() (any, error) {
	c, err := jsapi.ParseStreamRequest(q.args[0], q.body)
	if err != nil {
		return nil, err
	}
	name := importnames.StreamName(c.Name)
	if err := q.may(auth.CreateStream, name, c.Subjects...); err != nil {
		return nil, err
	}
	ctx, cancel := q.server.requestContext()
	defer cancel()
	state := q.server.Catalog.State()
	st := state.Stream(name)
	created := false
	if st == nil {
		spec, err := c.Spec(state, q.server.maxPayload())
		if err != nil {
			return nil, err
		}
		const dryRun = false
		st, err = q.asCaller().CreateStream(ctx, spec, dryRun)
		if errors.Is(err, catalog.ErrStreamExists) { // another client was faster
			st = q.server.Catalog.State().Stream(name)
		} else if err != nil {
			return nil, err
		}
		created = err == nil
		if st == nil {
			return nil, err
		}
	}
	if !created {
		if err := c.CheckSame(st); err != nil {
			return nil, err
		}
	}
	q.server.followStreams()
	if created { // this node may have no replica of it
		// Tell the other nodes first: one that does not know the stream would not store its messages.
		q.server.engine.Spread(ctx)
		return jsapi.Created{StreamInfo: q.server.infoOf(st, jsapi.StreamState{}), DidCreate: true}, nil
	}
	info, err := q.describeAnywhere(ctx, st)
	return jsapi.Created{StreamInfo: info}, err
}

// updateStream serves STREAM.UPDATE.
func (q *call) updateStream() (any, error) {
	c, err := jsapi.ParseStreamRequest(q.args[0], q.body)
	if err != nil {
		return nil, err
	}
	st := q.server.named(c.Name)
	if st == nil {
		return nil, jsapi.ErrNoStream
	}
	if err := jsapi.CheckServed(st); err != nil {
		return nil, err
	}
	if err := q.may(auth.UpdateStream, st.Name, slices.Concat(st.AllSubjects(), c.Subjects)...); err != nil {
		return nil, err
	}
	retentionBefore := jsapi.ConfigOf(st).Retention
	change, err := c.Update(q.server.Catalog.State(), st, q.server.maxPayload())
	if err == nil && change.Uncompact {
		var s *stream
		s, err = q.server.openStream(st)
		if err == nil {
			err = s.rules.StoreReplaced()
		}
	}
	if err != nil {
		return nil, err
	}
	ctx, cancel := q.server.requestContext()
	defer cancel()
	const dryRun = false
	st, err = q.asCaller().UpdateStream(ctx, st.Name, change, dryRun)
	if err != nil {
		return nil, err
	}
	q.server.followStreams()
	q.server.engine.Spread(ctx)
	if s, err := q.server.openStream(st); err == nil && c.Retention != retentionBefore {
		// The stream may have interest retention from now on. After an error, its periodic upkeep tries again.
		_ = s.rules.ConsumersChange(0)
	}
	return q.server.describe(st, jsapi.InfoRequest{})
}

// deleteStream serves STREAM.DELETE.
func (q *call) deleteStream() (any, error) {
	st := q.server.named(q.args[0])
	if st == nil {
		return nil, jsapi.ErrNoStream
	}
	if err := q.may(auth.DeleteStream, st.Name, st.AllSubjects()...); err != nil {
		return nil, err
	}
	ctx, cancel := q.server.requestContext()
	defer cancel()
	const dryRun = false
	if _, err := q.asCaller().DeleteStream(ctx, st.Name, dryRun); err != nil {
		return nil, err
	}
	q.server.engine.Spread(ctx)
	return jsapi.Success{Success: true}, nil
}

// describableStream returns the stream that the request names, if the client may know of it.
func (q *call) describableStream() (*catalog.Stream, error) {
	st := q.server.named(q.args[0])
	if st == nil {
		return nil, jsapi.ErrNoStream
	}
	return st, q.may(auth.Describe, st.Name, st.AllSubjects()...)
}

// streamInfo serves STREAM.INFO.
func (q *call) streamInfo() (any, error) {
	var r jsapi.InfoRequest
	if err := jsapi.Decode(q.body, &r); err != nil {
		return nil, err
	}
	st, err := q.describableStream()
	if err != nil {
		return nil, err
	}
	if r.Filter != "" { // the answer lists subjects, which reveal as much as keys do
		if err := q.may(auth.Read, "", jsapi.SubjectsToAuthorize(st, r.Filter)...); err != nil {
			return nil, err
		}
	}
	info, err := q.server.describe(st, r)
	if err != nil || r.Filter == "" {
		return info, err
	}
	return info.PagedFrom(r.Offset), nil
}

// listableStreams returns the streams that a client may know of and can use. With a subject, only those that may have it.
func (q *call) listableStreams(subject string) (all []*catalog.Stream) {
	sees := q.server.guard.Sees(new(q.currentIdentity()))
	for _, st := range q.server.Catalog.State().Living() {
		if jsapi.CheckServed(st) != nil {
			continue
		}
		overlaps := func(s string) bool { return wire.Overlap(s, subject) }
		matches := subject == "" || slices.ContainsFunc(st.Subjects, overlaps)
		if matches && sees(st) {
			all = append(all, st)
		}
	}
	return all
}

// The most entries of one page of a list: of names, and of descriptions.
const (
	namesPage = 1024
	infosPage = 256
)

// nameStreams serves STREAM.NAMES.
func (q *call) nameStreams() (any, error) {
	var r jsapi.ListRequest
	if err := q.decode(&r); err != nil {
		return nil, err
	}
	var names []string
	for _, st := range q.listableStreams(r.Subject) {
		names = append(names, jsapi.NameOf(st))
	}
	slices.Sort(names)
	part, page := jsapi.Paged(names, r.Offset, namesPage)
	return jsapi.StreamNames{Page: page, Streams: part}, nil
}

// listStreams serves STREAM.LIST.
func (q *call) listStreams() (any, error) {
	var r jsapi.ListRequest
	if err := q.decode(&r); err != nil {
		return nil, err
	}
	part, page := jsapi.Paged(q.listableStreams(r.Subject), r.Offset, infosPage)
	infos := []*jsapi.StreamInfo{}
	missing := []string(nil)
	ctx, cancel := context.WithTimeout(q.server.ctx, confirmTimeout)
	defer cancel()
	for _, st := range part {
		info, err := q.describeAnywhere(ctx, st)
		if err != nil { // it was just deleted, or no node leads it
			missing = append(missing, jsapi.NameOf(st))
			continue
		}
		infos = append(infos, info)
	}
	return jsapi.StreamList{Page: page, Streams: infos, Missing: missing}, nil
}

// confirmTimeout is how long a list waits until the replicas of this node are up to date. After that it
// shows what they have.
const confirmTimeout = time.Second

// describeAnywhere describes a stream, whichever node leads it and whether or not this node has a replica.
func (q *call) describeAnywhere(ctx context.Context, st *catalog.Stream) (*jsapi.StreamInfo, error) {
	s, err := q.server.openStream(st)
	if err != nil {
		return q.describeRemote(st)
	}
	if !s.log.Leads() {
		_ = s.log.Confirm(ctx)
	}
	return q.server.describe(st, jsapi.InfoRequest{})
}

// describeRemote describes a stream of which this node has no replica, as far as any client can see.
func (q *call) describeRemote(st *catalog.Stream) (*jsapi.StreamInfo, error) {
	c, err := q.publisher()
	if err != nil {
		return nil, err
	}
	ctx, cancel := q.server.requestContext()
	defer cancel()
	remote, err := c.Stream(ctx, st.Name)
	if err != nil {
		return nil, err
	}
	p := remote.Partitions[0]
	state := jsapi.StreamState{
		Messages:  st.Partitions[0].Span(p.LogStart, p.HighWatermark),
		Bytes:     p.Bytes,
		LastSeq:   p.HighWatermark,
		Consumers: q.server.countConsumers(ctx, st),
	}
	if p.HighWatermark > 0 {
		state.FirstSeq = messages.Sequence(p.LogStart)
	}
	return q.server.infoOf(st, state), nil
}

// infoOf describes a stream with a state. This node needs no replica of it.
func (s *Server) infoOf(st *catalog.Stream, state jsapi.StreamState) *jsapi.StreamInfo {
	return &jsapi.StreamInfo{
		Config:  jsapi.ConfigOf(st),
		Created: messages.TimeOf(st.Created),
		State:   state,
		Cluster: s.replicasOf(st),
		Time:    time.Now().UTC(),
	}
}
