package creds

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"time"
)

// ErrExpired means that a certificate was valid, and is not any more.
var ErrExpired = errors.New("the certificate expired")

// ErrPassword means that a private key is encrypted.
var ErrPassword = errors.New("has a password: remove it with `openssl pkey -in FILE -out NEWFILE`")

// HasPassword reports whether a PEM file holds an encrypted private key.
func HasPassword(file []byte) bool {
	for block, rest := pem.Decode(file); block != nil; block, rest = pem.Decode(rest) {
		if block.Type == "ENCRYPTED PRIVATE KEY" || block.Headers["DEK-Info"] != "" {
			return true
		}
	}
	return false
}

// checkChainOrder returns an error if key belongs to a certificate in the file that is not the first one. Both are PEM.
func checkChainOrder(file, key []byte) error {
	chain, _ := parseCertificates(file) // the caller reports a file that cannot be read
	for i, c := range chain {
		certPEM := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Raw})
		if _, err := tls.X509KeyPair(certPEM, key); err == nil && i > 0 {
			return fmt.Errorf(
				"has its chain in the wrong order: the key belongs to certificate %d of %d: put that one first, and then the CAs that signed it",
				i+1, len(chain))
		}
	}
	return nil
}

// verify returns the chains from the holder's certificate to a CA in roots. It returns an error if others will not
// accept the certificate.
func verify(own *tls.Certificate, roots *x509.CertPool, role Role) ([][]*x509.Certificate, error) {
	options := x509.VerifyOptions{
		Roots:         roots,
		Intermediates: x509.NewCertPool(),
		KeyUsages:     []x509.ExtKeyUsage{x509.ExtKeyUsageAny},
	}
	for _, der := range own.Certificate[1:] {
		if c, err := x509.ParseCertificate(der); err == nil {
			options.Intermediates.AddCert(c)
		}
	}
	chains, err := own.Leaf.Verify(options)
	switch now := time.Now(); {
	case err == nil && role == Node:
		return chains, checkNodeUsage(own.Leaf, options)
	case err == nil:
		return chains, nil
	case now.After(own.Leaf.NotAfter):
		return nil, fmt.Errorf("%w on %s UTC: renew it with `tidewire cert renew`",
			ErrExpired, own.Leaf.NotAfter.UTC().Format(time.DateTime))
	case now.Before(own.Leaf.NotBefore):
		return nil, fmt.Errorf("the certificate is valid only from %s UTC: check this machine's clock",
			own.Leaf.NotBefore.UTC().Format(time.DateTime))
	}
	return nil, fmt.Errorf("%s does not vouch for the certificate: %w", CAFile, err)
}

// checkNodeUsage returns an error unless a valid certificate serves both ends of a connection. A CA in its chain can
// restrict that too.
func checkNodeUsage(leaf *x509.Certificate, options x509.VerifyOptions) error {
	for _, need := range []struct {
		usage     x509.ExtKeyUsage
		name, why string
	}{
		{x509.ExtKeyUsageServerAuth, "serverAuth", "accepts connections"},
		{x509.ExtKeyUsageClientAuth, "clientAuth", "connects to other nodes"},
	} {
		options.KeyUsages = []x509.ExtKeyUsage{need.usage}
		if _, err := leaf.Verify(options); err != nil {
			return fmt.Errorf(
				"the certificate or its CA lacks the extended key usage %s, with which a node %s: get a certificate for both serverAuth and clientAuth",
				need.name, need.why)
		}
	}
	return nil
}

// pathUp returns c, followed by the CAs above it as far as cas has them.
func pathUp(c *x509.Certificate, cas []*x509.Certificate) []*x509.Certificate {
	path := []*x509.Certificate{c}
	for !bytes.Equal(c.RawIssuer, c.RawSubject) {
		i := slices.IndexFunc(cas, func(ca *x509.Certificate) bool {
			return bytes.Equal(c.RawIssuer, ca.RawSubject) && !slices.ContainsFunc(path, ca.Equal) &&
				c.CheckSignatureFrom(ca) == nil
		})
		if i < 0 {
			break
		}
		c = cas[i]
		path = append(path, c)
	}
	return path
}

// anchor finds the CAs that new tokens name, and adds the CAs of the verified chains to what the holder sends. A client
// with a token knows only the fingerprint of a CA, so the node has to send that CA. Tokens name the topmost one,
// because intermediate CAs change more often.
func (f *files) anchor(chains [][]*x509.Certificate) {
	for _, chain := range chains {
		last := len(chain) - 1
		chain = slices.Concat(chain[:last], pathUp(chain[last], f.cas))
		for _, c := range chain {
			if !slices.ContainsFunc(f.own.Certificate, func(der []byte) bool { return bytes.Equal(der, c.Raw) }) {
				f.own.Certificate = append(f.own.Certificate, c.Raw)
			}
		}
		if f.ownCA == nil {
			f.ownCA = chain[len(chain)-1]
		}
	}
	for _, ca := range f.cas {
		if len(pathUp(ca, f.cas)) == 1 && !ca.Equal(f.ownCA) {
			f.otherCA = ca
		}
	}
}
