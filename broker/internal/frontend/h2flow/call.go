package h2flow

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/stats"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

// Call accounts for the memory of one gRPC call, from its first frame to its last. Only memory limits how many calls a
// connection has: at HTTP/2's own limit, clients would wait without any error.
type Call struct {
	// CheckLarge returns an error unless the call may have a request of this size, which is above OrdinaryBytes. Set it
	// before Receive.
	CheckLarge func(ctx context.Context, size int) error

	state *memory.Account // for the call itself
	// requests from their first byte until the handler wants the next one, and answers until they are written
	transit *memory.Account
	window  window

	refused      chan struct{} // closed when there is no memory for a DATA frame
	refusal      error         // the error of the refusal; set before refused is closed
	frames       atomic.Int64  // DATA frames that have arrived since the last complete request
	queued       atomic.Int64  // bytes of answers that gRPC has taken
	sent         atomic.Int64  // the part of queued that was written to the socket
	watched      atomic.Bool   // the timer of watchLarge is running
	reserved     bool          // the request that is being received has memory for large messages
	requestBytes int64         // size of the last request; only the goroutine that receives uses it
}

// About how many bytes a call keeps.
const (
	frameBytes   = 64  // for each frame of an unfinished request, besides its data
	elementBytes = 128 // for each message and each element of a list in a request, besides its encoding
	prefixBytes  = 5   // before each message on the wire
)

const (
	// freeCalls is how many calls a connection may always have. So an operator can reach a node whose memory is used up.
	freeCalls = 2
	// smallAnswer is the size up to which an answer is sent even without memory for it, because it may report that
	// something was stored.
	smallAnswer = 16 << 10
)

// sizeOfCall returns about how many bytes a call with these headers keeps.
func sizeOfCall(header metadata.MD) int64 {
	size := memory.CallBytes
	for name, values := range header {
		for _, v := range values {
			size += len(name) + len(v)
		}
	}
	return int64(size)
}

type callKey struct{}

// WithCall returns a context for CallOf.
func WithCall(ctx context.Context, c *Call) context.Context {
	return context.WithValue(ctx, callKey{}, c)
}

// CallOf returns the call from its context; nil if it is one of the console.
func CallOf(ctx context.Context) *Call {
	c, _ := ctx.Value(callKey{}).(*Call)
	return c
}

// chargeFrame charges a DATA frame with this many bytes of requests. If there is no memory, it returns false, and the
// call gets no more requests. Only the goroutine that reads the connection calls it.
func (c *Call) chargeFrame(bytes int) bool {
	if c.refusal != nil {
		return false
	}
	c.refusal = c.transit.Take(int64(bytes + frameBytes))
	if c.refusal != nil {
		close(c.refused)
		return false
	}
	c.frames.Add(1)
	return true
}

// ErrUndecodable refuses a request that is not a valid message.
var ErrUndecodable = errors.New("request: cannot be read")

var errStalled = status.Errorf(codes.DeadlineExceeded, "the request is incomplete, and has stalled for %s", calls.Deadline)

// minArrival is how many bytes of a request must arrive within calls.Deadline. It is low, because several calls may
// share a slow link.
const minArrival = 8 << 10

// Receive reads and decodes the next request. take is gRPC's function that receives a message. late is a ticker, or
// nil: between two of its ticks, minArrival bytes of the request must arrive.
func (c *Call) Receive(ctx context.Context, take func(any) error, request proto.Message, late <-chan time.Time) error {
	// The handler asks for the next request, so it is done with the previous one.
	c.transit.Add(-c.requestBytes)
	c.requestBytes = 0
	select {
	case <-c.refused:
		return c.refusal
	default:
	}
	c.window.noteHandlerWaits()
	var b Body
	taken := make(chan error, 1)
	// take blocks, and await has to watch for refusals and stalls meanwhile. The goroutine ends with the call at the
	// latest.
	go func() { taken <- take(&b) }()
	defer c.endRequest()
	err := c.await(ctx, taken, late)
	if err != nil {
		return err
	}
	b, err = c.unpack(ctx, b)
	if err != nil {
		return err
	}
	size := int64(len(b)) + elementBytes*countElements(b, request.ProtoReflect().Descriptor())
	if err := c.transit.TakeForRequest(size); err != nil {
		return err
	}
	c.requestBytes = size
	if err := proto.Unmarshal(b, request); err != nil { // for example, a name in it is not UTF-8
		return fmt.Errorf("%w: %v", ErrUndecodable, err)
	}
	return nil
}

