package creds

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/internal/plaintext"
)

// The files in a directory of certificates. All certificates and keys are PEM.
const (
	CAFile     = "ca.crt"         // the certificates of one or more CAs
	CAKeyFile  = "ca.key"         // only where new certificates are made
	SecretFile = "cluster.secret" // only nodes have it
)

// CertFile and KeyFile are the files of the holder itself. tls.crt and tls.key, the names in a Kubernetes secret, work as well.
func (r Role) CertFile() string { return string(r) + ".crt" }

// KeyFile is the file with the private key.
func (r Role) KeyFile() string { return string(r) + ".key" }

// Dir is a directory with the certificates of a node or a client. Refresh reads files that have changed.
type Dir struct {
	path  string
	role  Role
	mu    sync.Mutex // held by Refresh
	files atomic.Pointer[files]
}

// files is what one reading of a directory found. It does not change.
type files struct {
	cas    []*x509.Certificate
	roots  *x509.CertPool   // nil: those of the system
	own    *tls.Certificate // nil: a client without a certificate
	holder Holder           // of own
	stamp  string
}

// FileError says what is wrong with a directory of certificates.
type FileError struct {
	Path string
	Err  error
}

func (e *FileError) Error() string { return e.Path + ": " + e.Err.Error() }
func (e *FileError) Unwrap() error { return e.Err }

// Open reads the certificates in a directory. A node needs ca.crt and its own certificate. A client needs at least one of them.
//
// Errors: *FileError.
func Open(path string, role Role) (*Dir, error) {
	d := &Dir{path: path, role: role}
	_, err := d.Refresh()
	return d, err
}

// Refresh reads the files again if they have changed. After an error the old ones stay in use.
func (d *Dir) Refresh() (changed bool, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	stamp, err := d.stamp()
	if old := d.files.Load(); err != nil || old != nil && old.stamp == stamp {
		return false, err
	}
	f, err := d.read()
	if err != nil {
		return false, err
	}
	f.stamp = stamp
	d.files.Store(f)
	return true, nil
}

func (d *Dir) names() []string {
	return []string{CAFile, d.role.CertFile(), d.role.KeyFile(), "tls.crt", "tls.key"}
}

// stamp changes when a file changes.
func (d *Dir) stamp() (string, error) {
	if info, err := os.Stat(d.path); err != nil {
		return "", &FileError{d.path, reason(err)}
	} else if !info.IsDir() {
		return "", &FileError{d.path, errors.New("is not a directory")}
	}
	var b strings.Builder
	for _, name := range d.names() {
		if info, err := os.Stat(filepath.Join(d.path, name)); err == nil {
			fmt.Fprintf(&b, "%s %d %d\n", name, info.Size(), info.ModTime().UnixNano())
		}
	}
	return b.String(), nil
}

// reason is err without the path, which FileError has.
func reason(err error) error {
	if e := (*fs.PathError)(nil); errors.As(err, &e) {
		return e.Err
	}
	return err
}

func (d *Dir) read() (*files, error) {
	f := &files{}
	b, err := d.load(CAFile)
	switch {
	case errors.Is(err, fs.ErrNotExist) && d.role == Client:
	case err != nil:
		return nil, err
	default:
		if f.cas, err = certificates(b); err != nil {
			return nil, &FileError{filepath.Join(d.path, CAFile), err}
		}
		f.roots = x509.NewCertPool()
		for _, ca := range f.cas {
			f.roots.AddCert(ca)
		}
	}
	if err := d.readOwn(f); err != nil {
		return nil, err
	}
	if f.roots == nil && f.own == nil {
		return nil, &FileError{d.path, fmt.Errorf("has neither %s nor %s", CAFile, d.role.CertFile())}
	}
	return f, nil
}

