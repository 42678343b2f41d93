package client

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"syscall"
	"time"

	"github.com/tidewire/tidewire/internal/auth/bearer"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/network/gather"
	"github.com/tidewire/tidewire/proto/wire"
)

// WithCertificates makes the client use TLS, and prove with a certificate who it is. dir is a directory that `tidewire
// cert client` has made: with ca.crt, client.crt and client.key. The names of a Kubernetes secret, tls.crt and tls.key,
// work as well. The client reads the files again for each connection, so certificates can be renewed while the
// application runs.
func WithCertificates(dir string) Option { return func(c *config) { c.certificates = &dir } }

// WithCA makes the client use TLS, and trust the nodes whose certificates are from a CA in this PEM file, such as the
// ca.crt of the cluster. Use it with a JWT, which names no CA. It replaces the ca.crt of WithCertificates. The client
// reads the file again for each connection.
func WithCA(file string) Option { return func(c *config) { c.ca = &file } }

// WithTLS makes the client use TLS with a configuration of the application, for example for certificates that are not
// in files. If t has no ServerName, the client sets it to the host of each node.
func WithTLS(t *tls.Config) Option {
	return func(c *config) {
		c.tls = t
		c.ownTLS = true
	}
}

// security is how the client encrypts and authenticates its connections. If all fields are nil, they are not encrypted.
type security struct {
	certs  *creds.Dir
	ca     *creds.CA
	tokens *bearer.Keeper
	tls    *tls.Config
}

// loadSecurity reads the certificates and the token.
func (c *config) loadSecurity() (p security, err error) {
	if c.certificates != nil && c.ownTLS {
		return p, errors.New("tidewire: WithCertificates and WithTLS both say how to use TLS: give one of them")
	}
	if c.ca != nil && c.ownTLS {
		return p, errors.New("tidewire: WithCA and WithTLS both say which nodes to trust: give one of them")
	}
	if c.ownTLS && c.tls == nil {
		return p, errors.New("tidewire: WithTLS: nil")
	}
	p.tls = c.tls
	if c.certificates != nil {
		p.certs, err = creds.Open(*c.certificates, creds.Client)
		if err != nil {
			return p, fmt.Errorf("tidewire: WithCertificates: %w", err)
		}
	}
	if c.ca != nil {
		p.ca, err = creds.OpenCA(*c.ca)
		if err != nil {
			return p, fmt.Errorf("tidewire: WithCA: %w", err)
		}
	}
	p.tokens, err = c.tokens()
	return p, err
}

func (p *security) encrypts() bool { return *p != security{} }

// configFor returns the TLS configuration for a connection to host that will carry the token.
func (p *security) configFor(host, protocol string, token bearer.Token) *tls.Config {
	if p.tls == nil {
		return token.ClientConfig(host, protocol, p.ca, p.certs)
	}
	t := p.tls.Clone()
	if t.ServerName == "" {
		t.ServerName = host
	}
	if len(t.NextProtos) == 0 || protocol != creds.ProtocolClient {
		t.NextProtos = []string{protocol}
	}
	return t
}

// encrypt begins TLS on a connection to address.
func (c *Client) encrypt(ctx context.Context, nc net.Conn, address, protocol string, token bearer.Token) (net.Conn, error) {
	p := &c.security
	if !p.encrypts() {
		return nc, nil
	}
	if p.certs != nil {
		if _, err := p.certs.Refresh(); err != nil {
			c.cfg.logger.Warn("the certificates cannot be read: the client uses those from before", "error", err)
		}
	}
	if p.ca != nil {
		if err := p.ca.Refresh(); err != nil {
			c.cfg.logger.Warn("the CA cannot be read: the client uses the one from before", "error", err)
		}
	}
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		host = address // a custom dialer may have addresses of its own
	}
	var greeting []byte
	below := &gather.Conn{Conn: nc, Limit: heldBytes}
	below.Arrived = func(b []byte) { greeting = append(greeting, b[:min(len(b), greetingBytes-len(greeting))]...) }
	t := tls.Client(below, p.configFor(host, protocol, token))
	if err := t.HandshakeContext(ctx); err != nil {
		return nil, p.explain(err, greeting)
	}
	below.Arrived = nil
	return &secureConn{Conn: t, below: below}, nil
}

