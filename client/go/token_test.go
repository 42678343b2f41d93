package client

import (
	"context"
	"encoding/pem"
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/testing/issuertest"
	"github.com/tidewire/tidewire/proto/wire"
)

// signIn is a scripted node with TLS, and a source whose token the test sets.
type signIn struct {
	*network
	issuer *issuertest.Issuer
	ca     *authority
	caFile string
	token  atomic.Pointer[string]
	refuse atomic.Pointer[func(credentials string) *wire.Error]
	hellos chan string // their credentials
}

func newSignIn(t *testing.T) *signIn {
	s := &signIn{network: newNetwork(t, "a:1"), issuer: issuertest.New(t), ca: newAuthority(t), hellos: make(chan string, 1<<16)}
	s.caFile = filepath.Join(t.TempDir(), "ca.crt")
	if err := os.WriteFile(s.caFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.ca.cert.Raw}), 0o600); err != nil {
		t.Fatal(err)
	}
	s.pair = sockets(t, s.ca.node())
	s.nodes["a:1"].welcome.Features |= wire.FeatureRenew
	s.nodes["a:1"].hello = func(h *wire.Hello) []byte {
		s.hellos <- string(h.Credentials)
		if refuse := s.refuse.Load(); refuse != nil {
			if e := (*refuse)(string(h.Credentials)); e != nil {
				return e.AppendTo(nil, 0)
			}
		}
		return nil
	}
	s.issue()
	return s
}

// issue gives the source a new token. Its short lifetime makes the client ask often; the scripted node ignores it.
func (s *signIn) issue() string {
	token := s.issuer.Sign(issuertest.Claims{"iat": 1000, "exp": 1001})
	s.token.Store(&token)
	return token
}

func (s *signIn) source(context.Context) (string, error) { return *s.token.Load(), nil }

// refuses makes the node refuse a HELLO with these credentials.
func (s *signIn) refuses(credentials string, detail wire.Detail) {
	s.refuse.Store(new(func(got string) *wire.Error {
		if got != credentials {
			return nil
		}
		return authError(detail, wire.ErrorEndsConnection)
	}))
}

func authError(detail wire.Detail, bits wire.ErrorBits) *wire.Error {
	return &wire.Error{Code: wire.CodeAuth, Bits: bits | wire.ErrorHasAbout, Message: "refused: " + string(detail), Detail: detail}
}

// auth waits for an AUTH with this token.
func (p *peer) auth(want string) (corr uint32) {
	p.t.Helper()
	f := p.next(wire.OpAuth)
	var a wire.Auth
	if err := a.Decode(f.Body); err != nil || string(a.Data) != want {
		p.t.Fatalf("AUTH has another token; error: %v", err)
	}
	return f.Corr
}

// TestJWTTrust: a JWT goes only to a node that the CA, the directory or the system vouches for.
func TestJWTTrust(t *testing.T) {
	s := newSignIn(t)
	token := WithToken(*s.token.Load())
	other := newSignIn(t)
	for name, opts := range map[string][]Option{
		"the system's roots":          {token},
		"another CA":                  {token, WithCA(other.caFile)},
		"another CA, with a good dir": {token, WithCA(other.caFile), WithCertificates(s.ca.dir(s.ca, nextYear()))},
	} {
		if _, err := Connect(t.Context(), "a:1", append(opts, WithDialer(s.dial))...); !errors.Is(err, ErrUntrusted) || len(s.hellos) > 0 {
			t.Errorf("%s: %v, and %d HELLOs", name, err, len(s.hellos))
		}
	}
	for _, trust := range []Option{WithCA(s.caFile), WithCertificates(filepath.Dir(s.caFile))} {
		if s.connect("a:1", token, trust); <-s.hellos != *s.token.Load() {
			t.Error("HELLO lacks the JWT")
		}
	}
	s.pair = sockets(t, nil)
	if _, err := Connect(t.Context(), "a:1", token, WithDialer(s.dial)); err == nil || len(s.hellos) > 0 {
		t.Errorf("without TLS: %v, and %d HELLOs", err, len(s.hellos))
	}
}

