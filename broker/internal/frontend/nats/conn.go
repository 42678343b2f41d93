package nats

import (
	"context"
	"errors"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/base/roster"
	"github.com/tidewire/tidewire/broker/internal/frontend/nats/internal/outbox"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/proto/wire"
)

// conn is a connection of one of three kinds:
//
//   - from a NATS client;
//   - a link, over which another node forwards the JetStream requests of one of its clients (link.go);
//   - a route, over which two nodes exchange subscriptions and plain messages (route.go).
//
// One goroutine reads and serves it, another one writes.
type conn struct {
	server       *Server
	id           uint64
	socket       net.Conn
	log          *zap.Logger
	identity     auth.Identity
	since        time.Time
	isLink       bool           // it is the receiving end of a link
	route        *route         // nil unless it is a route
	client       *roster.Client // nil before CONNECT, and for other nodes
	unrestricted bool           // no ACLs apply to the client

	state   *memory.Account // memory for subscriptions and links
	transit *memory.Account // memory for requests, and for messages on their way to streams
	spare   *memory.Account // memory that it can do without: larger buffers, and targets

	// Only the reading goroutine uses these.
	usualBuffer  int               // size of the buffer between large messages
	outOfMemory  map[*backlog]bool // the streams for whose last message there was no memory
	options      protocol.Options
	bufferCharge int64 // bytes of the read buffer that are charged to the node's inbound memory
	targets      targetCache
	mustPause    bool // a subscriber of the last messages has a large backlog, so reading pauses briefly
	subscribing

	publishing
	metering
	lastInfo clientInfo

	authMu  sync.Mutex // guards identity and the fields below
	rights  rights
	rules   *access.Rules // the ACLs by which rights were last checked
	expired bool          // the credential has expired or was revoked

	calls       chan struct{} // a semaphore, with one item for each running JetStream request
	unanswered  atomic.Int64  // messages to streams that are not answered yet
	allAnswered chan struct{} // gets an item when unanswered falls to 0

	connected    atomic.Bool  // the client has sent CONNECT, and may continue
	headers      atomic.Bool  // it can read messages with headers
	heardAt      atomic.Int64 // when it last sent something, as a result of ageAt
	partialSince atomic.Int64 // when an incomplete operation began to arrive, as a result of ageAt; 0: there is none
	pinged       atomic.Bool  // the client owes a PONG

	enrolled    atomic.Bool // the field client is set
	usedStreams atomic.Bool // the client has sent something to a stream or to JetStream

	mu   sync.Mutex // guards subs
	subs map[string]*subscription

	out outbox.Box
	links
}

// The read buffer of a connection grows from smallBuffer to largeBuffer, and beyond only for an operation that needs it.
const (
	smallBuffer = 4 << 10
	largeBuffer = 64 << 10
)

func newConn(s *Server, socket net.Conn, id auth.Identity) *conn {
	c := &conn{
		server:      s,
		id:          s.ids.Add(1),
		socket:      socket,
		identity:    id,
		since:       time.Now(),
		subs:        make(map[string]*subscription),
		calls:       make(chan struct{}, maxCalls),
		allAnswered: make(chan struct{}, 1),
	}
	c.log = s.log.WithLazy(zap.Stringer("client", &c.identity))
	c.state = s.Memory.State.Open()
	c.transit = s.Memory.Transit.Open()
	c.spare = s.Memory.Transit.Open()
	c.usualBuffer = smallBuffer
	c.batches.memory = c.transit
	const delivered = false
	c.batches.dropped = func(b *atomicBatch) { c.refund(b.charged, b.chargedBytes, delivered) }
	c.publishing.init(s)
	c.options = protocol.Options{Verbose: true, Echo: true}
	c.out.Init(s.countUnsent, func() { c.drop(env.ClosedConsumer, "it does not read its messages fast enough") })
	return c
}