// The two ways in which client and node can disagree about TLS.
var (
	// ErrNoTLS means that the client wants TLS, and the node does not use it.
	ErrNoTLS = errors.New(
		"the node does not use TLS: connect without WithCertificates, WithToken and WithTLS, or give a port that uses TLS")
	// ErrUntrusted means that the client does not accept the certificate of the node. The cause says why.
	ErrUntrusted = errors.New("the node's certificate is not accepted")
)

// errWantsTLS is the cause of an ErrAuth if the client has shown neither a certificate nor a token.
var errWantsTLS = errors.New("this node wants TLS: use WithCertificates or WithToken")

// explain says why a TLS handshake failed. greeting is what the node sent first.
func (p *security) explain(err error, greeting []byte) error {
	var invalid x509.CertificateInvalidError
	var unknown x509.UnknownAuthorityError
	var host x509.HostnameError
	closed := errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET)
	hasCA := p.ca != nil || p.certs != nil || p.tls != nil
	switch {
	case len(greeting) > 0 && !isTLS(greeting):
		// A node that has too many connections says so before any handshake.
		if f, _, err := wire.Decode(greeting, wire.DefaultFrameLimit); err == nil && f.Op == wire.OpError {
			var e wire.Error
			err := e.Decode(f.Body)
			overloaded := e.Retriable() || e.Code == wire.CodeLimit
			if err == nil && overloaded {
				return fromWire(&e)
			}
		}
		return ErrNoTLS
	case len(greeting) == 0 && closed:
		return errors.New("the connection was closed during the TLS handshake; does this port use TLS?")
	case errors.As(err, &unknown) && !hasCA:
		return fmt.Errorf("%w: %w; a JWT names no CA, so the client needs the ca.crt of the cluster", ErrUntrusted, err)
	case errors.As(err, &invalid), errors.As(err, &unknown), errors.As(err, &host), errors.Is(err, creds.ErrOtherCA):
		return fmt.Errorf("%w: %w", ErrUntrusted, err)
	}
	return p.explainAlert(err)
}

// explainAlert says why the node does not accept the client's certificate, if err is the alert that says so. With TLS
// 1.3 the alert comes only after the handshake, in place of the first answer.
func (p *security) explainAlert(err error) error {
	var alert *net.OpError
	if !errors.As(err, &alert) || alert.Op != "remote error" {
		return err
	}
	is := func(a tls.AlertError) bool { return alert.Err.Error() == a.Error() } // its type is private to crypto/tls
	switch {
	case slices.ContainsFunc(certificateAlerts, is):
		return p.refused(alert.Err)
	case is(120): // no_application_protocol
		return errors.New("this port uses TLS, but not for the protocol of Tidewire")
	}
	return err
}

// certificateAlerts are about the client's certificate: it is bad (42), of an unsupported kind (43), revoked (44),
// expired (45) or unknown (46), or its CA is unknown (48), or there is none (116).
var certificateAlerts = []tls.AlertError{42, 43, 44, 45, 46, 48, 116}

// refused says why the node has answered the client's certificate with an alert.
func (p *security) refused(alert error) error {
	e := &Error{Code: wire.CodeAuth, Message: "the node does not accept the client's certificate", Err: alert}
	if p.certs != nil {
		leaf := p.certs.Leaf()
		switch {
		case leaf == nil:
			e.Message = "the node wants a certificate, and " + p.certs.Path() + " has none"
		case time.Now().After(leaf.NotAfter):
			e.Message = fmt.Sprintf("the client's certificate in %s expired on %s UTC: renew it with `tidewire cert renew`",
				p.certs.Path(), leaf.NotAfter.UTC().Format(time.DateTime))
		default:
			e.Message += " in " + p.certs.Path() + ": it must be from the CA of this cluster"
		}
	}
	return e
}

// isTLS reports whether an answer begins with a record of TLS: an alert or a part of the handshake.
func isTLS(b []byte) bool {
	const alert, handshake, majorVersion = 21, 22, 3
	if len(b) < 2 || b[1] != majorVersion {
		return false
	}
	return b[0] == alert || b[0] == handshake
}

// secureConn is a connection with TLS.
type secureConn struct {
	*tls.Conn
	below *gather.Conn
}

const (
	heldBytes     = 128 << 10 // the most bytes of TLS records in one system call
	greetingBytes = 1 << 10   // how much of the node's first answer the client keeps, to explain a failed handshake
)

// Close does not send close_notify, because that can block. Frames have a length, so the node notices a frame that was
// cut off.
func (s *secureConn) Close() error { return s.below.Conn.Close() }
