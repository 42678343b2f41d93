package broker

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// requestTimeout bounds how long a request may wait for a commit of the catalog, or for a stream's partitions to start.
const requestTimeout = 30 * time.Second

// request is a Corr whose answer is pending.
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
	if err := s.free(f.Corr); err != nil {
		return err // before anything else: another answer would seem to belong to the open conversation
	}
	s.costly = true
	if s.asked++; s.asked > s.node.config().MaxRequests {
		s.refuseRequest(f.Corr, errTooManyRequests)
		return nil
	}
	if s.state == stateDraining {
		s.refuseRequest(f.Corr, errDraining)
		return nil
	}
	err := s.handle(f)
	if err == nil {
		return nil
	}
	we := s.node.wireError(err)
	switch {
	case we.Code == wire.CodeMalformed || we.Code == wire.CodeState:
		return we // the client and the node disagree about the state of the connection
	case s.node.clustered && f.Op != wire.OpSub && catalogMayLag(we.Code):
		f.Body = bytes.Clone(f.Body)
		err = s.later(f.Corr, s.node.catalog.Confirm, func() {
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

// catalogMayLag reports whether an error may only mean that this node does not know yet what another one has changed a moment ago: it may have
// made the stream or given it more partitions, or given out the producer's id.
func catalogMayLag(code wire.Code) bool {
	switch code {
	case wire.CodeUnknownStream, wire.CodeUnknownPart, wire.CodeStaleMap, wire.CodeNoDeadLetters, wire.CodeProducerExpired:
		return true
	}
	return false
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
		if err = q.Decode(f.Body); err == nil {
			err = s.consume(f.Corr, &q)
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
	we := *s.node.wireError(err)
	we.Bits |= wire.ErrorEndsCorr
	s.loop.count.RefusedRequests.Add(we.Code, 1)
	s.out = we.AppendTo(s.output(), corr)
}

// begin registers a request, unless too many are pending.
func (s *session) begin(corr uint32) (*request, error) {
	if s.requests >= s.node.config().MaxRequests {
		return nil, &wire.Error{Code: wire.CodeOverloaded, Bits: wire.ErrorRetriable, RetryAfter: 10 * time.Millisecond, Value: uint64(s.node.config().MaxRequests),
			Message: fmt.Sprintf("%d requests of this connection are waiting, limit %d: wait for answers", s.requests, s.node.config().MaxRequests)}
	}
	r := &request{session: s, corr: corr}
	if err := s.converse(corr, r); err != nil {
		return nil, err
	}
	s.requests++
	return r, nil
}

// later calls work on another goroutine, as work may block. After that it calls answer on the loop, unless work failed or the client has
// gone.
func (s *session) later(corr uint32, work func(context.Context) error, answer func()) error {
	r, err := s.begin(corr)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(s.node.ctx, requestTimeout)
	r.cancel = cancel
	taken := s.node.requests.Go(func() {
		err := s.node.guarded(func() error { return work(ctx) })
		s.loop.post(func() {
			defer s.contain()
			if s.state == stateClosed || s.conversations[corr] != conversation(r) {
				return
			}
			s.finish(corr)
			if err != nil {
				s.refuseRequest(corr, err)
				return
			}
			answer()
		})
	})
	if !taken {
		s.finish(corr)
		return errDraining
	}
	return nil
}

// errPanic stands for a panic that was recovered and logged. The client learns only that the node failed.
var errPanic = errors.New("the node panicked; see above in the log")

// guarded calls work, off the loops, and turns a panic into an error. work has to release its locks by defer. The data that they guard is
// replaced as a whole, or belongs to the catalog, which proposes a change before it makes it.
func (n *Node) guarded(work func() error) (err error) {
	defer func() {
		if r := recover(); r != nil {
			n.log.Error("panic while serving a request", zap.Any("panic", r), zap.ByteString("stack", debug.Stack()))
			err = errPanic
		}
	}()
	return work()
}

func (s *session) authorize(action auth.Action, resource string, subjects ...string) error {
	return s.node.authorize(&s.answers, &s.identity, action, resource, subjects...)
}

// mayKnow returns an error if a request names a stream by its number, and the client may not know of that stream.
func (s *session) mayKnow(stream uint64) error {
	if !s.node.byRules() {
		return nil
	}
	st := s.node.catalog.State().Streams[stream]
	if st == nil {
		return nil // the request will be told so
	}
	return s.authorize(auth.Describe, fmt.Sprintf("#%d", stream), st.Subjects...)
}

// metadata serves METADATA.
func (s *session) metadata(corr uint32, m *wire.Metadata) error {
	n := s.node
	state := n.catalog.State()
	if waits := int64(s.backlog()); waits > min(readAhead, n.config().backlog()) || waits > largeUnsent/2 && n.outbound.Load() > n.config().OutboundMemory {
		return &wire.Error{Code: wire.CodeOverloaded, Bits: wire.ErrorRetriable, RetryAfter: 10 * time.Millisecond,
			Message: fmt.Sprintf("%d bytes of answers wait for this client: read them before asking for more", waits)}
	}
	switch m.Select {
	case wire.SelectAll:
		if err := s.authorize(auth.Describe, ""); err != nil {
			return err
		}
		return s.topologyOf(corr, state, false, n.sees(&s.identity))
	case wire.SelectFilter:
		if err := wire.ValidFilter(m.Name); err != nil {
			return err
		}
		if err := s.authorize(auth.Read, "", m.Name); err != nil {
			return err
		}
		return s.topologyOf(corr, state, true, func(st *cluster.Stream) bool { return overlaps(st, m.Name) })
	case wire.SelectStream:
		if err := wire.ValidStreamName(m.Name); err != nil {
			return err
		}
		if err := s.authorize(auth.Describe, m.Name, subjectsOf(state, m.Name)...); err != nil {
			return err
		}
		st := state.Stream(m.Name)
		if st == nil {
			return cluster.UnknownStream(m.Name, "does not exist: create it, or see the list of streams")
		}
		return s.topologyOf(corr, state, true, func(other *cluster.Stream) bool { return other == st })
	}
	if err := wire.ValidSubject(m.Name); err != nil {
		return err
	}
	if err := s.authorize(auth.Publish, "", m.Name); err != nil {
		return err
	}
	st := state.StreamOf(m.Name)
	if st != nil && n.serves(st) {
		s.topology(corr, state, []*cluster.Stream{st})
		return nil
	}
	name, _, _ := strings.Cut(m.Name, ".")
	if st == nil {
		if !m.Create || !n.config().Dev {
			return &wire.Error{Code: wire.CodeUnknownStream,
				Message: fmt.Sprintf("no stream captures subject %q: create one, or run the node in dev mode", m.Name)}
		}
		if err := s.authorize(auth.CreateStream, name, newSubjects(name, nil)...); err != nil {
			return err
		}
	}
	return s.later(corr, func(ctx context.Context) (err error) {
		if st != nil {
			return n.startStream(ctx, st)
		}
		st, err = n.streamFor(ctx, m.Name, name)
		n.audit.acted(&s.identity, string(auth.CreateStream), name, "for a publish to "+m.Name, err)
		return err
	}, func() { s.topology(corr, n.catalog.State(), []*cluster.Stream{st}) })
}

// createStream serves STREAM_CREATE.
func (s *session) createStream(corr uint32, c *wire.CreateStream) error {
	if err := s.authorize(auth.CreateStream, c.Name, newSubjects(c.Name, c.Subjects)...); err != nil {
		return err
	}
	var st *cluster.Stream
	return s.later(corr, func(ctx context.Context) (err error) {
		st, err = s.node.createStream(ctx, cluster.StreamSpec{Name: c.Name, Subjects: c.Subjects,
			Partitions: c.Partitions, Replicas: c.Replicas, Retention: c.Retention, KeepLatest: c.KeepLatest})
		s.node.audit.acted(&s.identity, string(auth.CreateStream), c.Name,
			fmt.Sprintf("subjects %q, partitions %d, replicas %d, retention %+v, keep latest %d", c.Subjects, c.Partitions, c.Replicas, c.Retention, c.KeepLatest), err)
		return s.node.undecided(st != nil, err)
	}, func() { s.topology(corr, s.node.catalog.State(), []*cluster.Stream{st}) })
}

// undecided returns the error of a request that changes something. If the change may have been made, or partly says that a part of it was,
// the client is told so, and not to repeat the request: that would find the client's own stream in the way, or delete another stream of
// that name.
func (n *Node) undecided(partly bool, err error) error {
	mayBeDone := partly
	for _, open := range []error{context.Canceled, context.DeadlineExceeded, raft.ErrUnknownOutcome, raft.ErrFailed, raft.ErrClosed} {
		mayBeDone = mayBeDone || errors.Is(err, open)
	}
	if err == nil || !mayBeDone {
		return err
	}
	return &wire.Error{Code: wire.CodeUnknownOutcome,
		Message: "the change may have been made, or a part of it: look before you repeat it: " + n.wireError(err).Message}
}

// deleteStream serves STREAM_DELETE.
func (s *session) deleteStream(corr uint32, d *wire.DeleteStream) error {
	if err := s.authorize(auth.DeleteStream, d.Name, subjectsOf(s.node.catalog.State(), d.Name)...); err != nil {
		return err
	}
	return s.later(corr, func(ctx context.Context) error {
		st, err := s.node.catalog.DeleteStream(ctx, d.Name)
		deleted := err == nil
		if deleted && d.Purge {
			_, err = s.node.catalog.PurgeStream(ctx, st.ID)
		}
		s.node.audit.acted(&s.identity, string(auth.DeleteStream), d.Name, fmt.Sprintf("purge %t", d.Purge), err)
		return s.node.undecided(deleted, err)
	}, func() { s.out = wire.AppendEmpty(s.output(), wire.OpOK, corr) })
}

// topology answers with what the node knows of the streams, in as many frames as that takes.
func (s *session) topology(corr uint32, state *cluster.State, streams []*cluster.Stream) {
	s.out = s.appendTopology(s.output(), corr, state, streams, nil)
}

// appendTopology appends TOPOLOGY frames with the streams for this client. looked is passed to describe. It may be called off the loop.
func (s *session) appendTopology(b []byte, corr uint32, state *cluster.State, streams []*cluster.Stream, looked map[uint64]replicaState) []byte {
	return s.node.appendTopology(b, s.topologyVersion(), corr, state, streams, looked)
}

// topologyVersion is the version of the TOPOLOGY frames that the client gets.
func (s *session) topologyVersion() uint8 {
	if s.knowsReplicas() {
		return 1
	}
	return 0
}

func (n *Node) appendTopology(b []byte, version uint8, corr uint32, state *cluster.State, streams []*cluster.Stream, looked map[uint64]replicaState) []byte {
	t := wire.Topology{Version: version, MapVersion: state.MapVersion, Nodes: n.nodes(state), Streams: make([]wire.StreamInfo, 0, len(streams))}
	for _, st := range streams {
		t.Streams = append(t.Streams, n.describe(st, looked))
	}
	if n.outOfDate(t.Streams) {
		t.Nodes[0].Bits |= wire.NodeDraining // the first is this node
	}
	return t.AppendFrames(b, corr)
}

// describedHere is how many streams, subjects and partitions the loop describes by itself. That takes less than a turn.
const describedHere = 512

// topologyOf answers with the streams that match. If there are many, or other nodes have to be asked, another goroutine does the work. With
// confirm, the offsets are at least as high as when the request came, so that a reader can begin at the end.
func (s *session) topologyOf(corr uint32, state *cluster.State, confirm bool, match func(*cluster.Stream) bool) error {
	matching := func() (found []*cluster.Stream) {
		for _, st := range state.Living() {
			if match(st) {
				found = append(found, st)
			}
		}
		return found
	}
	size := len(state.Living())
	for i := 0; i < len(state.Living()) && size <= describedHere; i++ {
		st := state.Living()[i]
		size += len(st.Partitions) + len(st.Subjects)
	}
	long := size > describedHere
	switch {
	case !long && !s.node.clustered:
		s.topology(corr, state, matching())
		return nil
	case long && s.describing:
		return errDescribing
	}
	s.describing = s.describing || long
	var frames []byte
	err := s.later(corr, func(ctx context.Context) error {
		if long {
			defer s.loop.post(func() { s.describing = false })
		}
		streams := matching()
		looked := s.node.lookAt(ctx, streams, confirm)
		if long {
			select { // one at a time, as an answer may take megabytes
			case s.node.describing <- struct{}{}:
			case <-ctx.Done():
				return ctx.Err()
			}
			defer func() { <-s.node.describing }()
		}
		frames = s.appendTopology(nil, corr, state, streams, looked)
		return nil
	}, func() { s.write(frames) })
	if err != nil && long {
		s.describing = false
	}
	return err
}

// errTooManyRequests refuses the requests beyond MaxRequests that a client sends without waiting for answers.
var errTooManyRequests = &wire.Error{Code: wire.CodeOverloaded, Bits: wire.ErrorRetriable, RetryAfter: 10 * time.Millisecond,
	Message: "too many requests at once on this connection: wait for answers"}

// errDescribing refuses a request for many streams while the same connection waits for the answer to another one.
var errDescribing = &wire.Error{Code: wire.CodeOverloaded, Bits: wire.ErrorRetriable, RetryAfter: 10 * time.Millisecond,
	Message: "a list of many streams is being made for this connection: wait for it"}

// open serves OPEN.
func (s *session) open(corr uint32, o *wire.Open) error {
	if err := s.mayKnow(o.Stream); err != nil {
		return err
	}
	part, err := s.node.find(o.Stream, o.Partition)
	if err != nil {
		return err
	}
	st := part.stream()
	if now := s.node.catalog.State().Streams[o.Stream]; now != nil { // part takes over an update a moment later
		st = now
	}
	if st.Restoring {
		return restoringError(st)
	}
	if v := st.MapVersion; o.MapVersion != v {
		return &wire.Error{Code: wire.CodeStaleMap, Bits: wire.ErrorRetriable, Value: v,
			Message: fmt.Sprintf("map version %d of stream %q is out of date, the current one is %d: ask METADATA again", o.MapVersion, st.Name, v)}
	}
	if err := part.checkLeads(); err != nil {
		return err
	}
	if o.Producer != 0 && !s.node.catalog.Minted(o.Producer) {
		return &wire.Error{Code: wire.CodeProducerExpired,
			Message: fmt.Sprintf("this cluster has not given out the producer id %d: open with producer 0 to get one", o.Producer)}
	}
	if epoch, _, known := part.raft.NextSequence(o.Producer); known && o.Epoch < epoch {
		return &wire.Error{Code: wire.CodeProducerFenced,
			Message: fmt.Sprintf("producer %d has epoch %d here: another program has taken over from epoch %d", o.Producer, epoch, o.Epoch)}
	}
	p := &producer{session: s, corr: corr, part: part, id: o.Producer, epoch: o.Epoch}
	if !o.Idempotent || o.Producer != 0 {
		if err := s.converse(corr, p); err != nil {
			return err
		}
		s.opened(p)
		return nil
	}
	return s.later(corr, func(ctx context.Context) (err error) {
		p.id, err = s.node.catalog.MintProducer(ctx)
		return err
	}, func() {
		if part.gone.Load() { // since a moment ago, and session.forget has not seen this producer
			s.refuseRequest(corr, s.node.goneError(part))
			return
		}
		if err := s.converse(corr, p); err != nil {
			s.refuseRequest(corr, err)
			return
		}
		s.opened(p)
	})
}

// opened answers OPEN.
func (s *session) opened(p *producer) {
	p.opened = true
	s.loop.count.Producers.Add(1)
	a := wire.Opened{Producer: p.id, Epoch: p.epoch, LeaderEpoch: uint64(p.part.raft.Group().Term())}
	if epoch, next, known := p.part.raft.NextSequence(p.id); known && p.id != 0 && epoch == p.epoch {
		a.NextSequence = next
	}
	s.out = a.AppendTo(s.output(), p.corr)
}

// overlaps reports whether the stream captures a subject that filter matches.
func overlaps(st *cluster.Stream, filter string) bool {
	for _, f := range st.Subjects {
		if wire.Overlap(f, filter) {
			return true
		}
	}
	return false
}

// covers reports whether filter matches every subject the stream captures.
func covers(st *cluster.Stream, filter string) bool {
	for _, f := range st.Subjects {
		if !wire.Covers(filter, f) {
			return false
		}
	}
	return true
}
