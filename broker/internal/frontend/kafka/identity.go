package kafka

import (
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/roster"
	"github.com/tidewire/tidewire/internal/auth"
)

// admit returns an error unless the node knows who the client is, or the request serves to show that.
func (c *conn) admit(key kmsg.Key) error {
	opens := key == kmsg.ApiVersions || key == kmsg.SASLHandshake || key == kmsg.SASLAuthenticate
	switch {
	case c.sasl == saslBegun && key != kmsg.SASLAuthenticate:
		return refused(kerr.IllegalSaslState, "The client began SASL, and sent %s before its password.", key.Name())
	case opens && c.server.Certs != nil && (c.id.Name == "" || c.renews()):
		return nil
	}
	err := c.valid()
	if err == nil && c.client == nil {
		err = c.enter()
	}
	return c.loginError(err)
}

// loginError returns the refusal for an error of a login, or nil. If a later login can succeed, it closes the
// connection: clients give up after any SASL error, but reconnect if they get no response.
func (c *conn) loginError(err error) error {
	if err == nil {
		return nil
	}
	told := c.server.WireError(err)
	if told.Retriable() {
		c.hangUp()
		return env.Concerning(refused(kerr.BrokerNotAvailable, "%s", told.Message), told.About)
	}
	return env.Concerning(refused(kerr.SaslAuthenticationFailed, "%s", told.Message), told.About)
}

// valid returns an error if the client has not shown who it is, or if its token or certificate is revoked or has expired.
func (c *conn) valid() error {
	guard := c.server.guard
	if c.server.Certs == nil {
		return nil
	}
	err := guard.Known(&c.id)
	if err == nil {
		err = guard.Valid(&c.id, time.Now())
	}
	return guard.Unknown(&c.id, err)
}

// enter puts the client on the roster, and counts its connection for its quotas.
func (c *conn) enter() error {
	c.leave()
	c.caller = c.server.engine.As(c.id)
	c.meter = c.caller.Meter()
	c.account.For(c.id.Name)
	end, err := c.meter.Open(auth.Connections)
	if err != nil {
		return err
	}
	client := c.server.Clients.Add(roster.Kafka, c.id, c.clientID, func() { go c.hangUp() })
	c.client, c.leave = client, func() {
		client.Remove()
		end()
	}
	c.known.Store(true)
	return nil
}
