package creds

import (
	"crypto/sha256"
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
	"sync"
	"sync/atomic"
)

// The files in a directory of certificates. All certificates and keys are PEM.
const (
	CAFile     = "ca.crt"         // the certificates of one or more CAs
	CAKeyFile  = "ca.key"         // only where new certificates are made
	SecretFile = "cluster.secret" // only nodes have it
)

// CertFile returns the name of the file with the holder's own certificate. tls.crt and tls.key, the names in a
// Kubernetes secret, work as well.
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

	ownCA   *x509.Certificate // the topmost CA above own; nil without own or without cas
	otherCA *x509.Certificate // the last topmost CA in cas that is not ownCA; may be nil
}

// FileError says what is wrong with a directory of certificates.
type FileError struct {
	Path string
	Err  error
}

func (e *FileError) Error() string { return e.Path + ": " + e.Err.Error() }
func (e *FileError) Unwrap() error { return e.Err }

// Open reads the certificates in a directory. A node needs ca.crt and its own certificate. A client needs at least one
// of them.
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

// stamp is a hash of the contents of the files. Their sizes and times are not enough: a renewed certificate often has
// the size of the old one, and some tools give all files the same time.
func (d *Dir) stamp() (string, error) {
	if info, err := os.Stat(d.path); err != nil {
		return "", &FileError{Path: d.path, Err: withoutPath(err)}
	} else if !info.IsDir() {
		return "", &FileError{Path: d.path, Err: errors.New("is not a directory")}
	}
	h := sha256.New()
	for _, name := range d.names() {
		// Read reports a file that is needed and cannot be read.
		if b, err := os.ReadFile(filepath.Join(d.path, name)); err == nil {
			fmt.Fprintf(h, "%s %d %s", name, len(b), b)
		}
	}
	return string(h.Sum(nil)), nil
}

// withoutPath removes the path from a file system error, because FileError already has it.
func withoutPath(err error) error {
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
		f.cas, err = parseCertificates(b)
		if err != nil {
			return nil, &FileError{Path: filepath.Join(d.path, CAFile), Err: err}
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
		return nil, &FileError{Path: d.path, Err: fmt.Errorf("has neither %s nor %s", CAFile, d.role.CertFile())}
	}
	return f, nil
}

// readOwn reads the holder's certificate and key.
func (d *Dir) readOwn(f *files) error {
	certFile := d.role.CertFile()
	keyFile := d.role.KeyFile()
	cert, err := d.load(certFile)
	if errors.Is(err, fs.ErrNotExist) {
		if other, otherErr := d.load("tls.crt"); otherErr == nil {
			certFile = "tls.crt"
			keyFile = "tls.key"
			cert = other
			err = nil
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
		if HasPassword(key) {
			return &FileError{Path: filepath.Join(d.path, keyFile), Err: ErrPassword}
		}
		if err := checkChainOrder(cert, key); err != nil {
			return &FileError{Path: at, Err: err}
		}
		return &FileError{Path: at, Err: fmt.Errorf("with %s: %w", keyFile, err)}
	}
	if d.role == Node && !slices.ContainsFunc(own.Leaf.URIs, func(u *url.URL) bool { return u.Scheme == scheme }) {
		return &FileError{
			Path: at,
			Err: errors.New(
				"does not say that it belongs to a node: the certificate needs the subject alternative name URI:tidewire://node/NAME"),
		}
	}
	f.holder, err = HolderOf(own.Leaf)
	if err != nil {
		return &FileError{Path: at, Err: err}
	}
	if f.holder.Role != d.role {
		return &FileError{Path: at, Err: fmt.Errorf("is the certificate of a %s, not of a %s", f.holder.Role, d.role)}
	}
	f.own = &own
	if f.roots == nil {
		return nil
	}
	chains, err := verify(&own, f.roots, d.role)
	if err != nil {
		return &FileError{Path: at, Err: err}
	}
	f.anchor(chains)
	return nil
}

// load reads a file. Its error is a *FileError.
func (d *Dir) load(name string) ([]byte, error) {
	path := filepath.Join(d.path, name)
	b, err := ReadFile(path)
	if err != nil {
		return nil, &FileError{Path: path, Err: withoutPath(err)}
	}
	return b, nil
}

func parseCertificates(b []byte) (found []*x509.Certificate, err error) {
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

// CA returns the topmost CA in ca.crt that vouches for the directory's own certificate. Without such a certificate it
// returns the first in ca.crt.
func (d *Dir) CA() *x509.Certificate {
	f := d.files.Load()
	if f.ownCA == nil && len(f.cas) > 0 {
		return f.cas[0]
	}
	return f.ownCA
}

// NewToken makes a token for the cluster of the node that has this directory. The token names the node's own CA. If
// ca.crt has other CAs, the token also names the last of them, so that it still works after the nodes have changed to
// that CA.
func (d *Dir) NewToken() Token {
	f := d.files.Load()
	t := NewToken(FingerprintOf(f.ownCA))
	if f.otherCA != nil {
		other := FingerprintOf(f.otherCA)
		t.Secret += encoding.EncodeToString(other[:])
	}
	return t
}

// Leaf returns the directory's own certificate, or nil.
func (d *Dir) Leaf() *x509.Certificate {
	if own := d.files.Load().own; own != nil {
		return own.Leaf
	}
	return nil
}
