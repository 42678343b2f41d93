package nats

import (
	"fmt"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/quota"
	"github.com/tidewire/tidewire/broker/internal/frontend/nats/internal/monitor"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/issuers"
)

// metering is a connection's state for its client's quotas. The client's own node charges them, except for answers that
// come over a link. The node that makes those answers charges them, so that its consumers deliver no faster than the
// client gets their records.
type metering struct {
	meter             *quota.Meter    // nil before CONNECT, and for a link
	counts            *monitor.Client // nil for other nodes
	pacer             quota.Pacer     // slows the writing to the client's read quota
	uncountConnection func()          // ends the count of the connection; nil before CONNECT
}

// countConnection counts the connection in the client's quotas, or returns an error if they have no room for it.
// Clients recognize the first words of that error, and try again later.
func (c *conn) countConnection() (err error) {
	m := c.server.Usage.Meter(c.identity.Principal())
	c.uncountConnection, err = m.Open(auth.Connections)
	if err != nil {
		return protocol.Error("maximum connections exceeded: " + c.server.WireError(err).Message)
	}
	c.meter = m
	c.pacer.Meter.Store(m)
	return nil
}

// charge waits until the client is below its rates, and counts a message. Meanwhile the node reads nothing from the client.
func (c *conn) charge(f quota.Flow, o *protocol.Operation) error {
	err := c.meter.Pay(c.server.ctx, f, 1, chargedBytes(o), c.markAlive)
	if err != nil { // the caller refunds a refused message
		c.meter.Charge(f, 1, chargedBytes(o))
	}
	if expired := issuers.Expired(&c.identity); expired != nil {
		c.recheck() // the client learns that first
		return expired
	}
	return err
}

func chargedBytes(o *protocol.Operation) int { return len(o.Subject) + len(o.Head) + len(o.Data) }

// refund undoes the charge for messages that their stream does not store. If they were delivered to subscribers, they
// still count for the publish rates. On a link, it tells the node of the client.
func (c *conn) refund(messages, bytes int, delivered bool) {
	if c.isLink && len(c.pacer.Meter.Load().Tabs()) > 0 {
		c.say(fmt.Sprintf("REFUND %d %d %t\r\n", messages, bytes, delivered))
	}
	if delivered {
		c.meter.Charge(quota.Pass, messages, bytes)
	}
	c.meter.Charge(quota.Store, -messages, -bytes)
}

// hasRoom reports whether a consumer may deliver to the client; if not, wake gets an item later. The ack wait begins at
// the delivery, so records must not queue up for a throttled client: such a client has room only if its outbox is empty.
func (c *conn) hasRoom(wake chan<- struct{}) bool { return c.out.HasRoom(wake, c.pacer.Full()) }

// markAlive is called while the node makes the client wait. It flushes the links, and resets the idle timer, so that the
// node does not mistake its own pause for the client's silence.
func (c *conn) markAlive() {
	c.flushLinks()
	c.heardAt.Store(c.ageAt(time.Now()))
}

// reserveConsumer reserves room for a consumer in the client's quotas. The caller calls release after creating the
// consumer.
func (c *conn) reserveConsumer(name string) (release func(), err error) {
	ctx, cancel := c.server.requestContext()
	defer cancel()
	return c.asCaller().Reserve(ctx, auth.Consumers, name)
}

// startCounted starts a new consumer. One that is only in memory ends soon after its client leaves, so it counts as a
// subscription in the client's quotas.
func (q *call) startCounted(s *stream, known *jsapi.StoredConsumer, mustStore bool, position *uint64) (*consumer, error) {
	if mustStore {
		return s.start(q.conn, known, nil, mustStore, position)
	}
	uncount, err := q.server.Usage.Meter(q.identity.Principal()).Open(auth.Subscriptions)
	if err != nil {
		return nil, err
	}
	k, err := s.start(q.conn, known, nil, mustStore, position)
	if err != nil {
		uncount()
		return nil, err
	}
	q.server.goroutines.Go(func() {
		<-k.stopped
		uncount()
	})
	return k, nil
}