// readOwn reads the holder's certificate and key.
func (d *Dir) readOwn(f *files) error {
	certFile, keyFile := d.role.CertFile(), d.role.KeyFile()
	cert, err := d.load(certFile)
	if errors.Is(err, fs.ErrNotExist) {
		if other, otherErr := d.load("tls.crt"); otherErr == nil {
			certFile, keyFile, cert, err = "tls.crt", "tls.key", other, nil
		}
	}
	if errors.Is(err, fs.ErrNotExist) && d.role == Client {
		return nil
	}
	if err != nil {
		return err
	}
	key, err := d.load(keyFile)
	if err != nil {
		return err
	}
	at := filepath.Join(d.path, certFile)
	own, err := tls.X509KeyPair(cert, key)
	if err != nil {
		return &FileError{at, fmt.Errorf("with %s: %w", keyFile, err)}
	}
	if d.role == Node && !slices.ContainsFunc(own.Leaf.URIs, func(u *url.URL) bool { return u.Scheme == scheme }) {
		return &FileError{at, errors.New("does not say that it belongs to a node: the certificate needs the subject alternative name URI:tidewire://node/NAME")}
	}
	if f.holder, err = HolderOf(own.Leaf); err != nil {
		return &FileError{at, err}
	}
	if f.holder.Role != d.role {
		return &FileError{at, fmt.Errorf("is the certificate of a %s, not of a %s", f.holder.Role, d.role)}
	}
	if f.roots != nil {
		if err := verify(&own, f.roots); err != nil {
			return &FileError{at, err}
		}
	}
	for _, ca := range f.cas { // a client with a token recognizes the CA by its fingerprint, so the node has to send it
		if ca.CheckSignatureFrom(ca) == nil && own.Leaf.CheckSignatureFrom(ca) == nil {
			own.Certificate = append(own.Certificate, ca.Raw)
			break
		}
	}
	f.own = &own
	return nil
}

// ErrExpired means that a certificate was valid, and is not any more.
var ErrExpired = errors.New("the certificate expired")

// verify returns an error if others will not accept the certificate.
func verify(own *tls.Certificate, roots *x509.CertPool) error {
	between := x509.NewCertPool()
	for _, der := range own.Certificate[1:] {
		if c, err := x509.ParseCertificate(der); err == nil {
			between.AddCert(c)
		}
	}
	_, err := own.Leaf.Verify(x509.VerifyOptions{Roots: roots, Intermediates: between, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny}})
	switch now := time.Now(); {
	case err == nil:
		return nil
	case now.After(own.Leaf.NotAfter):
		return fmt.Errorf("%w on %s: renew it with `tidewire cert renew`", ErrExpired, own.Leaf.NotAfter.UTC().Format(time.DateTime))
	case now.Before(own.Leaf.NotBefore):
		return fmt.Errorf("the certificate is valid only from %s UTC: check this machine's clock", own.Leaf.NotBefore.UTC().Format(time.DateTime))
	}
	return fmt.Errorf("%s does not vouch for the certificate: %w", CAFile, err)
}

// load reads a text file, also one that an editor has saved with a byte-order mark or as UTF-16.
func (d *Dir) load(name string) ([]byte, error) {
	path := filepath.Join(d.path, name)
	b, err := os.ReadFile(path)
	if err == nil {
		b, err = plaintext.Decode(b)
	}
	if err != nil {
		return nil, &FileError{path, reason(err)}
	}
	return b, nil
}

func certificates(b []byte) (found []*x509.Certificate, err error) {
	for {
		var block *pem.Block
		if block, b = pem.Decode(b); block == nil {
			break
		}
		if block.Type != "CERTIFICATE" {
			continue
		}
		c, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, err
		}
		found = append(found, c)
	}
	if len(found) == 0 {
		return nil, errors.New("holds no certificate: it must be PEM, with lines BEGIN CERTIFICATE and END CERTIFICATE")
	}
	return found, nil
}

// Path returns the directory.
func (d *Dir) Path() string { return d.path }

// Holder returns who the directory's own certificate belongs to; zero if it has none.
func (d *Dir) Holder() Holder { return d.files.Load().holder }

// CA returns the CA that new tokens name: the first in ca.crt.
func (d *Dir) CA() *x509.Certificate {
	if cas := d.files.Load().cas; len(cas) > 0 {
		return cas[0]
	}
	return nil
}

// Leaf returns the directory's own certificate, or nil.
func (d *Dir) Leaf() *x509.Certificate {
	if own := d.files.Load().own; own != nil {
		return own.Leaf
	}
	return nil
}
