package kafka

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/proto/wire"
)

// saslStep is how far a connection is with SASL.
type saslStep uint8

const (
	saslNone  saslStep = iota
	saslBegun          // SaslAuthenticate must follow
	saslBare           // the message of the mechanism must follow, without the header of a request
	saslDone
)

const (
	saslPlain  = "PLAIN"       // RFC 4616
	saslBearer = "OAUTHBEARER" // RFC 7628
	// maxSASL is the size of the largest request with a token.
	maxSASL = wire.MaxTokenHello
)

var errLargeToken = refused(kerr.SaslAuthenticationFailed, "The token is too large: the limit is %d bytes.", creds.MaxJWT)

// mayReauthenticate reports whether the client may authenticate again on this connection (KIP-368), even after its
// token has expired.
func (c *conn) mayReauthenticate() bool { return c.id.Method == auth.MethodOIDC }

// saslHandshake lists the mechanisms, and accepts or refuses the one that the client has chosen.
func (c *conn) saslHandshake(req *kmsg.SASLHandshakeRequest, resp *kmsg.SASLHandshakeResponse) {
	resp.SupportedMechanisms = []string{saslPlain}
	if c.server.guard.Issuers.Any() {
		resp.SupportedMechanisms = append(resp.SupportedMechanisms, saslBearer)
	}
	switch {
	case c.server.Certs == nil: // before the client sends its password
		resp.ErrorCode = c.refuse(kerr.IllegalSaslState,
			"This node has no TLS, so others could read a password. Connect without SASL, or give the node certificates.", nil)
	case c.sasl != saslNone && !c.mayReauthenticate():
		resp.ErrorCode = c.refuse(kerr.IllegalSaslState, "This connection has used SASL before. Open a new one.", nil)
	case !slices.Contains(resp.SupportedMechanisms, req.Mechanism):
		resp.ErrorCode = c.refuse(kerr.UnsupportedSaslMechanism,
			"Use PLAIN with a token as the password, or a client certificate. OAUTHBEARER needs the setting auth.issuers.", nil)
	case req.Version == 0:
		c.sasl = saslBare
	default:
		c.sasl = saslBegun
	}
	c.closeAfterAnswer = resp.ErrorCode != 0
	c.bearer = req.Mechanism == saslBearer
}

// saslAuthenticate logs the client in with its token. After a failure, the connection ends.
func (c *conn) saslAuthenticate(req *kmsg.SASLAuthenticateRequest, resp *kmsg.SASLAuthenticateResponse) {
	resp.SASLAuthBytes = []byte{}
	if c.sasl != saslBegun {
		err := refused(kerr.IllegalSaslState, "SaslHandshake must come before SaslAuthenticate.")
		resp.ErrorCode, resp.ErrorMessage = c.failure(err)
	} else {
		resp.ErrorCode, resp.ErrorMessage = c.failure(c.login(string(req.SASLAuthBytes)))
	}
	c.closeAfterAnswer = resp.ErrorCode != 0
	if !c.closeAfterAnswer && c.mayReauthenticate() {
		resp.SessionLifetimeMillis = max(time.Until(c.id.Expires).Milliseconds(), 1)
	}
}

// refuseLargeToken refuses an oversized SaslAuthenticate without decoding it. A client that got no answer would try
// again for ever.
func (c *conn) refuseLargeToken(f *frame, correlation int32, resp *kmsg.SASLAuthenticateResponse) (answer, error) {
	f.skip(f.left)
	return answer{
		done: make(chan struct{}),
		finish: func() ([]byte, bool) {
			resp.SASLAuthBytes = []byte{}
			c.closeAfterAnswer = true
			resp.ErrorCode, resp.ErrorMessage = c.failure(errLargeToken)
			return encode(correlation, resp), false
		},
	}, f.err
}

// readBareToken reads the message that follows version 0 of SaslHandshake, which has no request header. The node
// accepts it with an empty frame, or refuses it by closing the connection.
func (c *conn) readBareToken(f *frame) (answer, error) {
	if f.left > maxSASL {
		return answer{}, tooLarge(f.left, maxSASL)
	}
	if !f.has(f.left) {
		return answer{}, f.err
	}
	message := f.fill(make([]byte, f.left))
	return answer{
		done: make(chan struct{}),
		finish: func() ([]byte, bool) {
			c.closeAfterAnswer = c.errorCode(c.login(string(message))) != 0
			if c.closeAfterAnswer {
				return nil, false
			}
			return make([]byte, 4), true
		},
	}, f.err
}

// login authenticates the client with the token in a SASL message.
func (c *conn) login(message string) error {
	c.sasl = saslDone
	ctx, cancel := context.WithTimeout(c.ctx, c.server.Config().HandshakeTimeout)
	defer cancel()
	before := c.id
	id := c.id
	if err := c.server.guard.Bearer(ctx, &id, "Bearer "+tokenIn(message, c.bearer)); err != nil {
		return c.loginError(err)
	}
	if c.mayReauthenticate() && id.Name != before.Name {
		return refused(kerr.SaslAuthenticationFailed,
			"This connection belongs to %s, and the new token to %s. Open a new connection.", before.Name, id.Name)
	}
	c.id = id
	if before.Method == auth.MethodOIDC && id.Principal() == before.Principal() {
		return nil
	}
	return c.loginError(c.register())
}

// tokenIn returns the token in a message of OAUTHBEARER or PLAIN. The user name and the extensions do not matter.
func tokenIn(message string, bearer bool) string {
	if !bearer {
		return message[strings.LastIndexByte(message, 0)+1:]
	}
	for pair := range strings.SplitSeq(message, "\x01") {
		if header, is := strings.CutPrefix(pair, "auth="); is {
			_, token, _ := strings.Cut(header, " ")
			return token
		}
	}
	return ""
}
