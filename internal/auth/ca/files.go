package ca

import (
	"bytes"
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/internal/auth/creds"
)

// Bundle is the content of a new directory of certificates. All but Secret is PEM.
type Bundle struct {
	CA     []byte // ca.crt
	Cert   []byte
	Key    []byte
	Secret []byte // cluster.secret; only for nodes
}

// Write writes the files for a node or client to dir, which it makes if necessary. A file that is there already must
// have the same content.
//
// Errors: *creds.FileError, which unwraps to fs.ErrExist if a file has other content.
func (b *Bundle) Write(dir string, role creds.Role) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return fileError(dir, err)
	}
	for _, f := range []struct {
		name    string
		content []byte
		mode    fs.FileMode
	}{
		{creds.CAFile, b.CA, 0o644},
		{creds.SecretFile, b.Secret, 0o600},
		{role.KeyFile(), b.Key, 0o600},
		{role.CertFile(), b.Cert, 0o644}, // last: with it the directory is complete
	} {
		if f.content == nil {
			continue
		}
		path := filepath.Join(dir, f.name)
		err := create(path, f.content, f.mode)
		if errors.Is(err, fs.ErrExist) {
			if old, readErr := load(path); readErr == nil && bytes.Equal(bytes.TrimSpace(old), bytes.TrimSpace(f.content)) {
				continue
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// WriteNode makes the directory of a node, ready to be copied to its machine. The certificate is for hosts, for name,
// and for localhost.
//
// Errors: *creds.FileError, which unwraps to fs.ErrExist if dir has a certificate already.
func (a *Authority) WriteNode(dir, name string, hosts []string) error {
	return a.write(dir, creds.Holder{Role: creds.Node, Name: name}, hosts)
}

// WriteClient makes the directory of a client. Errors are those of WriteNode.
func (a *Authority) WriteClient(dir, name string) error {
	return a.write(dir, creds.Holder{Role: creds.Client, Name: name}, nil)
}

func (a *Authority) write(dir string, h creds.Holder, hosts []string) error {
	if err := checkHolder(h); err != nil {
		return err
	}
	if _, _, err := nodeHosts(h.Name, hosts); err != nil { // before anything is written
		return err
	}
	certPath := filepath.Join(dir, h.Role.CertFile())
	if exists(certPath) {
		return fileError(certPath, fs.ErrExist)
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return fileError(dir, err)
	}
	// A key without a certificate is from a call that was interrupted, or from another process that makes the
	// certificate just now.
	key, _, err := ensureKey(filepath.Join(dir, h.Role.KeyFile()))
	if err != nil {
		return err
	}
	b := Bundle{CA: a.bundle}
	if h.Role == creds.Node {
		b.Secret = a.secret
	}
	b.Cert, err = a.sign(key.Public(), h, hosts, 0)
	if err != nil {
		return err
	}
	return b.Write(dir, h.Role)
}

// EnsureNode makes node.crt in a directory that has ca.key. If the authority there has made node.crt before, EnsureNode
// renews it when it is Due or not for all hosts. In a directory without ca.key it does nothing.
//
// The node's name is that of the machine. Several processes may call EnsureNode at the same time, and a running node
// may repeat it.
func EnsureNode(dir string, hosts []string) error {
	if !exists(filepath.Join(dir, creds.CAKeyFile)) {
		return nil
	}
	if !exists(filepath.Join(dir, creds.Node.CertFile())) && exists(filepath.Join(dir, "tls.crt")) {
		return nil
	}
	path := filepath.Join(dir, creds.Node.CertFile())
	found, err := readCertificates(path)
	if errors.Is(err, fs.ErrNotExist) {
		a, err := Open(dir)
		if err != nil {
			return err
		}
		// Another process has just made it.
		if err = a.WriteNode(dir, machineName(), hosts); errors.Is(err, fs.ErrExist) && exists(path) {
			return nil
		}
		return err
	}
	if err != nil {
		return err
	}
	missing := Missing(found[0], hosts)
	if len(missing) == 0 && !Due(found[0]) {
		return nil
	}
	a, err := Open(dir)
	if err != nil || found[0].CheckSignatureFrom(a.cert) != nil { // the certificate of another CA is not ours to renew
		return err
	}
	return a.Renew(path, missing...)
}

// Due reports whether it is time to renew a certificate: less than a third of its lifetime is left.
func Due(cert *x509.Certificate) bool {
	return time.Until(cert.NotAfter) < cert.NotAfter.Sub(cert.NotBefore)/3
}

// Missing returns the hosts that a certificate does not cover. It ignores invalid hosts, so that they do not block a
// renewal.
func Missing(cert *x509.Certificate, hosts []string) (missing []string) {
	for _, host := range hosts {
		name, ip, err := ParseHost(host)
		if err == nil && !slices.Contains(cert.DNSNames, name) &&
			!(ip != nil && slices.ContainsFunc(cert.IPAddresses, ip.Equal)) {
			missing = append(missing, host)
		}
	}
	return missing
}

// machineName returns the host name of this machine, changed so that it is a valid node name.
func machineName() string {
	name, _ := os.Hostname()
	name = strings.TrimLeft(strings.Map(func(r rune) rune {
		if creds.ValidName("x"+string(r)) != nil {
			return '-'
		}
		return r
	}, name), "-.@")
	name = name[:min(len(name), 64)]
	if name == "" {
		return "node"
	}
	return name
}

// Renew replaces the file of a certificate that this authority has made. It keeps the key, the holder and the hosts, so
// only this one file changes. The certificate of a node can get more hosts.
//
// Errors: *creds.FileError.
func (a *Authority) Renew(path string, more ...string) error {
	found, err := readCertificates(path)
	if err != nil {
		return err
	}
	cert, err := a.Again(found[0], more...)
	if err != nil {
		return &creds.FileError{Path: path, Err: err}
	}
	return replace(path, cert, 0o644)
}

// Again makes a certificate, as PEM, with the key, the holder and the hosts of one that this authority has made. A node
// can get more hosts. Beyond maxHosts the new certificate lacks some of the old ones: the node may have moved often.
func (a *Authority) Again(cert *x509.Certificate, more ...string) ([]byte, error) {
	if cert.IsCA {
		return nil, errors.New("is the certificate of a CA: only those of nodes and clients can be renewed")
	}
	if cert.CheckSignatureFrom(a.cert) != nil {
		return nil, fmt.Errorf("is from another CA (%s): renew it there", cert.Issuer.CommonName)
	}
	h, err := creds.HolderOf(cert)
	if err != nil {
		return nil, err
	}
	hosts := slices.Concat(more, hostsOf(cert))
	return a.sign(cert.PublicKey, h, hosts[:min(len(hosts), maxHosts)], 0)
}

// ReplaceCert replaces node.crt in a directory by a new certificate for the same key.
//
// Errors: *creds.FileError.
func ReplaceCert(dir string, cert []byte) error {
	path := filepath.Join(dir, creds.Node.CertFile())
	key, err := load(filepath.Join(dir, creds.Node.KeyFile()))
	if err != nil {
		return err
	}
	if _, err := tls.X509KeyPair(cert, key); err != nil {
		return &creds.FileError{Path: path, Err: fmt.Errorf("the new certificate: %w", err)}
	}
	return replace(path, cert, 0o644)
}

// ReadCertificate returns the first certificate in a file.
//
// Errors: *creds.FileError.
func ReadCertificate(path string) (*x509.Certificate, error) {
	all, err := readCertificates(path)
	if err != nil {
		return nil, err
	}
	return all[0], nil
}

func readCertificates(path string) ([]*x509.Certificate, error) {
	b, err := load(path)
	if err != nil {
		return nil, err
	}
	all, err := parseCertificates(b)
	if err != nil {
		return nil, &creds.FileError{Path: path, Err: err}
	}
	return all, nil
}

// ensureKey returns the key in a file. It makes the file if there is none.
func ensureKey(path string) (key crypto.Signer, made bool, err error) {
	key, b, err := newKey()
	if err != nil {
		return nil, false, err
	}
	if err = create(path, b, 0o600); !errors.Is(err, fs.ErrExist) {
		return key, true, err
	}
	if b, err = load(path); err != nil {
		return nil, false, err
	}
	if key, err = parseKey(b); err != nil {
		return nil, false, &creds.FileError{Path: path, Err: err}
	}
	return key, false, nil
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// create writes a new file atomically. If the file exists, it changes nothing and returns an error that unwraps to
// fs.ErrExist.
func create(path string, content []byte, mode fs.FileMode) error {
	if exists(path) {
		return fileError(path, fs.ErrExist)
	}
	return writeAtomically(path, content, mode, func(tmp string) error {
		err := os.Link(tmp, path) // fails if path exists, which a rename does not
		if err == nil || errors.Is(err, fs.ErrExist) {
			return errors.Join(err, os.Remove(tmp))
		}
		if exists(path) {
			return fs.ErrExist
		}
		return os.Rename(tmp, path) // a file system without links
	})
}

// replace overwrites a file atomically.
func replace(path string, content []byte, mode fs.FileMode) error {
	return writeAtomically(path, content, mode, func(tmp string) error { return os.Rename(tmp, path) })
}

// writeAtomically writes and syncs a temporary file, calls move to give it its final name, and syncs the directory.
func writeAtomically(path string, content []byte, mode fs.FileMode, move func(tmp string) error) (err error) {
	dir := filepath.Dir(path)
	f, err := os.CreateTemp(dir, "."+filepath.Base(path)+"-*.tmp") // mode 0600
	if err != nil {
		return fileError(path, err)
	}
	defer func() {
		if err != nil {
			_ = os.Remove(f.Name())
			err = fileError(path, err)
		}
	}()
	_, err = f.Write(content)
	if err = errors.Join(err, f.Chmod(mode), f.Sync(), f.Close()); err != nil {
		return err
	}
	if err = move(f.Name()); err != nil {
		return err
	}
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// fileError returns a *creds.FileError for path. It drops the paths in err, because they may name temporary files.
func fileError(path string, err error) error {
	return &creds.FileError{Path: path, Err: withoutPath(err)}
}

func withoutPath(err error) error {
	if e, ok := errors.AsType[*creds.FileError](err); ok {
		return e.Err
	} else if e, ok := errors.AsType[*fs.PathError](err); ok {
		return e.Err
	} else if e, ok := errors.AsType[*os.LinkError](err); ok {
		return e.Err
	}
	return err
}
