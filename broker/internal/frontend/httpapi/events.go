package httpapi

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/frontend/records"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

const (
	// defaultKeepalive is shorter than the time after which proxies close a silent connection.
	defaultKeepalive = 15 * time.Second
	// longestKeepalive bounds how long the node does not write to a client that has vanished.
	longestKeepalive = time.Minute
	// finalWriteTimeout is how long a client has to read the rest of the response after its call has ended.
	finalWriteTimeout = time.Second
	// minReadyTimeout is how long a request waits at least for the positions at which it begins. With a longer
	// keepalive it waits for that.
	minReadyTimeout = 5 * time.Second
	// idleBuffer is the largest buffer that a reader keeps between two responses.
	idleBuffer = 2 << 10
	// slowRetry is how many seconds an EventSource waits after a failure that is likely to come again.
	slowRetry = 10
)

var errNotReady = &wire.Error{
	Code:       wire.CodeNotLeader,
	Bits:       wire.ErrorRetriable,
	RetryAfter: time.Second,
	Message:    "a partition that the filter matches does not say where reading begins: try again, or see `tidewire why`",
}

// eventStream is a response of server-sent events. Each event has the id with which reading continues after it
// (eventid.go). The first event is "ready". Then come the records, a "gap" for records that the client cannot get, and at
// last perhaps a "failure".
type eventStream struct {
	*exchange
	call       context.Context // ends with the call; nil before the node has accepted the client
	headerSent bool            // the header is sent
	ready      bool            // the event "ready" is sent
	broken     bool            // a write has failed
	readyTimer *time.Timer     // ends a call that does not get ready
	position   positions       // where reading continues after the last event
	savedTimes map[int64]bool  // the times in the client's id: a position that still has one may be unchecked
	buffer     []byte
}

// follow sends the records that a filter matches as server-sent events, until the client goes.
func follow(x *exchange) error {
	first, err := followRequest(x)
	if err != nil {
		return err
	}
	e := &eventStream{exchange: x, position: slices.Clone(first.Positions), savedTimes: make(map[int64]bool)}
	for _, p := range e.position {
		e.savedTimes[millis(p.ValidTime)] = true
		e.savedTimes[millis(x.records.LocalValidTime(p))] = true
	}
	ctx, cancel := context.WithCancelCause(x.r.Context())
	defer cancel(nil)
	e.readyTimer = time.AfterFunc(max(first.PositionsInterval.AsDuration(), minReadyTimeout), func() { cancel(errNotReady) })
	defer e.readyTimer.Stop()
	err = x.runCall(ctx, logv1.LogService_ConsumeStream_FullMethodName, longLived, func(ctx context.Context) error {
		e.attach(ctx)
		return x.records.Follow(ctx, records.Reader{First: first, Opened: func(string) error { return nil }, Send: e.send})
	})
	if e.broken || x.r.Context().Err() != nil {
		return nil
	}
	f := x.failureOf(cmp.Or(context.Cause(ctx), err))
	// An EventSource gives up for good at any status but 200, so it gets a temporary failure as an event.
	temporary := f.retryAfter > 0 || f.status >= http.StatusInternalServerError
	if !e.headerSent && (!temporary || !strings.Contains(x.r.Header.Get("Accept"), "text/event-stream")) {
		return f
	}
	x.gate.Refused(&x.from, f.Reason, f.Message, f.about)
	e.start()
	retryMillis := 1000 * cmp.Or(f.retryAfter, slowRetry)
	_ = e.write(fmt.Appendf(nil, "retry: %d\nevent: failure\ndata: %s\n", retryMillis, jsonLine(f)))
	return nil
}

// followRequest builds the first request of a ConsumeStream from the path, the query and the last event id.
func followRequest(x *exchange) (r *logv1.ConsumeStreamRequest, err error) {
	q := &x.query
	r = &logv1.ConsumeStreamRequest{
		Filter:            x.path[0],
		Start:             q.start(),
		PositionsInterval: cmp.Or(q.duration("keepalive"), durationpb.New(defaultKeepalive)),
	}
	if r.PositionsInterval.AsDuration() > longestKeepalive {
		q.refuse("keepalive", "must be at most 1m")
	}
	// An EventSource that connects again repeats its URL, so the header counts more than the query.
	if id := cmp.Or(x.r.Header.Get("Last-Event-ID"), q.Get("last_event_id")); id != "" {
		r.Start = &logv1.Start{From: &logv1.Start_First{First: true}}
		r.Positions, err = parseID(id)
	}
	return r, cmp.Or(q.err, err)
}

