// Package ca is a small certificate authority for the nodes and clients of one cluster.
//
// An authority is a directory of certificates (internal/auth/creds) that also has ca.key. Every private key and
// cluster.secret have mode 0600. All files are written whole, and only Renew and EnsureNode replace one: the
// certificate, never the key. So a process that stops in the middle leaves a directory that the next call completes.
//
// The package takes keys and requests from cfssl. It signs with crypto/x509, because the signer of cfssl (and so its
// initca) brings SQL, a linter for public certificates and a client for certificate transparency, which together add
// more than 4 MB to the program.
package ca

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"time"

	"github.com/cloudflare/cfssl/csr"
	"github.com/cloudflare/cfssl/helpers"

	"github.com/tidewire/tidewire/internal/auth/creds"
)

// How long certificates are valid.
const (
	Lifetime   = 365 * 24 * time.Hour      // of a node or client
	CALifetime = 10 * 365 * 24 * time.Hour // of a new authority

	backdate = 5 * time.Minute // for machines whose clock is behind
)

// Admin is the name of the client that Init makes.
const Admin = "admin"

// ErrNoKey means that a directory has no ca.key, so nothing can be signed there.
var ErrNoKey = errors.New("there is no " + creds.CAKeyFile + ", which signs new certificates")

// Authority signs certificates. It does not change, and several goroutines may use it.
type Authority struct {
	dir    string
	cert   *x509.Certificate
	key    crypto.Signer
	bundle []byte // ca.crt
	secret []byte // cluster.secret; nil if the directory has none
}

// Init makes an authority in dir: ca.key, ca.crt, cluster.secret, and the certificate of the client Admin. It keeps
// what is there already, for example the ca.crt and ca.key of a company.
//
// Errors: an error that unwraps to fs.ErrExist if nothing was missing; *creds.FileError.
func Init(dir string) (*Authority, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fileError(dir, err)
	}
	keyPath := filepath.Join(dir, creds.CAKeyFile)
	caPath := filepath.Join(dir, creds.CAFile)
	if exists(caPath) && !exists(keyPath) {
		return nil, &creds.FileError{
			Path: caPath,
			Err:  errors.New("belongs to a CA that was made elsewhere: choose another directory for a new one"),
		}
	}
	key, made, err := ensureKey(keyPath)
	if err != nil {
		return nil, err
	}
	missing := func(path string, content []byte, mode fs.FileMode) error {
		err := create(path, content, mode)
		if errors.Is(err, fs.ErrExist) {
			return nil
		}
		made = made || err == nil
		return err
	}
	if !exists(caPath) {
		cert, err := selfSigned(key)
		if err = errors.Join(err, missing(caPath, cert, 0o644)); err != nil {
			return nil, err
		}
	}
	if err := missing(filepath.Join(dir, creds.SecretFile), []byte(rand.Text()+"\n"), 0o600); err != nil {
		return nil, err
	}
	a, err := Open(dir)
	if err != nil {
		return nil, err
	}
	switch err := a.WriteClient(dir, Admin); {
	case err == nil || errors.Is(err, fs.ErrExist) && made:
		return a, nil
	case errors.Is(err, fs.ErrExist):
		return nil, &creds.FileError{Path: dir, Err: fmt.Errorf("has a CA already: %w", err)}
	default:
		return nil, err
	}
}

// selfSigned returns the certificate of a new CA for key, as PEM.
func selfSigned(key crypto.Signer) ([]byte, error) {
	now := time.Now()
	t := &x509.Certificate{
		Subject:               pkix.Name{CommonName: "Tidewire CA " + rand.Text()[:8]}, // clusters have different ones
		NotBefore:             now.Add(-backdate),
		NotAfter:              now.Add(CALifetime),
		IsCA:                  true,
		BasicConstraintsValid: true,
		MaxPathLenZero:        true,
		KeyUsage:              x509.KeyUsageCertSign | x509.KeyUsageCRLSign | x509.KeyUsageDigitalSignature,
	}
	der, err := x509.CreateCertificate(rand.Reader, t, t, key.Public(), key)
	return encode("CERTIFICATE", der), err
}

