package kafka

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/base/quota"
	"github.com/tidewire/tidewire/broker/internal/base/roster"
	"github.com/tidewire/tidewire/broker/internal/engine"
	"github.com/tidewire/tidewire/broker/internal/frontend/port"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/network/link"
)

const (
	// maxPendingProduces is how many Produce requests may wait for their answers. Idempotent producers send as many.
	maxPendingProduces = 5
	// minIdleTimeout is the shortest idle timeout for an authenticated client. Kafka clients send no pings, and expect
	// this time.
	minIdleTimeout = 10 * time.Minute
	// writePiece is the most bytes in one write to the socket.
	writePiece = 256 << 10
)

// conn is one client connection. A reader goroutine decodes requests, and a writer goroutine serves them and writes the
// responses in order. The reader waits while the writer serves a request, so only one of them at a time uses caller and
// the fields after it.
type conn struct {
	server        *Server
	socket        *port.Detached
	in            *bufio.Reader
	ctx           context.Context // ends when the client has gone, or the front end takes no more requests
	account       *memory.Account
	answers       chan answer
	unwritten     atomic.Int32 // answers that are not written yet
	authenticated atomic.Bool  // the node knows who the client is
	hangUp        func()       // closes the connection

	caller           *engine.Caller
	id               auth.Identity
	clientID         string         // from the first request; it is the client's own text
	client           *roster.Client // nil until the node knows who the client is
	meter            *quota.Meter
	leave            func()          // takes the client off the roster and its quotas
	requestMemory    *memory.Account // the memory of the present request
	sasl             saslStep
	bearer           bool // the mechanism is OAUTHBEARER
	firstPartition   int  // index of the partition that the next Fetch reads first
	closeAfterAnswer bool // the connection ends after the present answer

	redirected map[uint64]time.Time // by the Raft group of a partition; see redirect
	timedOut   map[uint64]timedOut  // by the Raft group of a partition; see overtakes
}

// answer is a pending response in the writer's queue.
type answer struct {
	// finish serves the request, or waits for its outcome. It returns the frame of the response, if there is one, in a
	// buffer of the pool. If it returns false, the connection ends after that frame.
	finish func() (frame []byte, keepOpen bool)
	held   *memory.Account
	done   chan struct{} // if not nil, it is closed after the answer
	// keepsReset is set for the answer to ApiVersions. Until the client has got any other answer, the connection ends
	// with a TCP reset, because franz-go takes an orderly close at that stage for a fatal error. Afterwards it ends
	// with an orderly close.
	keepsReset bool
}

// serve runs one connection until it ends.
func (srv *Server) serve(socket *port.Detached) {
	ctx, cancel := context.WithCancel(srv.reading)
	c := &conn{
		server:  srv,
		socket:  socket,
		in:      bufio.NewReaderSize(socket, 4<<10),
		ctx:     ctx,
		account: srv.Memory.Transit.Open(),
		answers: make(chan answer, maxPendingProduces-1),
		id:      socket.Identity(),
		leave:   func() {},
	}
	c.caller = srv.engine.As(c.id)
	c.hangUp = func() {
		cancel()
		_ = socket.Close()
	}
	srv.connected.Store(c, nil)
	defer srv.connected.Delete(c)
	srv.port.Counts().Kafka.Add(1)
	defer srv.port.Counts().Kafka.Add(-1)
	defer c.account.Close()
	defer func() { c.leave() }()
	defer c.hangUp()
	defer context.AfterFunc(srv.open, c.hangUp)()
	defer context.AfterFunc(srv.reading, func() { _ = socket.SetReadDeadline(time.Now()) })()

	var writer sync.WaitGroup
	writer.Go(c.write)
	err := srv.Guarded(c.read)
	cancel()
	close(c.answers)
	writer.Wait()
	if r, refused := errors.AsType[*refusal](err); refused {
		if !r.code.Retriable {
			// A retry cannot help, so the client should treat the close as fatal; see answer.keepsReset.
			socket.ResetOnClose(false)
		}
		c.refuse(r.code, r.message, err)
	}
}

// read is the reader's loop. It queues an answer for each request, until the client disconnects or a request cannot be
// answered.
func (c *conn) read() error {
	var served chan struct{} // closed when the previous request is answered; nil if the reader need not wait for that
	for {
		if err := c.awaitRequest(); err != nil {
			return err
		}
		if served != nil {
			// The writer may still use the connection's fields for the previous request. A Produce sets no done
			// channel, so the next request is read while its batches commit.
			<-served
		}
		if c.closeAfterAnswer {
			return nil
		}
		c.requestMemory = c.account.Part()
		a, err := c.next()
		if err != nil {
			return err
		}
		a.held = c.requestMemory
		served = a.done
		c.unwritten.Add(1)
		c.answers <- a
	}
}