// attach ties the response to an accepted call. When the call ends, writes get a short deadline, so that a client that
// does not read cannot hold up the call or a node that stops.
func (e *eventStream) attach(call context.Context) {
	e.call = call
	// The short write deadline stays on the connection, so a later request must not reuse it.
	e.w.Header().Set("Connection", "close")
	context.AfterFunc(call, func() { _ = e.conn.SetWriteDeadline(time.Now().Add(finalWriteTimeout)) })
}

// start sends the header, unless it is sent.
func (e *eventStream) start() {
	if !e.headerSent {
		e.headerSent = true
		e.w.Header().Set("X-Accel-Buffering", "no") // otherwise nginx holds events back
		e.begin(http.StatusOK, "text/event-stream; charset=utf-8")
	}
}

// send turns a response into events. A response with positions comes before the first record.
func (e *eventStream) send(r *logv1.ConsumeStreamResponse) error {
	if err := e.checkAllowed(); err != nil { // the settings may have changed
		return err
	}
	for _, record := range r.Records {
		p := e.position.advance(record)
		if e.savedTimes[millis(p.ValidTime)] { // a record proves that the node has checked the saved position
			p.ValidTime = nil
		}
		p.ValidTime = e.records.ValidTime(p.StreamId, p.ValidTime, record.StoredTime.AsTime())
		if p.StreamCreateTime == nil {
			p.StreamCreateTime = e.records.CreateTime(p.StreamId)
		}
		if err := e.record(record); err != nil {
			return err
		}
	}
	if len(r.Records) == 0 {
		var fields []byte
		switch p := r.Problem; {
		case p != nil:
			gap := failure{Reason: p.Reason, Message: p.Message, ID: p.Id, Stream: p.Stream}
			if p.Place != nil {
				gap.Partition = new(p.GetPartition())
			}
			if p.Offset > 0 {
				gap.NextOffset = &p.Offset
			}
			fields = fmt.Appendf(nil, "event: gap\ndata: %s", jsonLine(gap))
		case !e.ready:
			// This is the first report of positions. From now on, the client has an id with which it can continue.
			e.readyTimer.Stop()
			e.position = r.Positions
			e.ready = true
			fields = []byte("retry: 1000\nevent: ready\ndata: {}\n")
		default: // an id without data is no event for the page, and keeps the connection alive
			e.position = r.Positions
		}
		if err := e.event(func(b []byte) []byte { return append(b, fields...) }); err != nil {
			return err
		}
	}
	if cap(e.buffer) > idleBuffer {
		e.buffer = nil
	}
	return e.noteWrite(http.NewResponseController(e.w).Flush())
}

// record writes the event of a record.
func (e *eventStream) record(r *logv1.Record) error {
	if size := len(r.Value); size >= memory.LargeBytes {
		if err := e.held.AwaitLarge(e.call, (answerCopies-1)*size); err != nil { // the record itself is prefetched
			return err
		}
		defer e.held.EndLarge(0)
	}
	return e.event(func(b []byte) []byte { return appendRecord(append(b, "data: "...), r) })
}

// event writes the present id, and the lines that fields appends.
func (e *eventStream) event(fields func([]byte) []byte) error {
	const name = "id: "
	e.position.align(e.savedTimes)
	b := e.position.appendID(append(e.buffer[:0], name...))
	if len(b) > len(name)+maxIDBytes {
		return errLongID
	}
	b = append(fields(append(b, '\n')), '\n')
	if cap(b) <= 2*maxIDBytes {
		e.buffer = b
	}
	e.start()
	for piece := range slices.Chunk(b, writePiece) {
		e.allowTime(len(piece))
		if e.call.Err() != nil {
			// The context is checked after allowTime, which may have replaced the short deadline that attach sets when
			// the call ends.
			_ = e.conn.SetWriteDeadline(time.Now().Add(finalWriteTimeout))
			partlyWritten := &piece[0] != &b[0]
			e.broken = partlyWritten // the client would take a further event for the rest of this one
			return context.Cause(e.call)
		}
		if err := e.noteWrite(e.write(piece)); err != nil {
			return err
		}
	}
	return nil
}

// noteWrite notes the result of a write. After a failure, the client has disconnected or does not read, which counts as
// cancelling its call.
func (e *eventStream) noteWrite(err error) error {
	e.broken = err != nil
	if e.broken {
		return context.Canceled
	}
	return nil
}
