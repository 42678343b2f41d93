package nats

import (
	"context"
	"time"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/broker/internal/usage"
	"github.com/tidewire/tidewire/broker/nats/internal/protocol"
)

// metering is what a connection knows of its client's quotas. The node of the client charges them, also for what another node serves.
type metering struct {
	paced      usage.Writer // has the client's meter, after CONNECT
	disconnect func()       // ends the count of the connection; nil before CONNECT
}

// countConnection returns an error if a quota of the client has no room for the connection. Clients know its first words, and try again later.
func (c *conn) countConnection() (err error) {
	m := c.server.usage.Meter(c.identity.Name)
	if c.disconnect, err = m.Open(auth.Connections); err != nil {
		return protocol.Error("maximum connections exceeded: " + c.server.node.WireError(err).Message)
	}
	c.paced.Meter.Store(m)
	return nil
}

// charge waits until the client is below its rates, and counts a message. Meanwhile the node reads nothing from the client.
func (c *conn) charge(f usage.Flow, o *protocol.Operation) (err error) {
	m := c.paced.Meter.Load()
	if err = m.Await(c.server.ctx, f, c.notSilent); err == nil && f == usage.Store {
		err = m.MayStore()
	}
	if err == nil {
		m.Charge(f, 1, len(o.Subject)+len(o.Head)+len(o.Data))
	}
	return err
}

// notSilent passes on what waits for other nodes, and keeps the node from taking its own pause for one of the client.
func (c *conn) notSilent() {
	c.flushLinks()
	c.heard.Store(time.Now().UnixNano())
}

// reserveConsumer returns an error unless the client's quotas have room for a consumer; see engine.Caller.Reserve.
func (c *conn) reserveConsumer(name string) (made func(), err error) {
	ctx, cancel := context.WithTimeout(c.server.ctx, requestTime)
	defer cancel()
	if node, counts := c.acting().(interface {
		Reserve(context.Context, auth.Limit, string) (func(), error)
	}); counts {
		return node.Reserve(ctx, auth.Consumers, name)
	}
	return func() {}, nil
}
