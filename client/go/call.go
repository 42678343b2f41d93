package client

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/internal/network/link"
	"github.com/tidewire/tidewire/proto/wire"
)

// call is one request on one connection. It stays in conn.table until the answer comes, even if the caller has stopped
// waiting. So a late answer still finds its handler.
type call struct {
	corr   uint32
	reads  atomic.Bool  // the request only reads, so it can be repeated at another node
	frames []wire.Frame // of the answer, so far
	done   chan error   // buffered
}

// frame implements handler. It collects the frames of the answer, and finishes the call at the last one or an error.
func (k *call) frame(cn *conn, f wire.Frame, own *buffer) error {
	if f.Op == wire.OpError {
		var e wire.Error
		if err := e.Decode(f.Body); err != nil {
			return err
		}
		// The real answer follows this notice.
		if isChangeNotice(&e) {
			f.Body = bytes.Clone(f.Body)
			k.frames = append(k.frames, f)
			return nil
		}
		if e.Code == wire.CodeAuth && e.Bits&wire.ErrorEndsConnection != 0 && cn.c.security.tokens.Renews() {
			return fromWire(&e) // this closes the connection; the client then repeats the call with a new token
		}
		k.finish(cn, fromWire(&e), e.Leader)
		if e.Bits&wire.ErrorEndsConnection != 0 {
			return fromWire(&e)
		}
		return nil
	}
	if own != nil {
		cn.bufferKept = true // the caller gets these bytes, so they are never freed
	} else {
		f.Body = bytes.Clone(f.Body)
	}
	k.frames = append(k.frames, f)
	if f.Flags&wire.FlagMore == 0 {
		k.finish(cn, nil, "")
	}
	return nil
}

// redirect is an error in which a node has named the address of the leader.
type redirect struct {
	error
	leader string
}

func (r *redirect) Unwrap() error { return r.error }

// finish passes the result to the caller, and ends the conversation.
func (k *call) finish(cn *conn, err error, leader string) {
	if err != nil && leader != "" {
		err = &redirect{error: err, leader: leader}
	}
	k.done <- err
	cn.mu.Lock()
	cn.calls--
	cn.mu.Unlock()
	cn.end(k.corr)
}

func (k *call) lost(_ *conn, err error) { k.done <- err }

// call sends the request that encode appends, and waits for the complete answer.
func (cn *conn) call(ctx context.Context, encode func(dst []byte, corr uint32) []byte) ([]wire.Frame, error) {
	k := &call{done: make(chan error, 1)}
	cn.mu.Lock()
	corr, err := cn.openLocked(k)
	if err != nil {
		cn.mu.Unlock()
		return nil, &notSent{err}
	}
	k.corr = corr
	cn.calls++
	cn.mu.Unlock()
	request := encode(nil, corr)
	f, _, _ := wire.DecodeHeader(request, len(request))
	k.reads.Store(f.Op == wire.OpFetch || f.Op == wire.OpMetadata)
	cn.out.add(request)
	cn.out.writeNow()
	var tick <-chan time.Time
	progress := link.ProgressOf(ctx)
	if progress != nil {
		tick = time.Tick(time.Second)
	}
	before := cn.received.Load()
	for {
		select {
		case err := <-k.done:
			return k.frames, err
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		case <-tick:
			if now := cn.received.Load(); now-before >= progressBytes { // of this answer, or of those before it
				before = now
				progress()
			}
		}
	}
}

// progressBytes is how many bytes must arrive to count as progress. Pongs add up to that only after several minutes.
const progressBytes = 16 << 10

// notSent means that the connection was lost before the client sent the request on it.
type notSent struct{ error }

func (e *notSent) Unwrap() error { return e.error }

// The values of the parameter once of request, requestAt and retry.
const (
	repeatable = false // the request is safe to repeat
	atMostOnce = true  // the request must not be repeated if a node may have carried it out
)

// request makes a call on the main connection. After a lost connection or a retriable error it calls
// again, until ctx ends. With once, it does not call again if a node may have carried out the request.
func (c *Client) request(
	ctx context.Context, once bool, encode func(dst []byte, corr uint32) []byte,
) ([]wire.Frame, error) {
	frames, _, err := c.requestAt(ctx, once, encode)
	return frames, err
}