// read serves what the client sends, until the connection ends.
func (c *conn) read() {
	defer c.end()
	buf := make([]byte, smallBuffer)
	have := 0 // bytes in buf
	need := 1 // bytes that buf must have before the next operation can be parsed
	bufferWasFull := false
	for {
		// A busy connection gets a larger buffer: a route always, a client if there is memory to spare.
		mayGrow := bufferWasFull && c.usualBuffer < largeBuffer
		if mayGrow && (c.route != nil || c.spare.TakeSpare(int64(c.usualBuffer))) {
			c.usualBuffer *= 2
		}
		if size := max(need, c.usualBuffer); size > len(buf) {
			if !c.chargeBuffer(int64(size)) {
				c.log.Info("connection closed: too many bytes of incomplete messages wait in this node")
				return
			}
			buf = newBuffer(size, buf[:have])
		}
		n, err := c.socket.Read(buf[have:])
		if err != nil {
			c.countEnd(err)
			return
		}
		now := time.Now()
		c.heardAt.Store(c.ageAt(now))
		have += n
		bufferWasFull = have == len(buf)
		if have < need {
			continue
		}
		used, err := c.serve(buf[:have], &need)
		c.flushLinks()
		if err == errLarge {
			err = c.serveLarge(buf[used:have])
			used = have
			need = 1
		}
		if err == errEnded {
			return
		} else if err != nil {
			c.fatal(err)
			return
		}
		if c.mustPause {
			c.mustPause = false
			time.Sleep(senderPause)
		}
		have = copy(buf, buf[used:have])
		if len(buf) > c.usualBuffer && need <= c.usualBuffer {
			// The large message is served, so the buffer shrinks to its usual size and is no longer charged.
			buf = newBuffer(c.usualBuffer, buf[:have])
			c.chargeBuffer(0)
		}
		switch {
		case have == 0:
			c.partialSince.Store(0)
		case used > 0 || c.partialSince.Load() == 0:
			// The rest of the buffer begins a new operation. The time for its arrival starts now.
			c.partialSince.Store(c.ageAt(now))
		}
	}
}

// newBuffer returns a buffer of the given size that begins with a copy of data.
func newBuffer(size int, data []byte) []byte {
	return append(make([]byte, 0, size), data...)[:size]
}

// chargeBuffer charges a read buffer of this size to the node's inbound memory, in place of the earlier charge. A buffer
// of the usual size is free. It returns false if the buffer grows and the node is over its limit.
func (c *conn) chargeBuffer(size int64) bool {
	if size <= int64(c.usualBuffer) {
		size = 0
	}
	more := size - c.bufferCharge
	c.bufferCharge = size
	if more == 0 {
		return true
	}
	return c.server.Inbound.Add(more) <= c.server.Config().InboundMemory || more < 0
}

// serve serves the complete operations in b, and returns how many bytes they have. It sets *need to the number of bytes
// that the next operation needs at least. errLarge means that the next operation is for serveLarge.
func (c *conn) serve(b []byte, need *int) (used int, err error) {
	parse := protocol.Parse
	if c.route != nil {
		parse = protocol.ParseFrame
	}
	for o := new(protocol.Operation); used < len(b); {
		if c.route == nil && (b[used] == '\r' || b[used] == '\n') { // empty lines do not pile up in the buffer
			used++
			continue
		}
		n, err := parse(b[used:], o)
		if err == protocol.ErrPayload || (n > memory.LargeBytes && err == protocol.ErrShort) {
			return used, errLarge
		}
		if errors.Is(err, protocol.ErrShort) {
			if o.Verb == protocol.VerbPub && c.route == nil && !c.connected.Load() && c.server.secure() {
				// The client is refused before the buffer grows for its payload, so that a client without a credential
				// cannot take memory.
				return used, errAuthorization
			}
			*need = n
			return used, nil
		}
		if err == nil {
			err = c.serveOperation(o)
		}
		if err != nil {
			return used, err
		}
		used += n
	}
	*need = 1
	return used, nil
}

