package kafka

import (
	"context"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// saslStep is how far a connection is with SASL.
type saslStep uint8

const (
	saslNone  saslStep = iota
	saslBegun          // SaslAuthenticate must follow
	saslBare           // the message of PLAIN must follow, without the header of a request
	saslDone
)

func (c *conn) saslHandshake(req *kmsg.SASLHandshakeRequest, resp *kmsg.SASLHandshakeResponse) {
	resp.SupportedMechanisms = []string{"PLAIN"}
	switch {
	case c.door.Certs == nil: // before the client sends its password
		resp.ErrorCode = c.refuse(kerr.IllegalSaslState, "This node has no TLS, so others could read a password. Connect without SASL, or give the node certificates.", nil)
	case c.sasl != saslNone:
		resp.ErrorCode = c.refuse(kerr.IllegalSaslState, "This connection has used SASL before. Open a new one.", nil)
	case req.Mechanism != "PLAIN":
		resp.ErrorCode = c.refuse(kerr.UnsupportedSaslMechanism, "Use PLAIN with a token as the password, or a client certificate.", nil)
	case req.Version == 0:
		c.sasl = saslBare
	default:
		c.sasl = saslBegun
	}
	c.last = resp.ErrorCode != 0
}

func (c *conn) saslAuthenticate(req *kmsg.SASLAuthenticateRequest, resp *kmsg.SASLAuthenticateResponse) {
	resp.SASLAuthBytes = []byte{}
	if c.sasl != saslBegun {
		resp.ErrorCode, resp.ErrorMessage = c.failure(refused(kerr.IllegalSaslState, "SaslHandshake must come before SaslAuthenticate."))
	} else {
		resp.ErrorCode, resp.ErrorMessage = c.failure(c.plain(req.SASLAuthBytes))
	}
	c.last = resp.ErrorCode != 0
}

// bareToken reads the message that follows version 0 of SaslHandshake. An empty frame accepts it, and the end of the connection refuses it.
func (c *conn) bareToken(f *frame) (answer, error) {
	if f.left > smallRequest {
		return answer{}, tooLarge(f.left, smallRequest)
	}
	if !f.has(f.left) {
		return answer{}, f.err
	}
	message := f.fill(make([]byte, f.left))
	return answer{done: make(chan struct{}), finish: func() ([]byte, bool) {
		if c.last = c.code(c.plain(message)) != 0; c.last {
			return nil, false
		}
		return make([]byte, 4), true
	}}, f.err
}

// plain makes the client the holder of the token in a message of PLAIN (RFC 4616). The user name does not matter.
func (c *conn) plain(message []byte) error {
	c.sasl = saslDone
	ctx, cancel := context.WithTimeout(c.ctx, c.door.Config().HandshakeTimeout)
	defer cancel()
	password := string(message[strings.LastIndexByte(string(message), 0)+1:])
	err := c.door.guard.Bearer(ctx, &c.id, "Bearer "+strings.TrimSpace(password))
	if err == nil {
		err = c.enter()
	}
	return c.loginError(err)
}
