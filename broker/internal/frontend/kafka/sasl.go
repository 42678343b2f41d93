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
	// mostSASL is the size of the largest request with a token.
	mostSASL = wire.MaxTokenHello
)

var errLargeToken = refused(kerr.SaslAuthenticationFailed, "The token is too large: the limit is %d bytes.", creds.MaxJWT)

// renews reports whether the client may authenticate again on this connection (KIP-368), even after its token has expired.
func (c *conn) renews() bool { return c.id.Method == auth.MethodOIDC }

func (c *conn) saslHandshake(req *kmsg.SASLHandshakeRequest, resp *kmsg.SASLHandshakeResponse) {
	resp.SupportedMechanisms = []string{saslPlain}
	if c.server.guard.Issuers.Any() {
		resp.SupportedMechanisms = append(resp.SupportedMechanisms, saslBearer)
	}
	switch {
	case c.server.Certs == nil: // before the client sends its password
		resp.ErrorCode = c.refuse(kerr.IllegalSaslState, "This node has no TLS, so others could read a password. Connect without SASL, or give the node certificates.", nil)
	case c.sasl != saslNone && !c.renews():
		resp.ErrorCode = c.refuse(kerr.IllegalSaslState, "This connection has used SASL before. Open a new one.", nil)
	case !slices.Contains(resp.SupportedMechanisms, req.Mechanism):
		resp.ErrorCode = c.refuse(kerr.UnsupportedSaslMechanism,
			"Use PLAIN with a token as the password, or a client certificate. OAUTHBEARER needs the setting auth.issuers.", nil)
	case req.Version == 0:
		c.sasl = saslBare
	default:
		c.sasl = saslBegun
	}
	c.last, c.bearer = resp.ErrorCode != 0, req.Mechanism == saslBearer
}

func (c *conn) saslAuthenticate(req *kmsg.SASLAuthenticateRequest, resp *kmsg.SASLAuthenticateResponse) {
	resp.SASLAuthBytes = []byte{}
	if c.sasl != saslBegun {
		resp.ErrorCode, resp.ErrorMessage = c.failure(refused(kerr.IllegalSaslState, "SaslHandshake must come before SaslAuthenticate."))
	} else {
		resp.ErrorCode, resp.ErrorMessage = c.failure(c.login(string(req.SASLAuthBytes)))
	}
	c.last = resp.ErrorCode != 0
	if !c.last && c.renews() {
		resp.SessionLifetimeMillis = max(time.Until(c.id.Expires).Milliseconds(), 1)
	}
}

// largeToken refuses a SaslAuthenticate without decoding it. A client that got no answer would try again for ever.
func (c *conn) largeToken(f *frame, correlation int32, resp *kmsg.SASLAuthenticateResponse) (answer, error) {
	f.skip(f.left)
	return answer{done: make(chan struct{}), finish: func() ([]byte, bool) {
		resp.SASLAuthBytes = []byte{}
		c.last = true
		resp.ErrorCode, resp.ErrorMessage = c.failure(errLargeToken)
		return encode(correlation, resp), false
	}}, f.err
}

// bareToken reads the message that follows version 0 of SaslHandshake. An empty frame accepts it, and the end of the connection refuses it.
func (c *conn) bareToken(f *frame) (answer, error) {
	if f.left > mostSASL {
		return answer{}, tooLarge(f.left, mostSASL)
	}
	if !f.has(f.left) {
		return answer{}, f.err
	}
	message := f.fill(make([]byte, f.left))
	return answer{done: make(chan struct{}), finish: func() ([]byte, bool) {
		c.last = c.code(c.login(string(message))) != 0
		if c.last {
			return nil, false
		}
		return make([]byte, 4), true
	}}, f.err
}

// login makes the client the holder of the token in a message of its mechanism.
func (c *conn) login(message string) error {
	c.sasl = saslDone
	ctx, cancel := context.WithTimeout(c.ctx, c.server.Config().HandshakeTimeout)
	defer cancel()
	before, id := c.id, c.id
	if err := c.server.guard.Bearer(ctx, &id, "Bearer "+tokenIn(message, c.bearer)); err != nil {
		return c.loginError(err)
	}
	if c.renews() && id.Name != before.Name {
		return refused(kerr.SaslAuthenticationFailed, "This connection belongs to %s, and the new token to %s. Open a new connection.", before.Name, id.Name)
	}
	c.id = id
	if before.Method == auth.MethodOIDC && id.Principal() == before.Principal() {
		return nil
	}
	return c.loginError(c.enter())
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