// awaitRequest returns when a request begins to arrive.
func (c *conn) awaitRequest() error {
	for {
		authenticated := c.authenticated.Load()
		wait := c.server.Config().HandshakeTimeout
		why := env.ClosedHandshake
		if authenticated {
			wait = max(c.server.Config().IdleTimeout, minIdleTimeout)
			why = env.ClosedIdle
		}
		if err := c.readWithin(wait); err != nil {
			return err
		}
		_, err := c.in.Peek(1)
		if !errors.Is(err, os.ErrDeadlineExceeded) || c.ctx.Err() != nil {
			return err
		}
		// The client is not idle if it waits for an answer, or has authenticated meanwhile.
		if c.unwritten.Load() == 0 && authenticated == c.authenticated.Load() {
			c.server.Closures[why].Add(1)
			return io.EOF
		}
	}
}

// readWithin sets the deadline of reads. It returns an error if the connection takes no more requests.
func (c *conn) readWithin(wait time.Duration) error {
	_ = c.socket.SetReadDeadline(time.Now().Add(wait))
	// The context is checked after the deadline is set. When the node stops reading, serve sets an expired deadline,
	// and this call may have just replaced it.
	return c.ctx.Err()
}

// reserveMemory charges bytes to the current request. While the node has no memory for them, it waits, and the
// connection is not read.
func (c *conn) reserveMemory(bytes int) error {
	const pause = 10 * time.Millisecond
	for waited := time.Duration(0); ; waited += pause {
		err := c.requestMemory.Take(int64(bytes))
		if err == nil {
			return nil
		}
		if waited > c.server.Config().FrameTimeout || !c.server.Pause(pause) || c.server.reading.Err() != nil {
			return refused(kerr.RequestTimedOut, "%v", err)
		}
	}
}

// write is the writer's loop. It finishes each answer even if the client has disconnected, because finishing updates
// the counters for what was stored.
func (c *conn) write() {
	for a := range c.answers {
		var frame []byte
		keepOpen := false
		err := c.server.Guarded(func() error {
			frame, keepOpen = a.finish()
			a.held.Set(int64(len(frame)))
			if len(frame) > 0 && !a.keepsReset {
				c.socket.ResetOnClose(false)
			}
			return c.send(frame, a.held)
		})
		if err != nil || !keepOpen {
			c.hangUp()
		}
		putBytes(frame)
		a.held.Close()
		c.unwritten.Add(-1)
		if a.done != nil {
			close(a.done)
		}
	}
}

// send writes a frame in pieces, each with its own deadline.
func (c *conn) send(frame []byte, held *memory.Account) error {
	allowed := link.Allow(min(len(frame), writePiece), c.server.Config().SlowConsumerTimeout)
	for len(frame) > 0 {
		now := time.Now()
		_ = c.socket.SetWriteDeadline(now.Add(allowed))
		stop := held.Hurry(now, allowed, c.socket.SetWriteDeadline)
		n, err := c.socket.Write(frame[:min(len(frame), writePiece)])
		stop()
		if errors.Is(err, os.ErrDeadlineExceeded) {
			c.server.Closures[env.ClosedConsumer].Add(1)
		}
		if err != nil {
			return err
		}
		frame = frame[n:]
	}
	return nil
}

// encode returns the frame of a response. It gives the batches of a Fetch back to the pool.
func encode(correlation int32, resp kmsg.Response) []byte {
	size := 512
	if fetch, is := resp.(*kmsg.FetchResponse); is {
		for _, t := range fetch.Topics {
			for _, p := range t.Partitions {
				size += len(t.Topic) + len(p.RecordBatches) + 64
				defer putBytes(p.RecordBatches)
			}
		}
	}
	frame := binary.BigEndian.AppendUint32(getBytes(size)[:4], uint32(correlation))
	if resp.IsFlexible() && resp.Key() != kmsg.ApiVersions.Int16() {
		// A client reads ApiVersions before it knows the versions, so that response always has the old header.
		frame = append(frame, 0) // no tags
	}
	frame = resp.AppendTo(frame)
	binary.BigEndian.PutUint32(frame, uint32(len(frame)-4))
	return frame
}

// refuse reports a refusal, and returns its numeric code. Many responses have no field for a message, so the node logs
// the message, once a minute for each client and code.
func (c *conn) refuse(code *kerr.Error, message string, cause error) int16 {
	c.report(c.describeRefusal(code, message, cause))
	return code.Code
}

// report counts a refusal for the node's findings, and logs it unless it repeats a recent one.
func (c *conn) report(f diagnose.Failure) {
	if c.server.Failures.Add(f) {
		c.server.Log.Warn("a Kafka client is refused", zap.String("client_id", creds.HideTokens(c.clientID)),
			zap.Stringer("client", c.id.Remote),
			zap.String("code", f.Code), zap.String("why", creds.HideTokens(f.Words)))
	}
}