// requestAt does what request does, and also returns the connection on which the answer came.
func (c *Client) requestAt(
	ctx context.Context, once bool, encode func(dst []byte, corr uint32) []byte,
) ([]wire.Frame, *conn, error) {
	var refusal *Error // the last retriable error
	for attempt := 0; ; attempt++ {
		cn, err := c.main(ctx)
		if err != nil {
			return nil, nil, refusal.explain(ctx, err)
		}
		frames, err := cn.call(ctx, encode)
		if err == nil {
			return frames, cn, nil
		}
		if e := (*Error)(nil); errors.As(err, &e) && e.Retriable {
			refusal = e
		}
		if errors.Is(err, ErrNotLeader) {
			c.leave(ctx, cn)
		}
		if err = c.retry(ctx, attempt, once, err); err != nil {
			return nil, nil, refusal.explain(ctx, err)
		}
	}
}

// explain returns err. If ctx ended while a node kept refusing, it returns the refusal e instead, with err as its cause.
func (e *Error) explain(ctx context.Context, err error) error {
	if e == nil || ctx.Err() == nil {
		return err
	}
	with := *e
	with.Err = err
	return &with
}

// retry waits before the next attempt. If there must be no other attempt, it returns an error.
func (c *Client) retry(ctx context.Context, attempt int, once bool, err error) error {
	var e *Error
	var unsent *notSent
	switch {
	case ctx.Err() != nil:
		return c.cause(ctx)
	case c.ctx.Err() != nil:
		return ErrClosed
	case errors.As(err, &unsent):
		// No node has seen the request, so repeating it is safe even with once.
		if attempt == 0 {
			return nil
		}
		return c.sleep(ctx, attempt, 0)
	case errors.Is(err, ErrDisconnected) && once:
		return &Error{Code: wire.CodeUnknownOutcome, Message: "the request may or may not have been carried out", Err: err}
	case errors.Is(err, ErrDisconnected):
		return c.sleep(ctx, attempt, 0)
	case errors.As(err, &e):
		waits := e.Retriable && c.shouldRetry(e.Detail)
		if waits && e.Code != wire.CodeUnknownOutcome {
			return c.sleep(ctx, attempt, e.RetryAfter)
		}
	}
	return err
}

// shouldRetry reports whether the client repeats a request after a retriable error with this cause. The only exception
// is a full disk with WithFailFast: the client then retries for link.DiskRecheck after the first such error, and fails
// from then on. Ten seconds after the first error, the next one counts as the first again.
func (c *Client) shouldRetry(cause wire.Detail) bool {
	const forgetAfter = 10 * time.Second
	if !c.cfg.failFast || cause != wire.DetailDiskFull {
		return true
	}
	if first := c.diskFull.Load(); first != nil && time.Since(*first) < forgetAfter {
		return time.Since(*first) < link.DiskRecheck
	}
	c.diskFull.Store(new(time.Now()))
	return true
}

// sleep waits for the backoff of the attempt, or for minWait if that
// is longer. If ctx or the client ends first, it returns an error.
func (c *Client) sleep(ctx context.Context, attempt int, minWait time.Duration) error {
	return c.pause(ctx, max(minWait, c.cfg.backoff(attempt)))
}

// pause waits for d. If ctx or the client ends first, it returns an error.
func (c *Client) pause(ctx context.Context, d time.Duration) error {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return c.cause(ctx)
	case <-c.ctx.Done():
		return ErrClosed
	}
}

// expect returns a protocol error unless all frames have the given op.
func expect(frames []wire.Frame, op wire.Op) error {
	for _, f := range frames {
		if f.Op != op {
			return protocolError("got %s instead of %s", f.Op, op)
		}
	}
	return nil
}

// Ping sends a PING to the node that the client is connected to. It returns the time until the answer.
func (c *Client) Ping(ctx context.Context) (time.Duration, error) {
	var start time.Time
	frames, err := c.request(ctx, repeatable, func(dst []byte, corr uint32) []byte {
		start = time.Now()
		return wire.Ping{Data: uint64(start.UnixNano())}.AppendTo(dst, wire.OpPing, corr)
	})
	if err != nil {
		return 0, err
	}
	if err := expect(frames, wire.OpPong); err != nil {
		return 0, err
	}
	return time.Since(start), nil
}

// hello returns the name by which the client introduces itself in HELLO.
func (c *config) hello() string {
	const software = "tidewire-go"
	if c.name == "" {
		return software
	}
	return fmt.Sprintf("%s %s", c.name, software)
}
