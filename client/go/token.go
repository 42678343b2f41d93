package client

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/auth/bearer"
	"github.com/tidewire/tidewire/proto/wire"
)

// WithToken makes the client use TLS, and prove with a token who it is. It never sends the token without TLS.
//
// `tidewire token create` prints a token that contains the fingerprint of the cluster's CA, so the client needs no
// certificates, and sends it only to nodes of that cluster. The token may also be the JWT of an issuer that the cluster
// trusts. A JWT names no CA: the client then trusts the system's roots, and checks the host name. With either kind,
// WithCA, WithCertificates or WithTLS decide which nodes the client trusts, if one of them is given.
//
// When the token expires, calls fail with ErrAuth. WithTokenFile and WithTokenSource renew it.
func WithToken(token string) Option { return func(c *config) { c.token = &token } }

// WithTokenSource is like WithToken, but the client asks source for a token, and for the next one in time. It renews
// a JWT on its open connections, which publishers and consumers do not notice. A new token of `tidewire token create`
// applies to new connections.
//
// The client calls source from a goroutine of its own, once for all connections: every two seconds until source has
// another token, and then after half of that JWT's lifetime. So source may have a cache, as those of golang.org/x/oauth2
// do. If source fails or takes over 20 seconds, the client keeps the old token and asks again. Close does not wait
// for a call that ignores its context.
//
// Connect fails if it gets no token that a node accepts. Later, calls wait for one until their context ends. They fail
// with ErrAuth if the identity is shut out, or if source keeps returning a token of the cluster that the nodes refuse.
func WithTokenSource(source func(ctx context.Context) (string, error)) Option {
	return func(c *config) { c.tokenSource = &source }
}

// WithTokenFile is WithTokenSource for a file that another program replaces, such as a projected service account token
// of Kubernetes.
func WithTokenFile(path string) Option { return WithTokenSource(bearer.File(path)) }

// tokens returns the keeper of the client's token, or nil if it has none.
func (c *config) tokens() (*bearer.Keeper, error) {
	switch {
	case c.token != nil && c.tokenSource != nil:
		return nil, errors.New("tidewire: give only one of WithToken, WithTokenFile and WithTokenSource")
	case c.token != nil:
		token, err := bearer.Parse(*c.token)
		if err != nil {
			return nil, fmt.Errorf("tidewire: WithToken: %w", err)
		}
		return bearer.Fixed(token), nil
	case c.tokenSource == nil:
		return nil, nil
	case *c.tokenSource == nil:
		return nil, errors.New("tidewire: WithTokenSource: nil")
	}
	return bearer.New(*c.tokenSource, func(err error) {
		c.logger.Warn("the client gets no new token, and keeps asking", "error", err)
	}), nil
}

// token returns the token for a new connection or a call of the admin API. It is zero if the client has none.
func (p *security) token(ctx context.Context) (bearer.Token, error) {
	token, err := p.tokens.Get(ctx)
	if err != nil {
		return token, &Error{Code: wire.CodeAuth, Message: "the client has no valid token", Retriable: true, Err: err}
	}
	return token, nil
}

// authenticate adds a token to a HELLO.
func authenticate(h *wire.Hello, token bearer.Token) {
	switch {
	case token.Own != nil:
		h.Mechanism = wire.MechanismToken
		h.Credentials = []byte(token.Own.Credentials())
	case token.IsJWT():
		h.Mechanism = wire.MechanismJWT
		h.Credentials = []byte(token.Text)
		h.Features |= wire.FeatureRenew
	}
}

// tokenRefused completes the error with which a node has refused a HELLO or a call with this token. It makes the error
// retriable if a later token can help.
func (p *security) tokenRefused(ctx context.Context, token bearer.Token, e *Error) {
	if e.Code == wire.CodeTooLarge && token.IsJWT() { // a node that takes JWTs takes the largest that the client sends
		*e = Error{Code: wire.CodeUnsupported, Message: "the node takes no JWT: it has no issuer in its settings"}
	}
	if e.Code != wire.CodeAuth {
		return
	}
	late, failing := p.tokens.Late(ctx, token, e.Detail)
	e.Retriable = e.Retriable || late
	if failing != nil {
		e.Err = fmt.Errorf("the client gets no new token: %w", failing)
	}
}

// renews reports whether the client replaces the token of this connection while it is open.
func (cn *conn) renews() bool {
	return cn.c.security.tokens.Renews() && cn.token.IsJWT()
}

// renew sends each new token to the node, until ctx or the connection ends. If the node refuses one, the old token
// stays in force there, and renew tries again with the newest.
func (cn *conn) renew(ctx context.Context) {
	c := cn.c
	tokens := cn.c.security.tokens
	last := cn.token
	attempt := 0
	for {
		next, err := tokens.Next(ctx, last)
		if err != nil {
			return
		}
		if !next.IsJWT() { // AUTH takes only a JWT; the next connection uses this token
			last = next
			continue
		}
		auth := wire.Auth{Mechanism: wire.MechanismJWT, Data: []byte(next.Text)}
		frames, err := cn.call(ctx, auth.AppendTo)
		if err == nil {
			err = expect(frames, wire.OpOK)
		}
		if err == nil {
			cn.token = next
			last = next
			attempt = 0
			continue
		}
		e, refused := errors.AsType[*Error](err)
		if !refused || errors.Is(err, ErrDisconnected) || e.Detail == wire.DetailIdentityChanged {
			// Repeating the AUTH cannot help. The old token stays in force on this connection.
			return
		}
		level := slog.LevelDebug
		if attempt == 0 {
			level = slog.LevelWarn
		}
		c.cfg.logger.Log(ctx, level, "a node does not accept the new token yet", "address", cn.address, "error", err)
		if e.Code == wire.CodeAuth {
			_ = tokens.Refused(next) // the keeper has logged a failing source
		}
		if c.sleep(ctx, attempt, e.RetryAfter) != nil {
			return
		}
		attempt++
	}
}

// withRefusal takes the error of a context. If the client is waiting for a token that the nodes accept, it adds their
// refusal to it. It leaves a plain cancellation as it is; any other cause may be a timeout.
func (c *Client) withRefusal(err error) error {
	if why := c.tokenRefusal.Load(); why != nil && err != nil && !errors.Is(err, context.Canceled) {
		return fmt.Errorf("%w: %w", err, *why)
	}
	return err
}

// awaitRefusals pings the other nodes after one has ended its connection with AUTH, and waits for the connections that
// end too. They usually have the same token, so reconnect would otherwise take one a moment before its end.
func (c *Client) awaitRefusals() {
	ctx, cancel := context.WithTimeout(c.ctx, nodeTimeout)
	defer cancel()
	c.mu.Lock()
	others := slices.Collect(maps.Values(c.conns))
	c.mu.Unlock()
	for _, cn := range others {
		ping := wire.Ping{Data: uint64(time.Now().UnixNano())}
		encode := func(dst []byte, corr uint32) []byte { return ping.AppendTo(dst, wire.OpPing, corr) }
		if _, err := cn.call(ctx, encode); err != nil {
			select {
			case <-cn.removed:
			case <-ctx.Done():
			}
		}
	}
}
