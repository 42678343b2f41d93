package h2flow

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"time"

	"github.com/tidewire/tidewire/internal/network/link"
)

// requestCopies is how many copies of a large request the node holds at once: encoded and decoded, or decoded and as a
// batch.
const requestCopies = 2

// largeStallTimeout is the time in which a large request or answer must advance by a link.Piece, while others wait for
// its memory.
const largeStallTimeout = 4 * time.Second

// reserve checks that the call may have a request above OrdinaryBytes, and waits for its memory.
func (c *Call) reserve(ctx context.Context, size int) error {
	if err := c.CheckLarge(ctx, size); err != nil {
		return err
	}
	return c.awaitRequest(ctx, size)
}

// awaitRequest waits for the memory of a large request, and starts to watch its progress.
func (c *Call) awaitRequest(ctx context.Context, size int) error {
	c.reserved = true
	defer c.watchLarge()
	return c.transit.AwaitLarge(ctx, requestCopies*size)
}

// endRequest releases the reservation of a large request, if there is one.
func (c *Call) endRequest() {
	if c.reserved {
		c.reserved = false
		c.transit.EndLarge(c.requestBytes)
	}
}

// receiveLarge checks a large request whose length prefix has arrived, waits for its memory, and then lets the client
// send the rest.
func (c *Call) receiveLarge(ctx context.Context, r announced) error {
	if err := c.CheckLarge(ctx, r.size); err != nil {
		return err
	}
	if r.compressed { // gzip has the uncompressed size only at its end, so assume the worst
		r.size = LargestBytes
	}
	if err := c.awaitRequest(ctx, r.size); err != nil {
		return err
	}
	c.window.allowAnnounced()
	return nil
}

// watchLarge closes the connection if the client holds memory for large messages that others wait for, and hardly
// advances with sending its request or reading its answers. gRPC has no other way to drop a message that it has begun.
func (c *Call) watchLarge() {
	if c.watched.Swap(true) {
		return
	}
	arrived, announced := c.window.progress()
	sent := c.sent.Load()
	queued := c.queued.Load()
	time.AfterFunc(largeStallTimeout, func() {
		c.watched.Store(false)
		arrivedNow := c.window.position()
		sentNow := c.sent.Load()
		unfinished := arrivedNow < announced || sentNow < queued
		advanced := (arrivedNow - arrived) + (sentNow - sent)
		switch reserved, othersWait := c.transit.HasLarge(); {
		case othersWait && unfinished && advanced < link.Piece:
			_ = c.window.meter.Close()
		case reserved:
			// The call still holds memory for a large message, so it is checked again.
			c.watchLarge()
		}
	})
}

// KeepGzip is a decompressor for gRPC that leaves the work to Call.Receive, which first finds the memory for the result.
type KeepGzip struct{}

// Type implements grpc.Decompressor.
func (KeepGzip) Type() string { return "gzip" }

// Do implements grpc.Decompressor.
func (KeepGzip) Do(r io.Reader) ([]byte, error) { return io.ReadAll(r) }

// gzipMagic is how gzip data begin. No protobuf message begins like that: the first byte would be a tag with an invalid
// type.
const gzipMagic = "\x1f\x8b"

// unpack returns a request without its compression. The last four bytes of gzip have the size.
func (c *Call) unpack(ctx context.Context, b Body) (Body, error) {
	if !bytes.HasPrefix(b, []byte(gzipMagic)) || len(b) < 4 {
		return b, nil
	}
	size := int(binary.LittleEndian.Uint32(b[len(b)-4:]))
	if size > OrdinaryBytes {
		if err := c.reserve(ctx, size); err != nil {
			return nil, err
		}
	}
	out := bytes.NewBuffer(make([]byte, 0, size+bytes.MinRead))
	r, err := gzip.NewReader(bytes.NewReader(b))
	if err == nil {
		// The size in the trailer is only the client's claim. The limit stops data that inflates beyond the reserved
		// memory, and the extra byte reveals such data.
		_, err = out.ReadFrom(io.LimitReader(r, int64(size)+1))
	}
	if err != nil || out.Len() != size {
		return nil, fmt.Errorf("%w: it is not one whole member of gzip", ErrUndecodable)
	}
	return out.Bytes(), nil
}