func TestTokenOptions(t *testing.T) {
	s := newSignIn(t)
	token := *s.token.Load()
	errDown := errors.New("down")
	for want, opts := range map[string][]Option{
		"only one of":  {WithToken(token), WithTokenSource(s.source)},
		"nil":          {WithTokenSource(nil)},
		"no such file": {WithTokenFile(filepath.Join(t.TempDir(), "none"))},
		"token itself": {WithTokenFile(token)},
		"WithCA":       {WithCA(token)},
		"down":         {WithTokenSource(func(context.Context) (string, error) { return token, errDown })},
	} {
		_, err := Connect(t.Context(), "a:1", append(opts, WithDialer(s.dial))...)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), token[:30]) {
			t.Errorf("want %q, got %v", want, err)
		}
	}
}

// TestRenewalRefusedForNow: the client keeps the connection, and offers the token again.
func TestRenewalRefusedForNow(t *testing.T) {
	s := newSignIn(t)
	c := s.connect("a:1", WithTokenSource(s.source), WithCA(s.caFile))
	p := s.accept("a:1")
	second := s.issue()
	down := wire.Error{Code: wire.CodeOverloaded, Bits: wire.ErrorRetriable | wire.ErrorEndsCorr}
	p.send(down.AppendTo(nil, p.auth(second)))
	p.send(authError("", wire.ErrorEndsCorr).AppendTo(nil, p.auth(second)))
	corr := p.auth(second)
	third := s.issue() // while an AUTH is open
	if _, err := c.Ping(t.Context()); err != nil {
		t.Fatal(err)
	}
	p.send(wire.AppendEmpty(nil, wire.OpOK, corr))
	p.auth(third)
	if len(s.hellos) != 1 {
		t.Errorf("%d connections", len(s.hellos))
	}
}

// The nodes never accept the second token, so the client has to ask its source for the third.
func TestRenewalPassesARefusedToken(t *testing.T) {
	s := newSignIn(t)
	s.connect("a:1", WithTokenSource(s.source), WithCA(s.caFile))
	p := s.accept("a:1")
	corr, third := p.auth(s.issue()), s.issue()
	for a, began := new(wire.Auth), time.Now(); string(a.Data) != third; {
		p.send(authError(wire.DetailTokenAudience, wire.ErrorEndsCorr).AppendTo(nil, corr))
		f := p.next(wire.OpAuth)
		if corr = f.Corr; a.Decode(f.Body) != nil || time.Since(began) > 20*time.Second {
			t.Fatal("the client keeps sending the refused token")
		}
	}
}

