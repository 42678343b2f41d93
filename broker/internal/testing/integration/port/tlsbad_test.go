package port_test

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"net/http"
	"net/url"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/frontend/port"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/peer/sniff"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/proto/wire"
)

func expired(c *x509.Certificate) { c.NotAfter = time.Now().Add(-time.Second) }

func notYetValid(c *x509.Certificate) { c.NotBefore = time.Now().Add(time.Minute) }

// shake connects with a certificate and shakes hands. The client accepts every node.
func shake(t testing.TB, n *node.Node, protocol, certs string, role creds.Role) (*WireClient, error) {
	t.Helper()
	p := Dial(t, n)
	cfg := &tls.Config{InsecureSkipVerify: true, NextProtos: []string{protocol}}
	if certs != "" {
		own, err := tls.LoadX509KeyPair(filepath.Join(certs, role.CertFile()), filepath.Join(certs, role.KeyFile()))
		if err != nil {
			t.Fatal(err)
		}
		cfg.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &own, nil } // sends it even if the CA is another
	}
	c := tls.Client(p.Conn, cfg)
	p.Conn = c
	return p, c.Handshake()
}

// TestTLSClientCertificates shows certificates to a node that it must not accept. The client learns why.
func TestTLSClientCertificates(t *testing.T) {
	ca := NewCA(t)
	n := StartSecure(t, ca)
	for name, tc := range map[string]struct{ certs, alert string }{
		"foreign":       {NewCA(t).Client("admin"), "certificate"},
		"expired":       {ca.Client("admin", expired), "expired certificate"},
		"not yet valid": {ca.Client("admin", notYetValid), "expired certificate"}, // TLS has no alert of its own for this
		"of a server": {ca.Client("admin", func(c *x509.Certificate) {
			c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}
		}), "bad certificate"},
		"of two holders": {ca.Client("admin", func(c *x509.Certificate) {
			c.URIs = append(c.URIs, &url.URL{Scheme: "tidewire", Host: "client", Path: "/ann"})
		}), "bad certificate"},
	} {
		before := n.Port.Handshakes.Results[port.TLSCertificate].Load()
		p, err := shake(t, n, creds.ProtocolClient, tc.certs, creds.Client)
		if err == nil { // the node verifies the certificate after the client's handshake has ended
			_, _ = p.Conn.Write(Hello().AppendTo([]byte(wire.Magic), 0))
			_, err = p.Read()
		}
		if err == nil || !strings.Contains(err.Error(), "remote error") || !strings.Contains(err.Error(), tc.alert) {
			t.Errorf("%s: %v, want the alert %q", name, err, tc.alert)
		}
		Eventually(t, name+" is counted", func() bool { return n.Port.Handshakes.Results[port.TLSCertificate].Load() == before+1 }) // after the alert
	}
}

// TestTLSNodeCertificates starts nodes with certificates that cannot work. None of them listens.
func TestTLSNodeCertificates(t *testing.T) {
	ca := NewCA(t)
	foreign := NewCA(t).Node("n1")
	ca.Write(foreign, creds.CAFile, "CERTIFICATE", ca.Cert.Raw)
	for name, tc := range map[string]struct{ certs, why string }{
		"expired":            {ca.Node("n1", expired), "expired on"},
		"not yet valid":      {ca.Node("n1", notYetValid), "clock"},
		"foreign":            {foreign, "does not vouch"},
		"of a client":        {ca.Client("admin"), "node.crt"},
		"not there":          {filepath.Join(t.TempDir(), "certs"), "no such file"},
		"an empty directory": {t.TempDir(), "ca.crt"},
		"without the URI": {ca.Node("n1", func(c *x509.Certificate) {
			c.URIs, c.DNSNames = nil, []string{"n1.example.org", "localhost"}
		}), "URI:tidewire://node/NAME"},
	} {
		n, err := TryStart(t.Context(), env.Config{Address: "127.0.0.1:0", DataDir: t.TempDir(), Certs: tc.certs})
		if n != nil {
			StopNode(t, n)
		}
		if env.ErrorID(err) != explain.Certificates || !strings.Contains(err.Error(), tc.why) {
			t.Errorf("%s: %v, want %q", name, err, tc.why)
		}
	}
}

