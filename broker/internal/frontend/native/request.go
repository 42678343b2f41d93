package native

import (
	"bytes"
	"context"
	"fmt"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/engine"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// request is a conversation whose single answer is pending.
type request struct {
	session *session
	corr    uint32
	cancel  context.CancelFunc // may be nil

	subscribe *wire.Subscribe // a SUBSCRIBE that waits until a replica has caught up; nil for other requests
}

// end implements conversation.
func (r *request) end() {
	r.session.requests--
	if r.cancel != nil {
		r.cancel()
	}
}

// request serves the frames that begin a conversation. An error that it returns ends the connection.
func (s *session) request(f wire.Frame) error {
	if err := s.checkCorrFree(f.Corr); err != nil {
		// This check comes first: the client would take any other answer for part of the open conversation.
		return err
	}
	s.costly = true
	s.pipelinedRequests++
	if (s.pipelinedRequests-1)/s.limitFactor() >= s.server.Config().MaxRequests {
		s.refuseRequest(f.Corr, errTooManyRequests)
		return nil
	}
	if s.state == stateDraining {
		s.refuseRequest(f.Corr, env.ErrDraining)
		return nil
	}
	err := s.handle(f)
	if err == nil {
		return nil
	}
	we := s.server.WireError(err)
	switch {
	case we.Code == wire.CodeMalformed || we.Code == wire.CodeState:
		return we // the client and the node disagree about the state of the connection
	case s.server.Clustered && f.Op != wire.OpSub && env.CatalogMayLag(we.Code):
		// This node's catalog may be out of date. Bring it up to date, and serve the request once more.
		f.Body = bytes.Clone(f.Body)
		err = s.runOffLoop(f.Corr, s.server.Catalog.Confirm, func() {
			if err := s.handle(f); err != nil {
				s.refuseRequest(f.Corr, err)
			}
		})
		if err == nil {
			return nil
		}
	}
	s.refuseRequest(f.Corr, we)
	return nil
}

// handle serves a client's request. An error that it returns is the answer.
func (s *session) handle(f wire.Frame) (err error) {
	switch f.Op {
	case wire.OpMetadata:
		var m wire.Metadata
		if err = m.DecodeVersion(f.Body, f.Version); err == nil && m.Watch {
			err = s.watchStreams(f.Corr, &m)
		} else if err == nil {
			err = s.metadata(f.Corr, &m)
		}
	case wire.OpCreate:
		var c wire.CreateStream
		if err = c.DecodeVersion(f.Body, f.Version); err == nil {
			err = s.createStream(f.Corr, &c)
		}
	case wire.OpDelete:
		var d wire.DeleteStream
		if err = d.Decode(f.Body); err == nil {
			err = s.deleteStream(f.Corr, &d)
		}
	case wire.OpOpen:
		var o wire.Open
		if err = o.Decode(f.Body); err == nil {
			err = s.open(f.Corr, &o)
		}
	case wire.OpFetch:
		var q wire.Fetch
		if err = q.DecodeVersion(f.Body, f.Version); err == nil {
			err = s.fetch(f.Corr, &q)
		}
	case wire.OpConsume:
		var q wire.Consume
		if err = q.DecodeVersion(f.Body, f.Version); err == nil {
			err = env.Concerning(s.consume(f.Corr, &q), wire.About{Consumer: q.Consumer})
		}
	case wire.OpLag:
		var q wire.Lag
		if err = q.Decode(f.Body); err == nil {
			err = s.lag(f.Corr, q)
		}
	case wire.OpImport:
		var m wire.Import
		if err = m.Decode(f.Body); err == nil {
			err = s.importRequest(f.Corr, &m)
		}
	case wire.OpSub:
		var q wire.Subscribe
		if err = q.DecodeVersion(f.Body, f.Version); err == nil {
			err = s.subscribe(f.Corr, &q)
		}
	}
	return err
}

// refuseRequest answers a request with an error, which ends its conversation.
func (s *session) refuseRequest(corr uint32, err error) {
	we := *s.wireError(err)
	we.Bits |= wire.ErrorEndsCorr
	s.loop.count.RefusedRequests.Add(we.Code, 1)
	s.out = we.AppendFor(s.output(), corr, s.features)
}

// beginRequest registers a request, unless too many are pending.
func (s *session) beginRequest(corr uint32) (*request, error) {
	if s.requests/s.limitFactor() >= s.server.Config().MaxRequests {
		return nil, &wire.Error{
			Code:       wire.CodeOverloaded,
			Bits:       wire.ErrorRetriable,
			RetryAfter: 10 * time.Millisecond,
			Value:      uint64(s.server.Config().MaxRequests),
			Message: fmt.Sprintf("%d requests of this connection are waiting, limit %d: wait for answers",
				s.requests, s.server.Config().MaxRequests),
		}
	}
	r := &request{session: s, corr: corr}
	if err := s.addConversation(corr, r); err != nil {
		return nil, err
	}
	s.requests++
	return r, nil
}

// runOffLoop calls work on another goroutine, as work may block. After that it calls answer on the loop,
// unless work failed or the client has gone.
func (s *session) runOffLoop(corr uint32, work func(context.Context) error, answer func()) error {
	r, err := s.beginRequest(corr)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(s.server.Ctx, env.RequestTimeout)
	r.cancel = cancel
	started := s.server.Requests.Go(func() {
		err := s.server.Guarded(func() error { return work(ctx) })
		s.loop.post(func() {
			defer s.recoverPanic()
			if s.state == stateClosed || s.conversations[corr] != conversation(r) {
				return // the session or the request has ended during the work
			}
			s.finish(corr)
			if err != nil {
				s.refuseRequest(corr, err)
				return
			}
			answer()
		})
	})
	if !started {
		s.finish(corr)
		return env.ErrDraining
	}
	return nil
}

func (s *session) authorize(action auth.Action, resource string, subjects ...string) error {
	return s.caller.May(action, resource, subjects...)
}

// mayKnow returns an error if a request names a stream by its number, and the client may not know of that stream.
func (s *session) mayKnow(stream uint64) error { return s.caller.MayKnow(stream) }

// createStream serves STREAM_CREATE.
func (s *session) createStream(corr uint32, c *wire.CreateStream) error {
	var st *catalog.Stream
	return s.runOffLoop(corr, func(ctx context.Context) (err error) {
		spec := catalog.StreamSpec{
			Name:       c.Name,
			Subjects:   c.Subjects,
			Partitions: c.Partitions,
			Replicas:   c.Replicas,
			Retention:  c.Retention,
			KeepLatest: c.KeepLatest,
		}
		const dryRun = false
		st, err = s.callerOffLoop().CreateStream(ctx, spec, dryRun)
		return s.server.Undecided(st != nil, err)
	}, func() { s.sendTopology(corr, s.server.Catalog.State(), []*catalog.Stream{st}) })
}

// callerOffLoop returns a new Caller with the client's identity, for use on another goroutine than the loop.
func (s *session) callerOffLoop() *engine.Caller { return s.server.engine.As(s.identity) }

// deleteStream serves STREAM_DELETE.
func (s *session) deleteStream(corr uint32, d *wire.DeleteStream) error {
	return s.runOffLoop(corr, func(ctx context.Context) (err error) {
		var deleted *catalog.Stream
		if d.Purge {
			deleted, err = s.callerOffLoop().DeleteAndPurge(ctx, d.Name)
		} else {
			const dryRun = false
			_, err = s.callerOffLoop().DeleteStream(ctx, d.Name, dryRun)
		}
		return s.server.Undecided(deleted != nil, err)
	}, func() { s.out = wire.AppendEmpty(s.output(), wire.OpOK, corr) })
}

// errTooManyRequests refuses the requests beyond MaxRequests that a client sends without waiting for answers.
var errTooManyRequests = &wire.Error{
	Code:       wire.CodeOverloaded,
	Bits:       wire.ErrorRetriable,
	RetryAfter: 10 * time.Millisecond,
	Message:    "too many requests at once on this connection: wait for answers",
}
