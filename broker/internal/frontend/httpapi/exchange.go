package httpapi

import (
	"bytes"
	"context"
	"encoding/json"
	"net"
	"net/http"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/broker/internal/frontend/httprules"
	"github.com/tidewire/tidewire/internal/network/link"
)

// writePiece is how many bytes of an answer one write has, at most. The kernel buffers about as many.
const writePiece = 256 << 10

// exchange is one HTTP request and its response.
type exchange struct {
	*Server
	conn net.Conn
	from calls.Call // the sender, as a template for calls to the gate; it has no method
	w    http.ResponseWriter
	r    *http.Request
	held *memory.Account // the body and the answer
	sent int             // bytes of the answer

	allowedSince time.Time     // of the last allowTime
	allowed      time.Duration // the time that it allowed

	path  []string // the values of the names in the route's path
	query query
}

// The values of the argument streaming of runCall.
const (
	longLived  = true // a stream, without a deadline
	shortLived = false
)

// runCall runs serve as a call of a gRPC method, through the gate's rate limit and authentication. Its error is a
// *failure.
func (x *exchange) runCall(ctx context.Context, method string, streaming bool, serve func(context.Context) error) error {
	began := time.Now()
	c := x.from
	c.Method = method
	c.Streaming = streaming
	_, err := x.gate.AwaitRateLimit(&c)
	if err == nil {
		err = x.gate.Serve(ctx, &c, serve)
	}
	return x.finish(method, began, err)
}

// finish counts a call that has ended.
func (x *exchange) finish(method string, began time.Time, err error) error {
	code := codes.OK
	if err != nil {
		f := x.failureOf(err)
		code = f.code
		err = f
	}
	x.gate.Observe(method, x.conn, began, code)
	return err
}

// writeCall runs do as a call that stores a record, and counts it for the client.
func writeCall[R, A any](x *exchange, method string, do func(context.Context, R) (A, error), r R) (answer A, err error) {
	err = x.runCall(x.r.Context(), method, shortLived, func(ctx context.Context) (err error) {
		c := calls.Of(ctx)
		c.Received(r)
		answer, err = do(ctx, r)
		if err != nil {
			return err
		}
		c.Served(r)
		return c.ChargeAnswer(ctx, answer)
	})
	return answer, err
}

// readCall runs do as a call that reads records. sent returns the part of the answer that the client gets, and only
// that is charged to its quota.
func readCall[R, A proto.Message](
	x *exchange, method string, do func(context.Context, R) (A, error), r R, sent func(A) A,
) (answer A, err error) {
	err = x.runCall(x.r.Context(), method, shortLived, func(ctx context.Context) (err error) {
		answer, err = memory.ReadLarge(ctx, x.held, answerCopies, func() (A, int, error) {
			answer, err := do(ctx, r)
			return answer, proto.Size(answer), err
		})
		if err == nil {
			err = x.held.Take(max(0, int64(proto.Size(answer))-x.held.Held()))
		}
		if err != nil {
			return err
		}
		calls.Of(ctx).Served(r)
		return calls.Of(ctx).ChargeAnswer(ctx, sent(answer))
	})
	return answer, err
}

// body returns the body of the request. What is read of it counts as memory until the request ends.
func (x *exchange) body() httprules.Body {
	return httprules.Body{Conn: x.conn, Writer: x.w, Request: x.r, Size: x.r.ContentLength, Held: x.held}
}

// allowTime gives the client time to take so many bytes. Package web counts its own time from the beginning of the
// request.
func (x *exchange) allowTime(bytes int) {
	x.allowedSince = time.Now()
	x.allowed = link.Allow(bytes, x.env.Config().SlowConsumerTimeout)
	_ = x.conn.SetWriteDeadline(x.allowedSince.Add(x.allowed))
}

// begin sends the header of the answer.
func (x *exchange) begin(status int, contentType string) {
	x.allowTime(0)
	if contentType != "" {
		x.w.Header().Set("Content-Type", contentType)
	}
	x.w.WriteHeader(status)
}

// answer sends an object as one line of JSON.
func (x *exchange) answer(status int, object any) {
	x.begin(status, "application/json")
	_ = x.send(jsonLine(object)) // the client may have gone
}

// jsonLine encodes an object, with a newline after it.
func jsonLine(object any) []byte {
	var line bytes.Buffer
	enc := json.NewEncoder(&line)
	enc.SetEscapeHTML(false) // filters have >
	_ = enc.Encode(object)   // all objects of this package encode
	return line.Bytes()
}

// send writes a part of the answer. Its deadline includes the time for the bytes before it that the kernel may still
// hold.
func (x *exchange) send(b []byte) error {
	for piece := range slices.Chunk(b, writePiece) {
		before := x.sent
		x.sent += len(piece)
		if x.sent/link.Piece > before/link.Piece {
			x.allowTime(min(x.sent, writePiece))
		}
		if err := x.write(piece); err != nil {
			return err
		}
	}
	return nil
}

// write sends a part of the answer, and counts it as memory until the client has taken it.
func (x *exchange) write(b []byte) error {
	x.held.Add(int64(len(b)))
	defer x.held.Add(-int64(len(b)))
	// The deadline comes sooner if others wait for the memory.
	stop := x.held.Hurry(x.allowedSince, x.allowed, x.conn.SetWriteDeadline)
	defer stop()
	_, err := x.w.Write(b)
	return err
}