// TestTLSPlainClients connects without TLS to a node that has certificates. Each client gets an answer in its own protocol.
func TestTLSPlainClients(t *testing.T) {
	n := StartSecure(t, NewCA(t))
	p := Dial(t, n)
	p.Send(Hello().AppendTo([]byte(wire.Magic), 0))
	if e := p.RecvError(wire.CodeAuth); !strings.Contains(e.Message, "TLS") {
		t.Errorf("the error does not name TLS: %s", e.Message)
	}
	for name, opening := range map[string]string{"HTTP/1": "GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n", "HTTP/2": sniff.Http2Preface} {
		p := Dial(t, n)
		p.Send([]byte(opening))
		answer, err := io.ReadAll(p.Conn)
		if err != nil || !bytes.Contains(answer, []byte(port.OnlyTLS)) {
			t.Errorf("%s: %q, %v", name, answer, err)
		}
	}
	p = Dial(t, n)
	p.Send([]byte{0, 1, 2, 3, 4, 5, 6, 7})
	p.RecvEnd()
	if got := n.Port.Handshakes.Results[port.TLSPlain].Load(); got != 4 {
		t.Errorf("%d plain clients counted, want 4", got)
	}
}

// TestTLSOnPlainNode connects with TLS to a node without certificates.
func TestTLSOnPlainNode(t *testing.T) {
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.AdminAddress = "127.0.0.1:0" })
	for _, address := range []net.Addr{n.Addr(), n.Port.AdminAddr()} {
		c, err := tls.Dial("tcp", address.String(), &tls.Config{InsecureSkipVerify: true})
		if err == nil {
			c.Close()
		}
		plain, ok := errors.AsType[tls.RecordHeaderError](err)
		if !ok {
			t.Errorf("%s: %v", address, err)
			continue
		}
		if string(plain.RecordHeader[:]) != "HTTP/" {
			t.Errorf("%s: the answer begins with %q", address, plain.RecordHeader)
		}
		rest, err := io.ReadAll(plain.Conn)
		if err != nil && !errors.Is(err, net.ErrClosed) || !strings.Contains(string(rest), "this node does not use TLS") && len(rest) > 0 {
			t.Errorf("%s: %q, %v", address, rest, err)
		}
	}
}

// TestTLSSilence has clients say nothing before, in and after the handshake.
func TestTLSSilence(t *testing.T) {
	ca := NewCA(t)
	n := StartSecure(t, ca, func(c *env.Config) { c.HandshakeTimeout = time.Second }) // enough for the third client, which finishes its handshake
	p := Dial(t, n)
	p.RecvEnd()
	p = Dial(t, n)
	p.Send([]byte{0x16, 3, 1, 2, 0, 1})
	p.RecvEnd()
	p, err := shake(t, n, creds.ProtocolClient, ca.Client("admin"), creds.Client)
	if err != nil {
		t.Fatal(err)
	}
	p.RecvError(wire.CodeIdle)
	if got := n.Closures[env.ClosedHandshake].Load(); got != 3 {
		t.Errorf("%d connections closed for their silence, want 3", got)
	}
}

// TestTLSHalfOpen begins a thousand handshakes and ends none. An honest client still connects, and the oldest of the others have to go.
func TestTLSHalfOpen(t *testing.T) {
	t.Parallel()
	ca := NewCA(t)
	const most = 100
	n := StartSecure(t, ca, func(c *env.Config) { c.HandshakeTimeout, c.MaxConnections = time.Hour, 4*most })
	certs := ca.Client("admin")
	var first *WireClient
	for i := range 1000 {
		p := Dial(t, n)
		p.Send([]byte{0x16, 3, 1, 2, 0, 1, 0, 1})
		if i == 0 {
			first = p
		}
	}
	ConnectTLS(t, n, certs)
	if _, err := first.Read(); err == nil || errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("the first handshake still goes on: %v", err)
	}
	if got := n.Connections.Load(); got > 2*most {
		t.Errorf("%d connections are open, want about %d", got, most)
	}
}

