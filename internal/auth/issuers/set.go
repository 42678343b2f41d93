package issuers

import (
	"context"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/diagnose"
)

// Store keeps the last good keys of each issuer.
type Store interface {
	// ReadKeys returns nil if nothing is stored.
	ReadKeys(prefix string) (*Known, error)
	// WriteKeys replaces what is stored. The result survives a power cut.
	WriteKeys(prefix string, known *Known) error
}

// DialFunc connects to an issuer.
type DialFunc func(ctx context.Context, network, address string) (net.Conn, error)

// Others returns what the other nodes of the cluster have learned from an issuer (Set.Known).
type Others func(ctx context.Context, prefix string) []*Known

// Set has the issuers of a node. The zero value has none. Its methods are safe for concurrent use.
type Set struct {
	all      []*issuer
	store    Store
	verified cache
}

// Open prepares the issuers, which Validate has accepted. It asks none of them.
func (s *Set) Open(all []Config, store Store, log *zap.Logger) error {
	s.store = store
	for _, c := range all {
		is, err := newIssuer(c, store, log)
		if err == nil && slices.ContainsFunc(s.all, func(other *issuer) bool { return other.url() == is.url() }) {
			err = fmt.Errorf("%s is also the URL of an earlier issuer", is.url())
		}
		if err != nil {
			return fmt.Errorf("auth.issuers: the issuer %s: %w", c.Prefix, err)
		}
		s.all = append(s.all, is)
	}
	return nil
}

// Run keeps the keys current until ctx ends.
func (s *Set) Run(ctx context.Context, dial DialFunc, others Others) {
	var running sync.WaitGroup
	for _, is := range s.all {
		running.Go(func() { is.run(ctx, s.store, dial, others) })
	}
	running.Wait()
}

// issuerByURL returns the issuer of the tokens with this claim iss, or nil. A configured URL wins over a followed one.
func (s *Set) issuerByURL(url string) *issuer {
	if at := slices.IndexFunc(s.all, func(is *issuer) bool { return !is.follows() && is.URL == url }); at >= 0 {
		return s.all[at]
	}
	if at := slices.IndexFunc(s.all, func(is *issuer) bool { return hasURL(is.known.Load().URLs, url) }); at >= 0 {
		return s.all[at]
	}
	return nil
}

// Known returns what this node has learned from an issuer, or nil if it has none with the prefix.
func (s *Set) Known(prefix string) *Known {
	if at := slices.IndexFunc(s.all, func(is *issuer) bool { return is.Prefix == prefix }); at >= 0 {
		return s.all[at].known.Load()
	}
	return nil
}

// Any reports whether there is an issuer.
func (s *Set) Any() bool { return len(s.all) > 0 }

// Owns reports whether a name begins with the prefix of an issuer.
func (s *Set) Owns(name string) bool {
	prefix, _, found := strings.Cut(name, ":")
	return found && s.Known(prefix) != nil
}

// Doubt checks a name in an ACL. It returns a warning if the name looks like an issuer's user or group, but no token
// can have it, and otherwise "". A typo in an ACL that is meant to deny access must not go unnoticed.
func (s *Set) Doubt(name string) string {
	prefix, claim, found := strings.Cut(name, ":")
	isURI := strings.HasPrefix(claim, "//")
	if !s.Any() || !found || isURI {
		return ""
	}
	if !s.Owns(name) {
		return fmt.Sprintf("no issuer has the prefix %q, so this ACL concerns no token of an issuer", prefix)
	}
	// A token can give the name if decoding it and encoding it again yields the same.
	group, isGroup := strings.CutPrefix(claim, "group:")
	plain, err := url.PathUnescape(group)
	id, _ := auth.FromIssuer(prefix, plain, []string{plain})
	if err == nil && (id.Name == name || (isGroup && slices.Contains(id.Groups(), name))) {
		return ""
	}
	return "no token gives this name: write % as %25, and encode only spaces, commas and *, in upper case"
}

// Status returns what the node knows of each issuer.
func (s *Set) Status() (all []diagnose.Issuer) {
	for _, is := range s.all {
		is.mu.Lock()
		one := diagnose.Issuer{
			Prefix:  is.Prefix,
			URL:     is.url(),
			Keys:    len(is.known.Load().Keys),
			Problem: is.problem,
			Skew:    is.skew,
		}
		if is.problem != "" {
			one.Failing = time.Since(is.failingSince)
		}
		is.mu.Unlock()
		all = append(all, one)
	}
	return all
}

// SignIn is what `tidewire login` and the console need to know of an issuer. None of it is secret.
type SignIn struct {
	Prefix   string   `json:"prefix"`
	URL      string   `json:"url"`
	ClientID string   `json:"client_id"`
	Scopes   []string `json:"scopes"`
	Resource string   `json:"resource"`
	Token    string   `json:"token"` // the one that the node accepts: "id" or "access"
	CA       string   `json:"ca"`    // in PEM format; empty for the CAs of the system
	Endpoints
}

// SignIn returns the issuers at which people can sign in.
func (s *Set) SignIn() []SignIn {
	all := []SignIn{}
	for _, is := range s.all {
		if is.ClientID == "" {
			continue
		}
		one := SignIn{
			Prefix:   is.Prefix,
			URL:      is.url(),
			ClientID: is.ClientID,
			Scopes:   is.Scopes,
			Resource: is.Resource,
			Token:    "access",
		}
		if slices.Contains(is.Audiences, is.ClientID) {
			one.Token = "id"
		}
		known := is.known.Load()
		one.CA = known.CA
		one.Endpoints = known.Endpoints
		all = append(all, one)
	}
	return all
}
