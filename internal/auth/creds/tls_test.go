package creds_test

import (
	"crypto/tls"
	"errors"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/auth/creds"
)

// handshake connects a client to a node, and returns what each of them says about it.
func handshake(t *testing.T, client, node *tls.Config) (c tls.ConnectionState, clientErr, nodeErr error) {
	t.Helper()
	ours, theirs := net.Pipe()
	done := make(chan error, 1)
	go func() {
		s := tls.Server(theirs, node)
		err := s.Handshake()
		if err == nil {
			_, err = s.Write([]byte("x"))
		}
		theirs.Close()
		done <- err
	}()
	s := tls.Client(ours, client)
	if clientErr = s.Handshake(); clientErr == nil {
		_, clientErr = s.Read(make([]byte, 1)) // with TLS 1.3, the node's refusal comes after the handshake
	}
	ours.Close()
	return s.ConnectionState(), clientErr, <-done
}

func open(t *testing.T, dir string, role creds.Role) *creds.Dir {
	t.Helper()
	d, err := creds.Open(dir, role)
	if err != nil {
		t.Fatal(err)
	}
	return d
}

func TestHandshakes(t *testing.T) {
	a, foreign := newAuthority(t), newAuthority(t)
	node := open(t, a.node(), creds.Node)
	admin, stranger := open(t, a.Dir(), creds.Client), open(t, foreign.Dir(), creds.Client)
	token, other := creds.FingerprintOf(a.Certificate()), creds.FingerprintOf(foreign.Certificate())

	// with returns a client that shows a certificate whatever the node says.
	with := func(a *authority, h creds.Holder, lifetime time.Duration) *tls.Config {
		c := admin.ClientConfig("localhost", creds.ProtocolClient)
		pair := a.pair(h, lifetime)
		c.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return pair, nil }
		return c
	}
	without := admin.ClientConfig("localhost", creds.ProtocolClient)
	without.GetClientCertificate = nil
	reader := creds.Holder{Role: creds.Client, Name: "reader"}

	for name, x := range map[string]struct {
		client *tls.Config
		want   string // of the client's error
	}{
		"another node":          {node.ClientConfig("10.1.2.3", creds.ProtocolPeer), ""},
		"client, any address":   {admin.ClientConfig("node.example.org", creds.ProtocolClient), ""},
		"token":                 {creds.Token{CA: token}.ClientConfig("node.example.org", creds.ProtocolClient), ""},
		"client of another CA":  {stranger.ClientConfig("node.example.org", creds.ProtocolClient), "the node's certificate"},
		"token of another CA":   {creds.Token{CA: other}.ClientConfig("node.example.org", creds.ProtocolClient), "another CA than the token"},
		"without certificate":   {without, ""},
		"shows one of its own":  {with(a, reader, time.Hour), ""},
		"shows a foreign one":   {with(foreign, reader, time.Hour), "remote error: tls: "},
		"shows an expired one":  {with(a, reader, -time.Minute), "remote error: tls: "},
		"no common application": {admin.ClientConfig("localhost", "smtp"), "no application protocol"},
	} {
		s, err, nodeErr := handshake(t, x.client, node.ServerConfig(creds.ProtocolClient, creds.ProtocolPeer))
		switch {
		case x.want == "" && (err != nil || nodeErr != nil):
			t.Errorf("%s: the client says %v, the node %v", name, err, nodeErr)
		case x.want == "" && s.NegotiatedProtocol != x.client.NextProtos[0]:
			t.Errorf("%s: the protocol is %q", name, s.NegotiatedProtocol)
		case x.want != "" && (err == nil || !strings.Contains(err.Error(), x.want)):
			t.Errorf("%s: the client says %v, not %q", name, err, x.want)
		}
		if name == "token of another CA" && !errors.Is(err, creds.ErrOtherCA) {
			t.Errorf("%s: %v is not ErrOtherCA", name, err)
		}
	}
}

// Clients check what a node shows, whatever the node thinks of it.
func TestNodeCertificates(t *testing.T) {
	a := newAuthority(t)
	admin, node := open(t, a.Dir(), creds.Client), creds.Holder{Role: creds.Node, Name: "a"}
	for name, x := range map[string]struct {
		pair *tls.Certificate
		want string
	}{
		"good":        {a.pair(node, time.Hour), ""},
		"expired":     {a.pair(node, -time.Minute), "expired"},
		"of a client": {a.pair(creds.Holder{Role: creds.Client, Name: "a"}, time.Hour), "incompatible key usage"},
	} {
		server := &tls.Config{Certificates: []tls.Certificate{*x.pair}}
		for how, client := range map[string]*tls.Config{
			"certificate": admin.ClientConfig("10.1.2.3", creds.ProtocolClient),
			"token":       creds.Token{CA: creds.FingerprintOf(a.Certificate())}.ClientConfig("10.1.2.3", creds.ProtocolClient),
		} {
			if _, err, _ := handshake(t, client, server); (err == nil) != (x.want == "") || err != nil && !strings.Contains(err.Error(), x.want) {
				t.Errorf("%s, client with a %s: %v", name, how, err)
			}
		}
	}
}

// Connections after Refresh use the new files, on both sides.
func TestRefreshInUse(t *testing.T) {
	a, next := newAuthority(t), newAuthority(t)
	dir, clientDir := a.node(), t.TempDir()
	if err := os.CopyFS(clientDir, os.DirFS(a.Dir())); err != nil {
		t.Fatal(err)
	}
	node, client := open(t, dir, creds.Node), open(t, clientDir, creds.Client)
	server, dial := node.ServerConfig(creds.ProtocolClient), client.ClientConfig("localhost", creds.ProtocolClient)
	try := func(want bool) {
		t.Helper()
		if _, err, _ := handshake(t, dial, server); (err == nil) != want {
			t.Errorf("the client says %v", err)
		}
	}
	refresh := func(d *creds.Dir) {
		t.Helper()
		if changed, err := d.Refresh(); err != nil || !changed {
			t.Errorf("changed is %v, %v", changed, err)
		}
	}
	try(true)
	write(t, dir, "ca.crt", next.CA())
	next.replace(dir, node.Holder(), 0)
	try(true)
	refresh(node)
	try(false)
	write(t, clientDir, "ca.crt", next.CA())
	next.replace(clientDir, client.Holder(), 0)
	refresh(client)
	try(true)
}