// mayPublish returns an error if the client may not publish to the subject.
func (c *conn) mayPublish(subject []byte) error {
	if c.unrestricted || protocol.PrivateInbox(subject) {
		return nil
	}
	return c.may(auth.Publish, "", string(subject))
}

// may returns an error if the client may not do something.
func (c *conn) may(action auth.Action, resource string, subjects ...string) error {
	if c.unrestricted {
		return nil
	}
	c.authMu.Lock()
	defer c.authMu.Unlock()
	return c.rights(action, resource, subjects...)
}

// end releases everything after the connection has ended.
func (c *conn) end() {
	c.client.Remove()
	c.sharedPublisher.Left.Store(true)
	if c.uncountConnection != nil {
		c.uncountConnection()
	}
	if c.server.stopping() {
		// The node is stopping, and the client may still be there. It gets its last acks, and the status of its pull
		// requests, before the outbox stops.
		c.awaitStored(lastWritesTimeout)
		<-c.server.consumersStopped.Done()
	}
	c.batches.dropIdle(time.Now())
	_ = c.socket.SetWriteDeadline(time.Now().Add(lastWritesTimeout))
	c.out.Stop()
	c.mu.Lock()
	subs := c.subs
	c.subs = make(map[string]*subscription)
	c.mu.Unlock()
	for _, s := range subs {
		c.server.drop(s)
		c.release(s)
	}
	c.chargeBuffer(0)
	c.eachLink((*link).finish)
	for range cap(c.calls) { // wait for the running requests, which may use the native client
		c.calls <- struct{}{}
	}
	c.awaitStored(lastAnswersTimeout)
	c.publisherMu.Lock()
	defer c.publisherMu.Unlock()
	c.releasePublisherLocked()
}

// fatal tells the client why the connection ends.
func (c *conn) fatal(err error) {
	text, ok := errors.AsType[protocol.Error](err)
	if !ok {
		text = protocol.Error(err.Error())
	}
	if c.connected.Load() { // connect counts the refusals before that, with their causes
		c.countRefusal(diagnose.ReasonOther, string(text), wire.About{})
	}
	c.log.Info("connection closed", zap.String("reason", string(text)))
	if c.route == nil {
		c.say("-ERR '" + string(text) + "'\r\n")
	}
}

// recheck checks the client's credential and permissions again. It ends the connection or the subscriptions that have
// lost them.
func (c *conn) recheck() {
	if c.unrestricted || !c.connected.Load() {
		return
	}
	c.authMu.Lock()
	id := c.identity
	before := c.rules
	expiredBefore := c.expired
	rules, err := c.server.checkCredential(&id)
	c.rules = rules
	c.expired = err != nil
	c.authMu.Unlock()
	if err != nil && !expiredBefore {
		// The error is sent only once, because nats.go stops reconnecting if it gets this error twice.
		c.say("-ERR 'User Authentication Expired'\r\n")
		c.log.Info("connection closed", zap.Error(err))
		c.hangUpSoon()
	}
	// The subscriptions need a check only if the ACLs have changed, or if the credential has become valid again.
	if err != nil || (rules == before && !expiredBefore) {
		return
	}
	c.mu.Lock()
	subs := slices.Collect(maps.Values(c.subs))
	c.mu.Unlock()
	for _, s := range subs {
		if err := c.maySubscribe(s.filter); err != nil {
			c.reportViolation("Subscription", s.filter, err)
			c.unsubscribe(s)
		}
	}
}

// hangUpSoon makes the reading goroutine end the connection. What is in the outbox is still sent.
func (c *conn) hangUpSoon() { _ = c.socket.SetReadDeadline(time.Now()) }

// identify finds out who the client is, by its token. Without a token, its TLS certificate must have identified it.
func (c *conn) identify(token string) error {
	guard := c.server.guard
	if token == "" {
		return guard.Unknown(&c.identity, guard.Known(&c.identity))
	}
	ctx, cancel := context.WithTimeout(c.server.ctx, c.server.Config().HandshakeTimeout)
	defer cancel()
	return guard.Bearer(ctx, &c.identity, "Bearer "+token)
}
