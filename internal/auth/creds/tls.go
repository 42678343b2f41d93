package creds

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
)

// ServerConfig configures a node that accepts connections. A client may come without a certificate; one that it shows
// must be valid. The configuration follows Refresh.
func (d *Dir) ServerConfig(protocols ...string) *tls.Config {
	c := &tls.Config{MinVersion: tls.VersionTLS12, NextProtos: protocols}
	c.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) {
		f := d.files.Load()
		return &tls.Config{
			MinVersion:                  tls.VersionTLS12,
			NextProtos:                  protocols,
			Certificates:                []tls.Certificate{*f.own},
			ClientCAs:                   f.roots,
			ClientAuth:                  tls.VerifyClientCertIfGiven,
			VerifyConnection:            checkHolder,
			SessionTicketsDisabled:      true, // a client that resumes a session would not show its certificate again
			DynamicRecordSizingDisabled: true,
		}, nil // small first records only help browsers
	}
	return c
}

// ErrHolder means that a certificate is valid and does not name its holder as it should (HolderOf).
var ErrHolder = errors.New("the certificate does not say whose it is")

// checkHolder refuses a client certificate that does not name its holder.
func checkHolder(s tls.ConnectionState) error {
	if len(s.PeerCertificates) == 0 {
		return nil
	}
	if _, err := HolderOf(s.PeerCertificates[0]); err != nil {
		return fmt.Errorf("%w: %w", ErrHolder, err)
	}
	return nil
}

// ClientConfig configures a connection to a node at host. A node's certificate from the cluster's own CA is enough: the
// node may have any address. Another certificate must be for host.
func (d *Dir) ClientConfig(host, protocol string) *tls.Config {
	c := clientConfig(host, protocol, func(chain []*x509.Certificate) (*x509.CertPool, error) {
		return d.files.Load().roots, nil
	})
	c.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		if own := d.files.Load().own; own != nil {
			return own, nil
		}
		return new(tls.Certificate), nil
	}
	return c
}

// ClientConfig configures a connection to a node of the cluster that has made the token.
func (t Token) ClientConfig(host, protocol string) *tls.Config {
	cas := t.cas()
	return clientConfig(host, protocol, func(chain []*x509.Certificate) (*x509.CertPool, error) {
		roots := x509.NewCertPool()
		err := ErrOtherCA
		for _, c := range chain {
			if c.IsCA && slices.Contains(cas, FingerprintOf(c)) {
				roots.AddCert(c)
				err = nil
			}
		}
		return roots, err
	})
}

// ErrOtherCA means that a node does not belong to the cluster that has made a token.
var ErrOtherCA = errors.New(
	"the node's certificate is from another CA than the token: this is another cluster, or its CA was replaced")

// clientConfig verifies the node in VerifyConnection, because the standard verification always compares the host.
func clientConfig(host, protocol string, roots func(chain []*x509.Certificate) (*x509.CertPool, error)) *tls.Config {
	return &tls.Config{
		MinVersion:                  tls.VersionTLS12,
		NextProtos:                  []string{protocol},
		ServerName:                  host,
		DynamicRecordSizingDisabled: true,
		InsecureSkipVerify:          true, //nolint:gosec // VerifyConnection verifies the certificate
		VerifyConnection: func(s tls.ConnectionState) error {
			if len(s.PeerCertificates) == 0 {
				return errors.New("the node shows no certificate")
			}
			pool, err := roots(s.PeerCertificates)
			if err != nil {
				return err
			}
			leaf := s.PeerCertificates[0]
			between := x509.NewCertPool()
			for _, c := range s.PeerCertificates[1:] {
				between.AddCert(c)
			}
			if _, err := leaf.Verify(x509.VerifyOptions{Roots: pool, Intermediates: between}); err != nil {
				return fmt.Errorf("the node's certificate: %w", err)
			}
			if h, err := HolderOf(leaf); pool != nil && err == nil && h.Role == Node {
				return nil
			}
			return leaf.VerifyHostname(host)
		},
	}
}
