package nats

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/quota"
	"github.com/tidewire/tidewire/broker/internal/frontend/nats/internal/large"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
)

var (
	errLarge = errors.New("the next operation needs serveLarge")
	errEnded = errors.New("the connection has ended, or the node stops")
)

// maxPayload returns how many bytes a message of a client may have.
func (s *Server) maxPayload() int { return max(int(s.Config().NATSMaxPayload), protocol.MaxPayload) }

// serveLarge waits for the memory of a large message, and then reads and serves it. begun has its first bytes.
func (c *conn) serveLarge(begun []byte) error {
	o := new(protocol.Operation)
	size, err := c.parseLarge(begun, o)
	// The operation must be incomplete: serve handles complete frames, and no read buffer has room for a large PUB.
	if !errors.Is(err, protocol.ErrShort) {
		return cmp.Or[error](err, protocol.ErrParser)
	}
	keep := c.route != nil || !c.refuseBeforeReading(o)
	if !keep && c.options.Verbose {
		c.say("+OK\r\n")
	}
	c.partialSince.Store(0)
	defer c.upload.End()
	if keep {
		await := func() (*large.Hold, error) {
			defer c.markAlive()
			return c.awaitMemory(o, size)
		}
		if err := c.upload.Await(await); err != nil {
			return errEnded
		}
	}
	c.partialSince.Store(c.ageAt(time.Now()))
	all, err := large.Receive(c.socket, begun, size, keep, func(piece bool) {
		c.heardAt.Store(c.ageAt(time.Now()))
		if piece {
			c.partialSince.Store(c.heardAt.Load())
		}
	})
	c.partialSince.Store(0)
	if err != nil {
		c.countEnd(err)
		return errEnded
	}
	if !keep {
		return nil
	}
	_, err = c.parseLarge(all, o)
	if err == nil {
		err = c.serveOperation(o)
	}
	c.flushLinks() // a link has a copy
	return err
}

// parseLarge parses a large operation. It applies this node's payload limit only to its own clients, because other nodes
// may have a higher limit.
func (c *conn) parseLarge(b []byte, o *protocol.Operation) (n int, err error) {
	switch {
	case c.route != nil:
		return protocol.ParseFrame(b, o)
	case c.isLink:
		return protocol.ParseUpTo(b, o, protocol.MaxLargePayload)
	case !c.connected.Load() && c.server.secure():
		return 0, errAuthorization
	}
	limit := c.server.maxPayload()
	n, err = protocol.ParseUpTo(b, o, limit)
	if err == protocol.ErrPayload {
		err = protocol.ErrPayload + protocol.Error(fmt.Sprintf(": the limit is %d bytes, see the node setting nats.max-payload", limit))
	}
	return n, err
}

// refuseBeforeReading refuses a large message by its control line alone, if neither a stream nor a subscriber would get
// it. It reports whether it did. The caller then discards the payload without keeping it in memory.
func (c *conn) refuseBeforeReading(o *protocol.Operation) bool {
	if protocol.ForJetStream(o.Subject) || !c.connected.Load() {
		return false
	}
	if err := c.mayPublish(o.Subject); err != nil {
		c.reportViolation("Publish", string(o.Subject), err)
		return true
	}
	t := c.target(o.Subject)
	if t == nil || c.server.router.hasSubscriber(&message{subject: o.Subject}) {
		return false
	}
	err := t.config.CheckSize(o.Awaited)
	if err != nil {
		c.meter.Charge(quota.Store, 1, 0) // refuse refunds it
		p := &publication{Subject: string(o.Subject), conn: c, target: t, reply: string(o.Reply), skipSubscribers: true}
		p.refuse(err)
	}
	return err != nil
}

// awaitMemory waits until the node may read a large message. A published one also needs room for one copy.
func (c *conn) awaitMemory(o *protocol.Operation, size int) (*large.Hold, error) {
	s := c.server
	switch {
	case c.route != nil: // the other node ends a route that stands still
		ctx, cancel := context.WithTimeout(s.ctx, routeSilenceTimeout/2)
		defer cancel()
		if h, err := s.largeOut.AwaitForPeer(ctx, size); err == nil {
			return h, nil
		}
		return s.largeOut.Force(size), nil
	case c.isLink:
		return s.largeIn.AwaitForPeer(s.ctx, 2*size)
	}
	flow := quota.Pass
	if c.target(o.Subject) != nil {
		flow = quota.Store
	}
	if err := c.meter.Await(s.ctx, flow, c.markAlive); err != nil { // a throttled client holds no memory
		return nil, err
	}
	return s.largeIn.Await(s.ctx, 2*size)
}
