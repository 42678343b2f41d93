package client

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"io"
	"math/big"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/internal/auth/bearer"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/proto/wire"
)

// authority is a CA for tests.
type authority struct {
	t    *testing.T
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

func newAuthority(t *testing.T) *authority {
	a := &authority{t: t}
	template := &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "test CA"}, IsCA: true, BasicConstraintsValid: true,
		NotBefore: time.Unix(0, 0), NotAfter: time.Now().AddDate(1, 0, 0), KeyUsage: x509.KeyUsageCertSign}
	a.cert, a.key = a.sign(template, nil)
	return a
}

func (a *authority) sign(template *x509.Certificate, parent *authority) (*x509.Certificate, *ecdsa.PrivateKey) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		a.t.Fatal(err)
	}
	by, with := template, key
	if parent != nil {
		by, with = parent.cert, parent.key
	}
	der, err := x509.CreateCertificate(rand.Reader, template, by, key.Public(), with)
	if err != nil {
		a.t.Fatal(err)
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		a.t.Fatal(err)
	}
	return cert, key
}

// issue returns a certificate for a holder. It is valid until the given time.
func (a *authority) issue(h creds.Holder, until time.Time) tls.Certificate {
	cert, key := a.sign(&x509.Certificate{SerialNumber: big.NewInt(2), URIs: []*url.URL{h.URI()}, NotBefore: time.Unix(0, 0), NotAfter: until}, a)
	return tls.Certificate{Certificate: [][]byte{cert.Raw, a.cert.Raw}, PrivateKey: key, Leaf: cert}
}

// node configures a node. It accepts clients without a certificate.
func (a *authority) node() *tls.Config {
	pool := x509.NewCertPool()
	pool.AddCert(a.cert)
	return &tls.Config{Certificates: []tls.Certificate{a.issue(creds.Holder{Role: creds.Node, Name: "one"}, time.Now().AddDate(1, 0, 0))},
		ClientCAs: pool, ClientAuth: tls.VerifyClientCertIfGiven, NextProtos: []string{creds.ProtocolClient}}
}

// sockets makes connections whose node uses TLS with cfg, or none if cfg is nil. A net.Pipe cannot be used for TLS: it has no buffer, and
// both sides may write at the same time.
func sockets(t *testing.T, cfg *tls.Config) func() (client, node net.Conn) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	return func() (net.Conn, net.Conn) {
		ours, err := net.Dial("tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		theirs, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		if cfg != nil {
			theirs = tls.Server(theirs, cfg)
		}
		return ours, theirs
	}
}

// dir writes the files of a client. ca.crt is that of other.
func (a *authority) dir(other *authority, until time.Time) string {
	dir := a.t.TempDir()
	own := a.issue(creds.Holder{Role: creds.Client, Name: "shop"}, until)
	key, err := x509.MarshalPKCS8PrivateKey(own.PrivateKey)
	if err != nil {
		a.t.Fatal(err)
	}
	for name, block := range map[string]*pem.Block{
		"ca.crt":     {Type: "CERTIFICATE", Bytes: other.cert.Raw},
		"client.crt": {Type: "CERTIFICATE", Bytes: own.Certificate[0]},
		"client.key": {Type: "PRIVATE KEY", Bytes: key},
	} {
		if err := os.WriteFile(filepath.Join(dir, name), pem.EncodeToMemory(block), 0o600); err != nil {
			a.t.Fatal(err)
		}
	}
	return dir
}

func nextYear() time.Time { return time.Now().AddDate(1, 0, 0) }

// TestCertificates: the node learns the name in the certificate, and large and small batches arrive as they were sent.
func TestCertificates(t *testing.T) {
	ca := newAuthority(t)
	n := newNetwork(t, "a:1")
	n.pair = sockets(t, ca.node())
	c := n.connect("a:1", WithCertificates(ca.dir(ca, nextYear())))
	p := n.accept("a:1")
	state := p.nc.(*tls.Conn).ConnectionState()
	if h, err := creds.HolderOf(state.PeerCertificates[0]); err != nil || h.Name != "shop" || state.NegotiatedProtocol != creds.ProtocolClient {
		t.Fatalf("the node sees %v, %v, protocol %q", h, err, state.NegotiatedProtocol)
	}
	c.topology.learn(topologyOf(orders(1)))
	large := strings.Repeat("x", 200<<10)
	c.PublishAsync(t.Context(), message(large), nil)
	corr, _ := p.open(0)
	p.publish().want(t, 0, large)
	c.PublishAsync(t.Context(), message("small"), nil)
	done := flush(t, c)
	p.publish().want(t, 1, "small")
	p.ack(corr, 0, 2, 0)
	wantFlushed(t, done)
}