// await waits until gRPC has received the request. Meanwhile it reserves the memory of a large request, and checks at
// each tick of late that the request makes progress.
func (c *Call) await(ctx context.Context, taken <-chan error, late <-chan time.Time) error {
	for before := int64(0); ; before = c.window.position() {
		select {
		case err := <-taken:
			return err
		case <-c.refused:
			return c.refusal
		case r := <-c.window.large:
			if err := c.receiveLarge(ctx, r); err != nil {
				return err
			}
			select {
			case <-late: // drop a tick: the node has caused that wait, not the client
			default:
			}
		case <-late:
			if c.window.position()-before < minArrival {
				return errStalled
			}
		}
	}
}

// countElements counts the messages and list elements in an encoded message. Each needs far more memory when decoded
// than the two bytes that can encode it.
func countElements(b []byte, m protoreflect.MessageDescriptor) (count int64) {
	for len(b) > 0 {
		number, kind, n := protowire.ConsumeField(b)
		if n < 0 {
			break
		}
		switch f := m.Fields().ByNumber(number); {
		case f == nil:
		case f.Message() != nil && kind == protowire.BytesType:
			_, _, tag := protowire.ConsumeTag(b)
			inner, _ := protowire.ConsumeBytes(b[tag:])
			count += 1 + countElements(inner, f.Message())
		case f.IsList():
			count++
		}
		b = b[n:]
	}
	return count
}

// answerCopies is how many copies of a large answer the node holds at once: decoded and encoded.
const answerCopies = 2

// Transit returns the account of the call's messages.
func (c *Call) Transit() *memory.Account { return c.transit }

// Read returns the answer of a handler that reads records. It may call the handler again, after a wait for memory.
func (c *Call) Read(ctx context.Context, handle func() (any, error)) (any, error) {
	return memory.ReadLarge(ctx, c.transit, answerCopies, func() (answer any, size int, err error) {
		answer, err = handle()
		if err == nil {
			size = proto.Size(answer.(proto.Message))
		}
		return answer, size, err
	})
}

// ChargeAnswer charges an answer to the budget before it is sent. It can refuse only a large answer of a call that has
// changed nothing.
func (c *Call) ChargeAnswer(answer any, changed bool) error {
	size := int64(prefixBytes + proto.Size(answer.(proto.Message)))
	if size >= memory.LargeBytes {
		c.watchLarge()
	}
	if changed || size <= smallAnswer {
		c.transit.Add(size)
		return nil
	}
	return c.transit.Take(size)
}

// ChargeStreamed charges an answer of a streaming call. An answer that is large or has records waits for room in the
// client's share, because many readers may get the same record at once, or stop receiving.
func (c *Call) ChargeStreamed(ctx context.Context, answer any) error {
	size := int64(prefixBytes + proto.Size(answer.(proto.Message)))
	if read, _ := answer.(*logv1.ConsumeStreamResponse); size <= smallAnswer && len(read.GetRecords()) == 0 {
		c.transit.Add(size)
		return nil
	}
	if size >= memory.LargeBytes {
		if err := c.transit.AwaitLarge(ctx, int(size)); err != nil {
			return err
		}
		defer c.transit.EndLarge(size)
		c.watchLarge()
	}
	if c.transit.TakeShare(size) == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, calls.Deadline)
	defer cancel()
	return c.transit.AwaitShare(ctx, size)
}

// StatsHandler adds the accounting of messages to a stats.Handler.
type StatsHandler struct{ stats.Handler }

// HandleRPC implements stats.Handler. Only here does gRPC tell the size of a message after compression.
func (h StatsHandler) HandleRPC(ctx context.Context, s stats.RPCStats) {
	h.Handler.HandleRPC(ctx, s)
	switch s := s.(type) {
	case *stats.InPayload:
		c := CallOf(ctx)
		// gRPC has assembled the request, so the charge for its frames ends. Receive charges the request itself.
		c.transit.Add(-int64(s.WireLength) - frameBytes*c.frames.Swap(0))
		c.window.noteTaken(int64(s.WireLength))
	case *stats.OutPayload:
		c := CallOf(ctx)
		// The answer was charged at its uncompressed size. The meter releases the bytes that are written, so the charge
		// must match the compressed size.
		c.transit.Add(int64(s.CompressedLength - s.Length))
		c.queued.Add(int64(s.WireLength))
	}
}
