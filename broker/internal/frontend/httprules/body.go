package httprules

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/internal/network/link"
	"github.com/tidewire/tidewire/internal/text/prose"
	"github.com/tidewire/tidewire/proto/wire"
)

const (
	// bodyTime is how long each link.Piece of a request body may take to arrive.
	bodyTime = time.Minute
	// largeWait is how long a large body waits for memory.
	largeWait = time.Minute
	// readPiece is how many bytes of a body one read takes, at most.
	readPiece = 256 << 10
	// bodyCopies is how many copies of a record's bytes the node holds at once: the body, and the batch.
	bodyCopies = 2
)

// Body is the unread part of a request with records. Reading it counts as memory until the caller closes Held.
type Body struct {
	Conn    net.Conn
	Writer  http.ResponseWriter
	Request *http.Request
	Size    int64 // of the unread part, in bytes; negative if the client has not announced it
	Held    *memory.Account
}

// ErrOverLimit is the error of Value for a body that is too large.
var ErrOverLimit = errors.New("the body exceeds the limit of the stream")

// Refusal is an error of HTTP itself, which has its own status.
type Refusal struct {
	Status int
	Code   wire.Code
	Why    string
}

func (r *Refusal) Error() string { return r.Why }

// Value returns the body as the value of one record. It reads nothing if Size exceeds the limit.
//
// Errors: ErrOverLimit; *Refusal; *memory.FullError; *wire.Error.
func (b Body) Value(limit wire.RecordLimit) ([]byte, error) {
	var value bytes.Buffer
	const lines = false
	from, err := b.open(int64(limit.Bytes()), lines, ErrOverLimit)
	if err == nil {
		_, err = from.Read(nil) // a large body waits for its memory
	}
	if err == nil || err == io.EOF {
		value.Grow(int(max(b.Size, 0)) + bytes.MinRead)
		_, err = value.ReadFrom(from)
	}
	return value.Bytes(), err
}

// Lines returns a reader for a body with one record in each line. A body above limit bytes fails with tooLarge.
func (b Body) Lines(limit int64, tooLarge error) (io.Reader, error) {
	const lines = true
	return b.open(limit, lines, tooLarge)
}

func (b Body) open(limit int64, lines bool, tooLarge error) (io.Reader, error) {
	if coding := b.Request.Header.Get("Content-Encoding"); coding != "" && coding != "identity" {
		return nil, &Refusal{
			Status: http.StatusUnsupportedMediaType,
			Code:   wire.CodeUnsupported,
			Why:    "the node decodes no Content-Encoding: send the body without it",
		}
	}
	if b.Size > limit {
		return nil, tooLarge
	}
	r := &bodyReader{
		Body:     b,
		from:     http.MaxBytesReader(b.Writer, b.Request.Body, limit),
		tooLarge: tooLarge,
		limit:    limit,
		lines:    lines,
	}
	if b.Size != 0 { // net/http removes the deadline at the end of a body; without a body, it would end the request
		r.allowTime()
	}
	return r, nil
}

// bodyReader reads a request body. It charges the bytes to the memory budget, and renews the deadline as they arrive.
type bodyReader struct {
	Body
	from     io.Reader
	tooLarge error
	limit    int64
	reserved bool
	lines    bool      // each line is a record; otherwise the body is one
	record   int       // bytes of the last record so far
	arrived  int       // bytes since the deadline was set
	since    time.Time // when that was
}

func (b *bodyReader) Read(p []byte) (int, error) {
	if err := b.reserve(); err != nil {
		return 0, err
	}
	stop := b.Held.Hurry(b.since, bodyTime, b.Conn.SetReadDeadline)
	n, err := b.from.Read(p[:min(len(p), readPiece)])
	stop()
	if i := bytes.LastIndexByte(p[:n], '\n'); b.lines && i >= 0 {
		b.record = n - i
	} else {
		b.record += n
	}
	if full := b.Held.TakeForRequest(bodyCopies * int64(n)); full != nil {
		return 0, full
	}
	b.arrived += n
	if b.arrived >= link.Piece && err == nil {
		b.arrived = 0
		b.allowTime()
	}
	_, large := errors.AsType[*http.MaxBytesError](err)
	switch {
	case err == nil, err == io.EOF:
		return n, err
	case large:
		return 0, b.tooLarge
	case errors.Is(err, os.ErrDeadlineExceeded):
		return 0, &Refusal{
			Status: http.StatusRequestTimeout,
			Code:   wire.CodeIdle,
			Why: "neither the rest of the body nor 64 KiB of it have arrived within " +
				prose.Duration(min(time.Since(b.since).Truncate(time.Second), bodyTime)),
		}
	}
	return 0, &wire.Error{Code: wire.CodeMalformed, Message: fmt.Sprintf("the body has not arrived whole: %v", err)}
}

// reserve waits for the memory of the rest of the body, as soon as a record in it may be large. TCP holds the client
// back meanwhile.
func (b *bodyReader) reserve() error {
	size := b.Size
	largeValue := !b.lines && (size >= 0 || b.record >= readPiece)
	large := b.record >= memory.LargeBytes || largeValue
	if size < 0 {
		size = b.limit
	}
	if b.reserved || !large || size < memory.LargeBytes {
		return nil
	}
	b.reserved = true
	ctx, cancel := context.WithTimeout(b.Request.Context(), largeWait)
	defer cancel()
	err := b.Held.AwaitLarge(ctx, int(bodyCopies*(size+readPiece)))
	b.allowTime()
	_ = b.Conn.SetWriteDeadline(b.since.Add(bodyTime)) // the first read may send "100 Continue"
	return err
}

// allowTime gives the client time to send the next piece.
func (b *bodyReader) allowTime() {
	b.since = time.Now()
	_ = b.Conn.SetReadDeadline(b.since.Add(bodyTime))
}