// TestToken: the client sends the token's id and secret, and only to a node of the cluster that has made the token.
func TestToken(t *testing.T) {
	ca := newAuthority(t)
	token := creds.NewToken(creds.FingerprintOf(ca.cert))
	n := newNetwork(t, "a:1", "b:1")
	var got atomic.Pointer[wire.Hello]
	n.nodes["a:1"].hello = func(h *wire.Hello) []byte { got.Store(h); return nil }
	n.pair = sockets(t, ca.node())
	n.connect("a:1", WithToken(" "+token.String()+"\n"))
	if h := got.Load(); h.Mechanism != "token" || string(h.Credentials) != token.Credentials() {
		t.Fatalf("HELLO has mechanism %q and %d bytes of credentials", h.Mechanism, len(h.Credentials))
	}

	got.Store(nil)
	n.pair = sockets(t, newAuthority(t).node())
	_, err := Connect(t.Context(), "a:1", WithDialer(n.dial), WithToken(token.String()))
	if !errors.Is(err, ErrUntrusted) || !errors.Is(err, creds.ErrOtherCA) || got.Load() != nil {
		t.Fatalf("another cluster: %v", err)
	}
	if strings.Contains(err.Error(), token.Secret) {
		t.Fatalf("the error contains the secret: %v", err)
	}
}

// TestCannotAuthenticate: each reason why a client cannot connect has its own error, and says what to do.
func TestCannotAuthenticate(t *testing.T) {
	ca, foreign := newAuthority(t), newAuthority(t)
	token := creds.NewToken(creds.FingerprintOf(ca.cert)).String()
	good := ca.dir(ca, nextYear())
	old := ca.issue(creds.Holder{Role: creds.Client, Name: "shop"}, time.Now().Add(-time.Hour))
	alien := foreign.issue(creds.Holder{Role: creds.Client, Name: "shop"}, nextYear())
	refusal := (&wire.Error{Code: wire.CodeAuth, Bits: wire.ErrorEndsConnection, Message: "the token was revoked"}).AppendTo(nil, 0)
	alert := []byte{21, 3, 1, 0, 2, 2, 70}
	for name, test := range map[string]struct {
		node   *tls.Config
		answer []byte // to HELLO
		option Option
		is     error
		says   string
	}{
		"no TLS on the client":      {nil, alert, WithName(""), ErrAuth, "WithCertificates or WithToken"},
		"no credentials":            {nil, refusal, WithName(""), ErrAuth, "WithCertificates or WithToken"},
		"the node is of another CA": {ca.node(), nil, WithCertificates(foreign.dir(foreign, nextYear())), ErrUntrusted, "unknown authority"},
		"the client is of another CA": {ca.node(), nil, WithTLS(&tls.Config{InsecureSkipVerify: true, Certificates: []tls.Certificate{alien}}), ErrAuth,
			"does not accept the client's certificate"},
		"files of two CAs":    {ca.node(), nil, WithCertificates(foreign.dir(ca, nextYear())), nil, "does not vouch"},
		"expired certificate": {ca.node(), nil, WithTLS(&tls.Config{InsecureSkipVerify: true, Certificates: []tls.Certificate{old}}), ErrAuth, "expired"},
		"expired files":       {ca.node(), nil, WithCertificates(ca.dir(ca, time.Now().Add(-time.Hour))), nil, "tidewire cert renew"},
		"another protocol":    {&tls.Config{Certificates: ca.node().Certificates, NextProtos: []string{"h2"}}, nil, WithCertificates(good), nil, "not for the protocol of Tidewire"},
		"revoked token":       {ca.node(), refusal, WithToken(token), ErrAuth, "the token was revoked"},
		"not a token":         {nil, nil, WithToken("hunter2"), nil, "this is not a token"},
		"no directory":        {nil, nil, WithCertificates(filepath.Join(good, "missing")), nil, "missing"},
		"two ways":            {nil, nil, func(c *config) { WithTLS(new(tls.Config))(c); WithCertificates(good)(c) }, nil, "give one of them"},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNetwork(t, "a:1")
			n.pair = sockets(t, test.node)
			n.nodes["a:1"].hello = func(*wire.Hello) []byte { return test.answer }
			_, err := Connect(t.Context(), "a:1", WithDialer(n.dial), test.option)
			if err == nil || !strings.Contains(err.Error(), test.says) || test.is != nil && !errors.Is(err, test.is) {
				t.Fatalf("got %v, want %v with %q", err, test.is, test.says)
			}
			if strings.Contains(err.Error(), "hunter2") || strings.Contains(err.Error(), token) {
				t.Fatalf("the error contains the secret: %v", err)
			}
		})
	}
}

