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
	// usualKeepalive is shorter than the time after which proxies close a silent connection.
	usualKeepalive = 15 * time.Second
	// longestKeepalive bounds how long the node does not write to a client that has vanished.
	longestKeepalive = time.Minute
	// lastWordTime is how long a client has to take the rest when its call has ended.
	lastWordTime = time.Second
	// readyTime is how long a request waits at least for the positions at which it begins. With a longer keepalive it waits for that.
	readyTime = 5 * time.Second
	// idleBuffer is the largest buffer that a reader keeps between two responses.
	idleBuffer = 2 << 10
	// slowRetry is how many seconds an EventSource waits after a failure that is likely to come again.
	slowRetry = 10
)

var errNotReady = &wire.Error{Code: wire.CodeNotLeader, Bits: wire.ErrorRetriable, RetryAfter: time.Second,
	Message: "a partition that the filter matches does not say where reading begins: try again, or see `tidewire why`"}

// events is an answer of server-sent events. Each event has the id with which reading continues after it.
type events struct {
	*exchange
	call   context.Context // ends with the call; nil before the node has accepted the client
	begun  bool            // the header is sent
	ready  bool            // the event of that name is sent
	broken bool            // a write has failed
	late   *time.Timer     // ends a call that does not get ready
	at     positions
	saved  map[int64]bool // the times in the client's id: a position that still has one may be unchecked
	buffer []byte
}

// follow sends the records that a filter matches as server-sent events, until the client goes.
func follow(x *exchange) error {
	first, err := followRequest(x)
	if err != nil {
		return err
	}
	e := &events{exchange: x, at: slices.Clone(first.Positions), saved: make(map[int64]bool)}
	for _, p := range e.at {
		e.saved[millis(p.ValidTime)] = true
		e.saved[millis(x.records.ValidHere(p))] = true
	}
	ctx, cancel := context.WithCancelCause(x.r.Context())
	defer cancel(nil)
	e.late = time.AfterFunc(max(first.PositionsInterval.AsDuration(), readyTime), func() { cancel(errNotReady) })
	defer e.late.Stop()
	err = x.pass(ctx, logv1.LogService_ConsumeStream_FullMethodName, true, func(ctx context.Context) error {
		e.allowed(ctx)
		return x.records.Follow(ctx, records.Reader{First: first, Opened: func(string) error { return nil }, Send: e.send})
	})
	if e.broken || x.r.Context().Err() != nil {
		return nil
	}
	f := x.failureOf(cmp.Or(context.Cause(ctx), err))
	// An EventSource gives up for good at any status but 200, so it gets a passing failure as an event.
	passes := f.retryAfter > 0 || f.status >= http.StatusInternalServerError
	if !e.begun && (!passes || !strings.Contains(x.r.Header.Get("Accept"), "text/event-stream")) {
		return f
	}
	x.gate.Refused(&x.from, f.Reason, f.Message, f.about)
	e.start()
	_ = e.write(fmt.Appendf(nil, "retry: %d\nevent: failure\ndata: %s\n", 1000*cmp.Or(f.retryAfter, slowRetry), jsonLine(f)))
	return nil
}

func followRequest(x *exchange) (r *logv1.ConsumeStreamRequest, err error) {
	q := &x.query
	r = &logv1.ConsumeStreamRequest{Filter: x.path[0], Start: q.start(), PositionsInterval: cmp.Or(q.duration("keepalive"), durationpb.New(usualKeepalive))}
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

// allowed sees to it that a client that does not read keeps no call that has ended, nor a node that stops.
func (e *events) allowed(call context.Context) {
	e.call = call
	e.w.Header().Set("Connection", "close") // the deadline must not meet a later request
	context.AfterFunc(call, func() { _ = e.conn.SetWriteDeadline(time.Now().Add(lastWordTime)) })
}

// start sends the header, unless it is sent.
func (e *events) start() {
	if !e.begun {
		e.begun = true
		e.w.Header().Set("X-Accel-Buffering", "no") // otherwise nginx holds events back
		e.begin(http.StatusOK, "text/event-stream; charset=utf-8")
	}
}

// send turns a response into events. A response with positions comes before the first record.
func (e *events) send(r *logv1.ConsumeStreamResponse) error {
	if err := e.barred(); err != nil { // the settings may have changed
		return err
	}
	for _, record := range r.Records {
		p := e.at.pass(record)
		if e.saved[millis(p.ValidTime)] { // a record comes only after the check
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
			e.late.Stop()
			e.at = r.Positions
			e.ready = true
			fields = []byte("retry: 1000\nevent: ready\ndata: {}\n")
		default: // an id without data is no event for the page, and keeps the connection alive
			e.at = r.Positions
		}
		if err := e.event(func(b []byte) []byte { return append(b, fields...) }); err != nil {
			return err
		}
	}
	if cap(e.buffer) > idleBuffer {
		e.buffer = nil
	}
	return e.wrote(http.NewResponseController(e.w).Flush())
}

// record writes the event of a record.
func (e *events) record(r *logv1.Record) error {
	if size := len(r.Value); size >= memory.LargeBytes {
		if err := e.held.AwaitLarge(e.call, (answerCopies-1)*size); err != nil { // the record itself is prefetched
			return err
		}
		defer e.held.EndLarge(0)
	}
	return e.event(func(b []byte) []byte { return appendRecord(append(b, "data: "...), r) })
}

// event writes the present id, and the lines that fields appends.
func (e *events) event(fields func([]byte) []byte) error {
	const name = "id: "
	e.at.align(e.saved)
	b := e.at.appendID(append(e.buffer[:0], name...))
	if len(b) > len(name)+mostIDBytes {
		return errLongID
	}
	b = append(fields(append(b, '\n')), '\n')
	if cap(b) <= 2*mostIDBytes {
		e.buffer = b
	}
	e.start()
	for piece := range slices.Chunk(b, writePiece) {
		e.allowTime(len(piece))
		if e.call.Err() != nil { // checked after allowTime, which may have replaced the deadline of allowed
			_ = e.conn.SetWriteDeadline(time.Now().Add(lastWordTime))
			e.broken = &piece[0] != &b[0] // a further event would continue this one
			return context.Cause(e.call)
		}
		if err := e.wrote(e.write(piece)); err != nil {
			return err
		}
	}
	return nil
}

// wrote notes the result of a write. A client that has gone or does not read has cancelled its call.
func (e *events) wrote(err error) error {
	e.broken = err != nil
	if e.broken {
		return context.Canceled
	}
	return nil
}
