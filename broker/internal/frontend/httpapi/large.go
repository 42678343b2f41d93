package httpapi

import (
	"bytes"
	"context"
	"errors"
	"io"
	"time"

	"github.com/tidewire/tidewire/broker/internal/memory"
	"github.com/tidewire/tidewire/proto/wire"
)

// How often the node holds the bytes of a record at once.
const (
	bodyCopies   = 2 // as the body, and in a batch
	answerCopies = 3 // as a record, and in JSON with base64
)

// largeWait is how long a large body waits for memory.
const largeWait = time.Minute

// value returns the body as the value of a record with this subject, for a call of method. It reads nothing from an
// unknown sender, or of a body that is too large for the stream.
func (x *exchange) value(method, subject string) ([]byte, error) {
	began, c := time.Now(), x.from
	c.Method = method
	if err := x.gate.Authenticate(x.r.Context(), c, true); err != nil {
		return nil, x.finish(method, began, err)
	}
	size, limit := x.r.ContentLength, x.records.RecordLimit(subject).Bytes()
	if size > int64(limit) && x.env.Catalog.Confirm(x.r.Context()) == nil { // another node may have raised it just now
		limit = x.records.RecordLimit(subject).Bytes()
	}
	var value bytes.Buffer
	from, err := x.body(int64(limit), false, errOverLimit)
	if err == nil {
		_, err = from.Read(nil) // a large body waits for its memory
	}
	if err == nil || err == io.EOF {
		value.Grow(int(max(size, 0)) + bytes.MinRead)
		_, err = value.ReadFrom(from)
	}
	if err == errOverLimit {
		err = x.pass(x.r.Context(), method, false, func(ctx context.Context) error {
			return x.records.RefuseSize(ctx, subject, wire.RecordLimit(limit), max(int(size), limit+1))
		})
	}
	return value.Bytes(), err
}

var errOverLimit = errors.New("the body exceeds the limit of the stream")

// reserve waits for the memory of the rest of the body, as soon as a record in it may be large. TCP holds the client back
// meanwhile.
func (b *body) reserve() error {
	x, size := b.x, b.x.r.ContentLength
	large := b.record >= memory.LargeBytes || !b.lines && (size >= 0 || b.record >= writePiece)
	if size < 0 {
		size = b.limit
	}
	if b.reserved || !large || size < memory.LargeBytes {
		return nil
	}
	b.reserved = true
	ctx, cancel := context.WithTimeout(x.r.Context(), largeWait)
	defer cancel()
	err := x.held.AwaitLarge(ctx, int(bodyCopies*(size+writePiece)))
	_ = x.conn.SetReadDeadline(time.Now().Add(x.patience(bodyTime)))
	return err
}

// patience shortens the time that the client has for a piece, if others wait for the request's memory.
func (x *exchange) patience(usual time.Duration) time.Duration {
	if _, blocks := x.held.HasLarge(); blocks {
		return usual / 8
	}
	return usual
}