// TestNodeWithoutTLS: whatever a port without TLS answers to a client with a token, the error says so, and the token stays here.
func TestNodeWithoutTLS(t *testing.T) {
	token := creds.NewToken(creds.Fingerprint{1})
	busy := (&wire.Error{Code: wire.CodeLimit, Bits: wire.ErrorEndsConnection, Message: "too many connections"}).AppendTo(nil, 0)
	other := (&wire.Error{Code: wire.CodeMalformed, Message: "no"}).AppendTo(nil, 0)
	for name, test := range map[string]struct {
		answer string
		is     error
		says   string
	}{
		"HTTP":    {"HTTP/1.1 400 Bad Request\r\n\r\n", ErrNoTLS, "does not use TLS"},
		"a frame": {string(other), ErrNoTLS, "does not use TLS"},
		"busy":    {string(busy), ErrLimit, "too many connections"},
		"nothing": {"", nil, "does this port use TLS?"},
	} {
		t.Run(name, func(t *testing.T) {
			ours, theirs := sockets(t, nil)()
			got := async(func() (string, error) {
				b := make([]byte, 4<<10)
				n, err := theirs.Read(b)
				_, _ = theirs.Write([]byte(test.answer))
				return string(b[:n]), errors.Join(err, theirs.Close())
			})
			dial := func(context.Context, string) (net.Conn, error) { return ours, nil }
			_, err := Connect(t.Context(), "a:1", WithDialer(dial), WithToken(token.String()))
			if err == nil || !strings.Contains(err.Error(), test.says) || test.is != nil && !errors.Is(err, test.is) {
				t.Errorf("got %v, want %v with %q", err, test.is, test.says)
			}
			if sent := wait(t, got); sent.err != nil || strings.Contains(sent.value, token.ID) || strings.Contains(sent.value, token.Secret) {
				t.Errorf("the client sent %q, %v", sent.value, sent.err)
			}
		})
	}
}

// TestRenewed: a client that connects again uses the certificate that is in the directory then.
func TestRenewed(t *testing.T) {
	ca := newAuthority(t)
	dir := ca.dir(ca, nextYear())
	n := newNetwork(t, "a:1")
	n.pair = sockets(t, ca.node())
	n.connect("a:1", WithCertificates(dir), WithBackoff(time.Millisecond, time.Millisecond))
	shown := func(p *peer) *x509.Certificate { return p.nc.(*tls.Conn).ConnectionState().PeerCertificates[0] }
	p := n.accept("a:1")
	before := shown(p)
	renewed := ca.dir(ca, nextYear().AddDate(0, 1, 0))
	for _, name := range []string{"client.key", "client.crt"} {
		if err := os.Rename(filepath.Join(renewed, name), filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
	}
	p.nc.Close()
	if now := shown(n.accept("a:1")); now.Equal(before) {
		t.Error("the client shows its old certificate")
	}
}

// TestLockedOut: when the nodes do not accept the client any more, subscriptions end and records fail. The client tries again only
// rarely, and continues if a node accepts it.
func TestLockedOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t, "a:1")
		var revoked atomic.Bool
		refusal := wire.Error{Code: wire.CodeAuth, Bits: wire.ErrorEndsConnection, Message: "the token was revoked"}
		n.nodes["a:1"].hello = func(*wire.Hello) []byte {
			if revoked.Load() {
				return refusal.AppendTo(nil, 0)
			}
			return nil
		}
		c := n.connect("a:1")
		defer c.Close()
		p := n.accept("a:1")
		subscribed := async(func() (*Subscription, error) { return c.Subscribe(t.Context(), "orders.>", FromFirst()) })
		p.metadata(orders(1))
		p.subscribe()
		sub := wait(t, subscribed).value

		revoked.Store(true)
		p.fail(0, refusal)
		for _, err := range sub.All(t.Context()) {
			if !errors.Is(err, ErrAuth) {
				t.Fatalf("the subscription ends with %v", err)
			}
		}
		failed := make(chan error, 1)
		if err := c.PublishAsync(t.Context(), message("1"), func(_ Ack, err error) { failed <- err }); err != nil {
			t.Fatal(err)
		}
		if err := <-failed; !errors.Is(err, ErrAuth) {
			t.Fatalf("the record fails with %v", err)
		}
		if _, err := c.Ping(t.Context()); !errors.Is(err, ErrAuth) {
			t.Fatalf("Ping: %v", err)
		}
		n.mu.Lock()
		before := len(n.dials)
		n.mu.Unlock()
		time.Sleep(time.Minute) // in the bubble's time
		n.mu.Lock()
		if tries := len(n.dials) - before; tries < 1 || tries > 2*7 { // the client knows two addresses
			t.Errorf("%d attempts in a minute", tries)
		}
		n.mu.Unlock()

		revoked.Store(false)
		time.Sleep(lockedOutPause) // accept alone would give up at the very moment of the next attempt
		n.accept("a:1")
		synctest.Wait()
		if _, err := c.Ping(t.Context()); err != nil {
			t.Fatalf("after the node accepts the client again: %v", err)
		}
	})
}

