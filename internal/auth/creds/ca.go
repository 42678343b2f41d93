package creds

import (
	"crypto/tls"
	"crypto/x509"
	"sync/atomic"
)

// CA is a PEM file with the CAs whose nodes a client trusts. The zero value trusts the system's roots.
type CA struct {
	path  string
	roots atomic.Pointer[x509.CertPool]
}

// OpenCA reads a file with the certificates of one or more CAs.
//
// Errors: *FileError.
func OpenCA(path string) (*CA, error) {
	c := &CA{path: path}
	return c, c.Refresh()
}

// Refresh reads the file again. After an error the old CAs stay in use.
func (c *CA) Refresh() error {
	b, err := ReadFile(c.path)
	var cas []*x509.Certificate
	if err == nil {
		cas, err = parseCertificates(b)
	}
	if err != nil {
		return &FileError{Path: HideTokens(c.path), Err: withoutPath(err)}
	}
	roots := x509.NewCertPool()
	for _, ca := range cas {
		roots.AddCert(ca)
	}
	c.roots.Store(roots)
	return nil
}

// Path returns the file.
func (c *CA) Path() string { return c.path }

// ClientConfig configures a connection to a node at host, as Dir.ClientConfig does. With the system's roots, the
// node's certificate must be for host. The client shows the certificate in own, unless own is nil.
func (c *CA) ClientConfig(host, protocol string, own *Dir) *tls.Config {
	config := clientConfig(host, protocol, func([]*x509.Certificate) (*x509.CertPool, error) { return c.roots.Load(), nil })
	if own != nil {
		config.GetClientCertificate = own.ClientConfig(host, protocol).GetClientCertificate
	}
	return config
}