// TestTLSRoles has clients try to speak to a node as another node does.
func TestTLSRoles(t *testing.T) {
	ca := NewCA(t)
	n := StartSecure(t, ca)
	client := ca.Client("admin")
	asNode := Hello()
	asNode.Role, asNode.Mechanism, asNode.Credentials = wire.RolePeer, peer.SecretMechanism, []byte("{}")
	for name, certs := range map[string]string{"client": client, "nobody": ""} {
		for _, protocol := range []string{creds.ProtocolPeer, creds.ProtocolClient} {
			p, err := shake(t, n, protocol, certs, creds.Client)
			if err != nil {
				t.Fatal(err)
			}
			p.Send(asNode.AppendTo([]byte(wire.Magic), 0))
			if e := p.RecvError(wire.CodeDenied); !strings.Contains(e.Message, "only a node") {
				t.Errorf("%s with %s: %s", name, protocol, e.Message)
			}
			p.RecvEnd()
		}
	}
	p := ConnectTLS(t, n, client)
	p.Send((&wire.Raft{Group: 1, Kind: 1, Payload: []byte("x")}).AppendTo(nil, 1))
	p.RecvError(wire.CodeState)
	p.RecvEnd()

	node := ca.Node("n2")
	p, err := shake(t, n, creds.ProtocolClient, node, creds.Node)
	if err != nil {
		t.Fatal(err)
	}
	p.Send(Hello().AppendTo([]byte(wire.Magic), 0))
	p.RecvError(wire.CodeAuth)
	p.RecvEnd()
	p, err = shake(t, n, creds.ProtocolPeer, node, creds.Node) // a node's certificate is not enough: HELLO has to be that of a node
	if err != nil {
		t.Fatal(err)
	}
	p.Send(Hello().AppendTo([]byte(wire.Magic), 0))
	p.RecvError(wire.CodeDenied)
	p.RecvEnd()
}

// TestTLSReload replaces a node's certificate while a client is connected.
func TestTLSReload(t *testing.T) {
	ca := NewCA(t)
	certs, client := ca.Node("n1"), ca.Client("admin")
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.Certs = certs })
	old := ConnectTLS(t, n, client)
	serial := func(p *WireClient) string {
		return p.Conn.(*tls.Conn).ConnectionState().PeerCertificates[0].SerialNumber.String()
	}
	ca.Write(certs, creds.Node.KeyFile(), "PRIVATE KEY", []byte("broken"))
	n.Guard.RefreshCerts() // keeps the old certificate
	between := ConnectTLS(t, n, client)
	ca.Issue(certs, creds.Holder{Role: creds.Node, Name: "n1"})
	n.Guard.RefreshCerts()
	again := ConnectTLS(t, n, client)
	if serial(old) != serial(between) || serial(old) == serial(again) {
		t.Errorf("certificates %s, %s, %s: want the old one twice, and then the new one", serial(old), serial(between), serial(again))
	}
	old.StreamOf("a.b") // still works
}

// TestForgottenCertificates starts a node without its certificates. It must not become open by mistake.
func TestForgottenCertificates(t *testing.T) {
	ca := NewCA(t)
	n := StartSecure(t, ca)
	StopNode(t, n)
	_, err := TryStart(t.Context(), env.Config{Address: "127.0.0.1:0", DataDir: n.Disk.Data.Dir})
	if env.ErrorID(err) != explain.CertsForgotten || !strings.Contains(err.Error(), n.Certs.Path()) || !strings.Contains(err.Error(), "--certs") {
		t.Errorf("without certificates: %v", err)
	}
	StopNode(t, StartNode(t, n.Disk.Data.Dir, func(c *env.Config) { c.Certs = ca.Node("n1") }))
	StopNode(t, StartNode(t, n.Disk.Data.Dir, func(c *env.Config) { c.Insecure = true }))
	if _, err := TryStart(t.Context(), env.Config{Address: "127.0.0.1:0", DataDir: n.Disk.Data.Dir}); env.ErrorID(err) != explain.CertsForgotten {
		t.Errorf("after a start with Insecure: %v", err)
	}
}

// TestCertificateExpiresWhileConnected has a client stay connected until its certificate expires.
func TestCertificateExpiresWhileConnected(t *testing.T) {
	t.Parallel()
	ca := NewCA(t)
	n := StartSecure(t, ca)
	certs := ca.Client("admin", func(c *x509.Certificate) { c.NotAfter = time.Now().Add(4 * time.Second) })
	p := ConnectTLS(t, n, certs)
	web, err := DialTLS(t, n, creds.Client, certs, "http/1.1")
	if err != nil {
		t.Fatal(err)
	}
	web.Send([]byte("GET /version HTTP/1.1\r\nHost: x\r\n\r\n"))
	answer := bufio.NewReader(web.Conn)
	if r, err := http.ReadResponse(answer, nil); err != nil || r.StatusCode != http.StatusOK {
		t.Fatalf("%+v, %v", r, err)
	} else if _, err := io.Copy(io.Discard, r.Body); err != nil {
		t.Fatal(err)
	}
	if e := p.RecvError(wire.CodeAuth); e.Bits&wire.ErrorEndsConnection == 0 || !strings.Contains(e.Message, "the certificate of admin expired") {
		t.Errorf("%+v", e)
	}
	p.RecvEnd()
	if _, err := answer.ReadByte(); !errors.Is(err, io.EOF) {
		t.Errorf("the HTTP connection: %v", err)
	}
}
