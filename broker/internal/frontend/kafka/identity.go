package kafka

import (
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/roster"
	"github.com/tidewire/tidewire/internal/auth"
)

// admit returns an error unless the client is authenticated, or the request is part of authenticating.
func (c *conn) admit(key kmsg.Key) error {
	partOfLogin := key == kmsg.ApiVersions || key == kmsg.SASLHandshake || key == kmsg.SASLAuthenticate
	switch {
	case c.sasl == saslBegun && key != kmsg.SASLAuthenticate:
		return refused(kerr.IllegalSaslState, "The client began SASL, and sent %s before its password.", key.Name())
	case partOfLogin && c.server.Certs != nil && (c.id.Name == "" || c.mayReauthenticate()):
		return nil
	}
	err := c.checkIdentity()
	if err == nil && c.client == nil {
		err = c.register()
	}
	return c.loginError(err)
}

// loginError returns the refusal for an error of a login, or nil. If a later login can succeed, it closes the
// connection: clients give up after any SASL error, but reconnect if they get no response.
func (c *conn) loginError(err error) error {
	if err == nil {
		return nil
	}
	wireErr := c.server.WireError(err)
	if wireErr.Retriable() {
		c.hangUp()
		return env.Concerning(refused(kerr.BrokerNotAvailable, "%s", wireErr.Message), wireErr.About)
	}
	return env.Concerning(refused(kerr.SaslAuthenticationFailed, "%s", wireErr.Message), wireErr.About)
}

// checkIdentity returns an error if the client has not authenticated, or if its token or certificate is revoked or has
// expired.
func (c *conn) checkIdentity() error {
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

// register adds the client to the node's list of clients, and counts its connection against its quotas.
func (c *conn) register() error {
	c.leave() // the client may have registered before, with another identity
	c.caller = c.server.engine.As(c.id)
	c.meter = c.caller.Meter()
	c.account.For(c.id.Name)
	uncount, err := c.meter.Open(auth.Connections)
	if err != nil {
		return err
	}
	client := c.server.Clients.Add(roster.Kafka, c.id, c.clientID, func() { go c.hangUp() })
	c.client = client
	c.leave = func() {
		client.Remove()
		uncount()
	}
	c.authenticated.Store(true)
	return nil
}