// Open opens the authority in dir. ca.crt may have the certificates of other CAs as well.
//
// Errors: *creds.FileError. It unwraps to ErrNoKey if dir has no ca.key.
func Open(dir string) (*Authority, error) {
	a := &Authority{dir: dir}
	keyPath := filepath.Join(dir, creds.CAKeyFile)
	caPath := filepath.Join(dir, creds.CAFile)
	b, err := load(keyPath)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, &creds.FileError{Path: dir, Err: ErrNoKey}
	}
	if err != nil {
		return nil, err
	}
	a.key, err = parseKey(b)
	if err != nil {
		return nil, &creds.FileError{Path: keyPath, Err: err}
	}
	a.bundle, err = load(caPath)
	if err != nil {
		return nil, err
	}
	all, err := parseCertificates(a.bundle)
	if err != nil {
		return nil, &creds.FileError{Path: caPath, Err: err}
	}
	for _, c := range all {
		if samePublic(c.PublicKey, a.key.Public()) {
			a.cert = c
			break
		}
	}
	switch now := time.Now(); {
	case a.cert == nil:
		return nil, &creds.FileError{
			Path: caPath,
			Err:  fmt.Errorf("does not belong to %s: they are from different CAs", creds.CAKeyFile),
		}
	case !a.cert.IsCA:
		return nil, &creds.FileError{Path: caPath, Err: errors.New("is not the certificate of a CA: it cannot sign others")}
	case now.After(a.cert.NotAfter):
		return nil, &creds.FileError{
			Path: caPath,
			Err: fmt.Errorf("expired on %s UTC: make a new CA in another directory",
				a.cert.NotAfter.UTC().Format(time.DateTime)),
		}
	}
	a.secret, err = load(filepath.Join(dir, creds.SecretFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	return a, nil
}

// Dir returns the directory of the authority.
func (a *Authority) Dir() string { return a.dir }

// Certificate returns the certificate that signs.
func (a *Authority) Certificate() *x509.Certificate { return a.cert }

// CA returns the content of ca.crt, for the directory of a new node or client.
func (a *Authority) CA() []byte { return a.bundle }

// Secret returns the content of cluster.secret, for the directory of a new node. It is nil if the authority has none.
func (a *Authority) Secret() []byte { return a.secret }

// Issue makes a key and a certificate for h, both PEM. Only nodes have hosts. A lifetime of 0 is Lifetime.
func (a *Authority) Issue(h creds.Holder, hosts []string, lifetime time.Duration) (cert, key []byte, err error) {
	signer, key, err := newKey()
	if err != nil {
		return nil, nil, err
	}
	cert, err = a.sign(signer.Public(), h, hosts, lifetime)
	return cert, key, err
}

// sign returns a certificate for the public key, as PEM. It expires no later than the CA's own certificate.
func (a *Authority) sign(public crypto.PublicKey, h creds.Holder, hosts []string, lifetime time.Duration) ([]byte, error) {
	if err := errors.Join(checkHolder(h), checkPublic(public)); err != nil {
		return nil, err
	}
	if lifetime == 0 {
		lifetime = Lifetime
	}
	now := time.Now()
	t := &x509.Certificate{
		Subject:               pkix.Name{CommonName: h.Name},
		NotBefore:             now.Add(-backdate),
		NotAfter:              now.Add(lifetime),
		KeyUsage:              x509.KeyUsageDigitalSignature,
		ExtKeyUsage:           []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
		BasicConstraintsValid: true,
		URIs:                  []*url.URL{h.URI()},
	}
	if t.NotAfter.After(a.cert.NotAfter) {
		t.NotAfter = a.cert.NotAfter
	}
	if h.Role == creds.Node {
		t.ExtKeyUsage = append(t.ExtKeyUsage, x509.ExtKeyUsageServerAuth)
		var err error
		t.DNSNames, t.IPAddresses, err = nodeHosts(h.Name, hosts)
		if err != nil {
			return nil, err
		}
	} else if len(hosts) > 0 {
		return nil, errors.New("the certificate of a client has no hosts")
	}
	der, err := x509.CreateCertificate(rand.Reader, t, a.cert, public, a.key)
	return encode("CERTIFICATE", der), err
}

func checkHolder(h creds.Holder) error {
	if h.Role != creds.Node && h.Role != creds.Client {
		return fmt.Errorf("%q is not a role: a certificate is for a node or a client", h.Role)
	}
	return creds.ValidName(h.Name)
}

// checkPublic refuses keys that others would not accept.
func checkPublic(key crypto.PublicKey) error {
	switch key := key.(type) {
	case *ecdsa.PublicKey, ed25519.PublicKey:
		return nil
	case *rsa.PublicKey:
		if key.N.BitLen() >= 2048 {
			return nil
		}
		return fmt.Errorf("an RSA key of %d bits is too weak: use at least 2048, or ECDSA", key.N.BitLen())
	}
	return fmt.Errorf("a key of the type %T is not supported: use ECDSA, Ed25519 or RSA", key)
}

func samePublic(a, b crypto.PublicKey) bool {
	k, ok := a.(interface{ Equal(crypto.PublicKey) bool })
	return ok && k.Equal(b)
}

// newKey makes an ECDSA key on the curve P-256. Its PEM is PKCS #8, which the TLS libraries of all languages read.
func newKey() (crypto.Signer, []byte, error) {
	made, err := csr.NewKeyRequest().Generate()
	if err != nil {
		return nil, nil, err
	}
	der, err := x509.MarshalPKCS8PrivateKey(made)
	return made.(crypto.Signer), encode("PRIVATE KEY", der), err
}

// parseKey returns the first private key in a PEM file. Its errors never repeat the content.
func parseKey(b []byte) (crypto.Signer, error) {
	if creds.HasPassword(b) {
		return nil, creds.ErrPassword
	}
	for rest := b; ; {
		var block *pem.Block
		block, rest = pem.Decode(rest)
		if block == nil {
			return nil, errors.New("has no line BEGIN PRIVATE KEY")
		}
		switch block.Type {
		case "PRIVATE KEY", "EC PRIVATE KEY", "RSA PRIVATE KEY":
			key, err := helpers.ParsePrivateKeyPEM(pem.EncodeToMemory(block))
			if err != nil {
				return nil, errors.New("is corrupt: its private key cannot be read")
			}
			return key, nil
		}
	}
}

func parseCertificates(b []byte) ([]*x509.Certificate, error) {
	var all []*x509.Certificate
	for {
		var block *pem.Block
		block, b = pem.Decode(b)
		if block == nil {
			break
		}
		if block.Type != "CERTIFICATE" {
			continue
		}
		c, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, err
		}
		all = append(all, c)
	}
	if len(all) == 0 {
		return nil, errors.New("has no line BEGIN CERTIFICATE")
	}
	return all, nil
}

func encode(kind string, der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})
}

// load reads a file. Its error is a *creds.FileError.
func load(path string) ([]byte, error) {
	b, err := creds.ReadFile(path)
	if err != nil {
		return nil, fileError(path, err)
	}
	return b, nil
}