// TestExpiryWithSource: calls wait for the next token, and say why if their context ends first.
func TestExpiryWithSource(t *testing.T) {
	s := newSignIn(t)
	c := s.connect("a:1", WithTokenSource(s.source), WithCA(s.caFile))
	p := s.accept("a:1")
	s.refuses(<-s.hellos, wire.DetailTokenExpired)
	listed := make(chan error, 1)
	go func() {
		_, err := c.Streams(t.Context())
		listed <- err
	}()
	p.send(authError(wire.DetailTokenExpired, wire.ErrorEndsConnection).AppendTo(nil, p.next(wire.OpMetadata).Corr))
	for range 3 {
		<-s.hellos
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
	defer cancel()
	if _, err := c.Ping(ctx); !errors.Is(err, context.DeadlineExceeded) || !errors.Is(err, ErrAuth) {
		t.Errorf("Ping: %v", err)
	}
	stalled := errors.New("stalled")
	ctx, stall := context.WithCancelCause(t.Context())
	stall(stalled)
	if _, err := c.Ping(ctx); !errors.Is(err, stalled) || !errors.Is(err, ErrAuth) {
		t.Errorf("Ping with a cause: %v", err)
	}
	if err := c.Unreachable(); !errors.Is(err, ErrUnreachable) || !errors.Is(err, ErrAuth) {
		t.Errorf("Unreachable: %v", err)
	}
	if err := (&memberPart{m: &member{c: c}, stream: new(stream)}).unconfirmedError(); !errors.Is(err, ErrAuth) {
		t.Errorf("Close of a consumer: %v", err)
	}
	s.issue()
	s.accept("a:1").metadata(orders(1))
	if err := errors.Join(<-listed, c.Unreachable()); err != nil {
		t.Error(err)
	}
}

// TestExpiryIsNoReconnection: the connection to another node has the same token, and ends a moment later.
func TestExpiryIsNoReconnection(t *testing.T) {
	s := newSignIn(t)
	s.nodes["b:1"] = newNetwork(t, "a:1", "b:1").nodes["b:1"]
	s.nodes["b:1"].welcome.Features |= wire.FeatureRenew
	s.nodes["b:1"].hello = s.nodes["a:1"].hello
	states := make(chan State, 16)
	c := s.connect("a:1", WithTokenSource(s.source), WithCA(s.caFile), WithStateFunc(func(s State, _ error) { states <- s }))
	if _, err := c.connWithTimeout(t.Context(), "b:1"); err != nil {
		t.Fatal(err)
	}
	a, b := s.accept("a:1"), s.accept("b:1")
	s.refuses(<-s.hellos, wire.DetailTokenExpired)
	<-s.hellos
	b.silent.Store(true)
	expired := authError(wire.DetailTokenExpired, wire.ErrorEndsConnection).AppendTo(nil, 0)
	a.send(expired)
	for wait(t, states) != Disconnected {
	}
	b.send(expired)
	if <-s.hellos; len(states) > 0 {
		t.Errorf("the client says that it is %v", <-states)
	}
}

// TestRefusalIsForgotten: the token is not to blame while no node answers.
func TestRefusalIsForgotten(t *testing.T) {
	s := newSignIn(t)
	dials := make(chan struct{})
	var down atomic.Bool
	c := s.connect("a:1", WithTokenSource(s.source), WithCA(s.caFile), WithDialer(func(ctx context.Context, address string) (net.Conn, error) {
		if !down.Load() {
			return s.dial(ctx, address)
		}
		select {
		case dials <- struct{}{}:
		case <-ctx.Done():
		}
		return nil, errors.New("refused")
	}))
	down.Store(true)
	s.accept("a:1").send(authError(wire.DetailTokenExpired, wire.ErrorEndsConnection).AppendTo(nil, 0))
	wait(t, dials)
	wait(t, dials)
	if err := c.Unreachable(); errors.Is(err, ErrAuth) {
		t.Error(err)
	}
}

// TestFinalRefusals: calls fail if no later token can help.
func TestFinalRefusals(t *testing.T) {
	for _, name := range []string{"fixed JWT", "shut out", "revoked token of the cluster"} {
		t.Run(name, func(t *testing.T) {
			s := newSignIn(t)
			token, detail := WithTokenSource(s.source), wire.DetailShutOut
			switch name {
			case "fixed JWT":
				token, detail = WithToken(*s.token.Load()), wire.DetailTokenExpired
			case "revoked token of the cluster":
				s.token.Store(new(creds.NewToken(creds.FingerprintOf(s.ca.cert)).String()))
				detail = ""
			}
			c := s.connect("a:1", token, WithCA(s.caFile))
			s.refuses(<-s.hellos, detail)
			s.accept("a:1").hangUp()
			if _, err := c.Ping(t.Context()); !errors.Is(err, ErrAuth) || !strings.Contains(err.Error(), "refused: "+string(detail)) {
				t.Errorf("Ping: %v", err)
			}
		})
	}
}

// TestOwnTokenReplaced: a source may give tokens of the cluster, which name the CA.
func TestOwnTokenReplaced(t *testing.T) {
	s := newSignIn(t)
	replace := func() { s.token.Store(new(creds.NewToken(creds.FingerprintOf(s.ca.cert)).String())) }
	replace()
	c := s.connect("a:1", WithTokenSource(s.source))
	s.refuses(<-s.hellos, wire.DetailTokenExpired)
	replace()
	s.accept("a:1").hangUp()
	if _, err := c.Ping(t.Context()); err != nil {
		t.Error(err)
	}
}

// TestNodeTooOldForJWT: such a node refuses the size of the HELLO.
func TestNodeTooOldForJWT(t *testing.T) {
	s := newSignIn(t)
	s.refuse.Store(new(func(string) *wire.Error { return &wire.Error{Code: wire.CodeTooLarge, Bits: wire.ErrorEndsConnection} }))
	token := s.issuer.Token("ann", time.Hour, issuertest.Groups(200)...)
	if _, err := Connect(t.Context(), "a:1", WithToken(token), WithCA(s.caFile), WithDialer(s.dial)); !errors.Is(err, ErrUnsupported) {
		t.Error(err)
	}
}
