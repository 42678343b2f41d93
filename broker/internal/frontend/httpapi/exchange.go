package httpapi

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/broker/internal/memory"
	"github.com/tidewire/tidewire/internal/link"
	"github.com/tidewire/tidewire/internal/prose"
	"github.com/tidewire/tidewire/proto/wire"
)

// bodyTime is how long each link.Piece of a request body may take to arrive.
const bodyTime = time.Minute

// writePiece is how many bytes of an answer one write has, at most. The kernel buffers about as many.
const writePiece = 256 << 10

// exchange is one request with its answer.
type exchange struct {
	*Door
	conn net.Conn
	from calls.Call // without a method
	w    http.ResponseWriter
	r    *http.Request
	held *memory.Account // the body and the answer
	sent int             // bytes of the answer

	path  []string // the values of the names in the route's path
	query query
}

// pass calls serve if the gate lets a call of method pass. Its error is a *failure.
func (x *exchange) pass(ctx context.Context, method string, lasts bool, serve func(context.Context) error) error {
	began, c := time.Now(), x.from
	c.Method, c.Lasts = method, lasts
	_, err := x.gate.Turn(&c)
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
		code, err = f.code, f
	}
	x.gate.Observe(method, x.conn, began, code)
	return err
}

// change makes a call that stores a record.
func change[R, A any](x *exchange, method string, do func(context.Context, R) (A, error), r R) (answer A, err error) {
	err = x.pass(x.r.Context(), method, false, func(ctx context.Context) (err error) {
		c := calls.Of(ctx)
		c.Received(r)
		if answer, err = do(ctx, r); err != nil {
			return err
		}
		c.Served(r)
		return c.Sends(ctx, answer)
	})
	return answer, err
}

// read makes a call that reads records. The client pays for the part of the answer that sent returns.
func read[R, A proto.Message](x *exchange, method string, do func(context.Context, R) (A, error), r R, sent func(A) A) (answer A, err error) {
	err = x.pass(x.r.Context(), method, false, func(ctx context.Context) (err error) {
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
		return calls.Of(ctx).Sends(ctx, sent(answer))
	})
	return answer, err
}

// body returns the body of the request, which may have so many bytes. What it reads counts as memory until the request ends.
func (x *exchange) body(limit int64, lines bool, tooLarge error) (io.Reader, error) {
	b := &body{x: x, from: http.MaxBytesReader(x.w, x.r.Body, limit), tooLarge: tooLarge, limit: limit, lines: lines}
	if coding := x.r.Header.Get("Content-Encoding"); coding != "" && coding != "identity" {
		return nil, refusal(http.StatusUnsupportedMediaType, wire.CodeUnsupported, "the node decodes no Content-Encoding: send the body without it")
	}
	if x.r.ContentLength > limit {
		return nil, b.tooLarge
	}
	if x.r.ContentLength != 0 { // net/http removes the deadline at the end of a body; without a body, it would end the request
		_ = x.conn.SetReadDeadline(time.Now().Add(bodyTime))
	}
	return b, nil
}

type body struct {
	x        *exchange
	from     io.Reader
	tooLarge error
	limit    int64
	reserved bool
	lines    bool // each line is a record; otherwise the body is one
	record   int  // bytes of the last record so far
	arrived  int  // bytes since the deadline was set
}

func (b *body) Read(p []byte) (int, error) {
	if err := b.reserve(); err != nil {
		return 0, err
	}
	n, err := b.from.Read(p[:min(len(p), writePiece)])
	if i := bytes.LastIndexByte(p[:n], '\n'); b.lines && i >= 0 {
		b.record = n - i
	} else {
		b.record += n
	}
	if full := b.x.held.TakeForRequest(bodyCopies * int64(n)); full != nil {
		return 0, full
	}
	if b.arrived += n; b.arrived >= link.Piece && err == nil {
		b.arrived = 0
		_ = b.x.conn.SetReadDeadline(time.Now().Add(b.x.patience(bodyTime)))
	}
	_, large := errors.AsType[*http.MaxBytesError](err)
	switch {
	case err == nil, err == io.EOF:
		return n, err
	case large:
		return 0, b.tooLarge
	case errors.Is(err, os.ErrDeadlineExceeded):
		return 0, refusal(http.StatusRequestTimeout, wire.CodeIdle, fmt.Sprintf("neither the rest of the body nor 64 KiB of it have arrived within %s", prose.Duration(b.x.patience(bodyTime))))
	}
	return 0, malformed("the body has not arrived whole: %v", err)
}

// allowTime gives the client time to take so many bytes. Package web counts its own time from the beginning of the request.
func (x *exchange) allowTime(bytes int) {
	_ = x.conn.SetWriteDeadline(time.Now().Add(link.Allow(bytes, x.patience(x.env.Config().SlowConsumerTimeout))))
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

// send writes a part of the answer. Its deadline includes the time for the bytes before it that the kernel may still hold.
func (x *exchange) send(b []byte) error {
	for piece := range slices.Chunk(b, writePiece) {
		before := x.sent
		if x.sent += len(piece); x.sent/link.Piece > before/link.Piece {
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
	_, err := x.w.Write(b)
	return err
}