// TestDenied: a node that denies a record or withdraws the right to read is not asked again.
func TestDenied(t *testing.T) {
	_, c, p, corr := publishing(t)
	failed := make(chan error, 1)
	c.PublishAsync(t.Context(), message("1"), func(_ Ack, err error) { failed <- err })
	p.publish()
	p.fail(corr, wire.Error{Code: wire.CodeDenied, Bits: wire.ErrorOneBatch, Sequence: 1, Message: "shop may not publish to orders.new"})
	if err := wait(t, failed); !errors.Is(err, ErrDenied) {
		t.Fatalf("the record fails with %v", err)
	}

	subscribed := async(func() (*Subscription, error) { return c.Subscribe(t.Context(), "orders.>", FromFirst()) })
	p.metadata(orders(1))
	corr, _ = p.subscribe()
	sub := wait(t, subscribed).value
	p.fail(corr, wire.Error{Code: wire.CodeDenied, Bits: wire.ErrorEndsCorr, Message: "shop may not read orders.>"})
	for _, err := range sub.All(t.Context()) {
		if !errors.Is(err, ErrDenied) {
			t.Fatalf("the subscription ends with %v", err)
		}
	}
}

// writeCounter counts the writes to a connection.
type writeCounter struct {
	net.Conn
	writes atomic.Int64
}

func (c *writeCounter) Write(b []byte) (int, error) {
	c.writes.Add(1)
	return c.Conn.Write(b)
}

// TestRecordsGathered: TLS cuts a batch into records of 16 KiB, but few writes carry them.
func TestRecordsGathered(t *testing.T) {
	ca := newAuthority(t)
	ours, theirs := sockets(t, ca.node())()
	defer theirs.Close()
	counting := &writeCounter{Conn: ours}
	received := async(func() (int64, error) { return io.Copy(io.Discard, theirs) })
	c := &Client{cfg: defaults(), security: security{tls: &tls.Config{InsecureSkipVerify: true}}}
	nc, err := c.encrypt(context.Background(), counting, "a:1", creds.ProtocolClient, bearer.Token{})
	if err != nil {
		t.Fatal(err)
	}
	var o outbox
	o.init(nc)
	o.scratch = make([]byte, 0, scratchBytes)
	counting.writes.Store(0)
	for range 4 {
		o.taken = append(o.taken, make([]byte, 250<<10), make([]byte, 100))
	}
	if err := o.write(); err != nil {
		t.Fatal(err)
	}
	if writes := counting.writes.Load(); writes > 9 {
		t.Errorf("%d writes for 1 MB", writes)
	}
	nc.Close()
	if got := wait(t, received); got.value != 4*(250<<10+100) {
		t.Errorf("%d bytes arrived, %v", got.value, got.err)
	}
}
