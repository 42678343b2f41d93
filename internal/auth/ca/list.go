package ca

import (
	"crypto/x509"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/tidewire/tidewire/internal/auth/creds"
)

// HolderDir returns the directory below dir where the files of a node or client wait to be copied: nodes/NAME or
// clients/NAME.
func HolderDir(dir string, h creds.Holder) string {
	return filepath.Join(dir, string(h.Role)+"s", h.Name)
}

// Entry is a certificate that List has found.
type Entry struct {
	File   string            // relative to the directory
	Cert   *x509.Certificate // nil if the file cannot be read
	Holder creds.Holder      // zero for a CA
	Err    error             // why the certificate cannot be used, whatever the time is; may be nil
}

// List returns the CAs in dir, and the certificates in dir and in each HolderDir. dir need not have ca.key.
//
// Errors: *creds.FileError if dir cannot be read. What is wrong with a single file is in its entry.
func List(dir string) ([]Entry, error) {
	if _, err := os.ReadDir(dir); err != nil {
		return nil, fileError(dir, err)
	}
	var found []Entry
	cas, err := readCertificates(filepath.Join(dir, creds.CAFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		found = append(found, Entry{File: creds.CAFile, Err: withoutPath(err)})
	}
	for _, c := range cas {
		found = append(found, Entry{File: creds.CAFile, Cert: c})
	}
	found = append(found, listIn(dir, ".", cas)...)
	for _, role := range []creds.Role{creds.Node, creds.Client} {
		all := filepath.Base(HolderDir(dir, creds.Holder{Role: role}))
		entries, err := os.ReadDir(filepath.Join(dir, all))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			found = append(found, Entry{File: all, Err: withoutPath(err)})
		}
		for _, e := range entries {
			if e.IsDir() {
				found = append(found, listIn(dir, filepath.Join(all, e.Name()), cas)...)
			}
		}
	}
	return found, nil
}

// listIn returns the certificates in dir/sub, without CAs.
func listIn(dir, sub string, cas []*x509.Certificate) (found []Entry) {
	entries, err := os.ReadDir(filepath.Join(dir, sub))
	if err != nil {
		return []Entry{{File: sub, Err: withoutPath(err)}}
	}
	for _, f := range entries {
		if f.Name() == creds.CAFile || filepath.Ext(f.Name()) != ".crt" {
			continue
		}
		e := Entry{File: filepath.Join(sub, f.Name())}
		chain, err := readCertificates(filepath.Join(dir, e.File))
		if err == nil {
			e.Cert = chain[0]
			e.Holder, err = creds.HolderOf(e.Cert)
			if err == nil && !isTrusted(chain, cas) {
				err = errors.New("is from another CA")
			}
		}
		e.Err = withoutPath(err)
		found = append(found, e)
	}
	return found
}

// isTrusted reports whether the first certificate in chain leads to one of cas. It ignores whether that certificate is
// valid now, by verifying it at the nearest time when it is.
func isTrusted(chain, cas []*x509.Certificate) bool {
	o := x509.VerifyOptions{
		Roots:         x509.NewCertPool(),
		Intermediates: x509.NewCertPool(),
		KeyUsages:     []x509.ExtKeyUsage{x509.ExtKeyUsageAny},
	}
	for _, c := range cas {
		o.Roots.AddCert(c)
	}
	for _, c := range chain[1:] {
		o.Intermediates.AddCert(c)
	}
	o.CurrentTime = time.Now()
	if c := chain[0]; o.CurrentTime.After(c.NotAfter) {
		o.CurrentTime = c.NotAfter
	} else if o.CurrentTime.Before(c.NotBefore) {
		o.CurrentTime = c.NotBefore
	}
	_, err := chain[0].Verify(o)
	return err == nil
}
