// Package creds defines how nodes and clients prove who they are: certificates, the files that hold them, and tokens.
//
// A certificate names its holder with one URI, which is part of its subject alternative names:
//
//	tidewire://node/NAME     a node of the cluster
//	tidewire://client/NAME   a client
//
// A certificate without such a URI belongs to a client. Its name is the only alternative name, or else the common name.
package creds

import (
	"crypto/x509"
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"
)

// The protocols that a client names in its TLS handshake (ALPN). HTTP/1.1 and HTTP/2 have their usual names.
const (
	ProtocolClient = "tidewire/1"
	ProtocolPeer   = "tidewire-peer/1" // from another node
)

// Role says what the holder of a certificate is.
type Role string

// The roles.
const (
	Node   Role = "node"
	Client Role = "client"
)

// Holder is who a certificate belongs to.
type Holder struct {
	Role Role
	Name string
}

const scheme = "tidewire"

// URI is the name that a certificate of h carries.
func (h Holder) URI() *url.URL {
	return &url.URL{Scheme: scheme, Host: string(h.Role), Path: "/" + h.Name}
}

var validName = regexp.MustCompile(`^[A-Za-z0-9_][A-Za-z0-9_.@-]{0,63}$`)

// ValidName returns an error if no holder and no role can have this name.
func ValidName(name string) error {
	if err := NoToken(name); err != nil {
		return err
	}
	if validName.MatchString(name) {
		return nil
	}
	return fmt.Errorf("%q cannot be a name: use 1 to 64 of A-Z a-z 0-9 _ . @ -, and begin with a letter, a digit or _",
		name)
}

// HolderOf returns who cert belongs to. The caller has verified cert.
func HolderOf(cert *x509.Certificate) (Holder, error) {
	var ours []*url.URL
	var names []string
	for _, u := range cert.URIs {
		if u.Scheme == scheme {
			ours = append(ours, u)
		}
		names = append(names, u.String())
	}
	if len(ours) > 1 {
		return Holder{}, fmt.Errorf("the certificate names several holders: %s and %s", ours[0], ours[1])
	}
	if len(ours) == 1 {
		h := Holder{Role: Role(ours[0].Host), Name: strings.TrimPrefix(ours[0].Path, "/")}
		if h.Role != Node && h.Role != Client {
			return Holder{}, fmt.Errorf(
				"the certificate is for %s: it must be tidewire://node/NAME or tidewire://client/NAME",
				ours[0])
		}
		return h, ValidName(h.Name)
	}
	names = append(append(names, cert.DNSNames...), cert.EmailAddresses...)
	slices.Sort(names)
	names = slices.Compact(names)
	name := cert.Subject.CommonName
	switch {
	case len(names) == 1:
		name = names[0]
	case len(names) > 1 && !slices.Contains(names, name):
		return Holder{}, fmt.Errorf(
			"the certificate has several names, %q: its common name must be one of them, or it needs the URI tidewire://client/NAME",
			names)
	case name == "":
		return Holder{}, errors.New("the certificate has no name: it needs the URI tidewire://client/NAME")
	}
	if len(name) > 200 || strings.ContainsFunc(name, func(r rune) bool { return r <= ' ' || r == ',' || r == 0x7f }) {
		return Holder{}, fmt.Errorf("the certificate's name %q is too long, or has spaces or commas", name)
	}
	return Holder{Role: Client, Name: name}, nil
}
