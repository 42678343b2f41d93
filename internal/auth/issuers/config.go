package issuers

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/url"
	"regexp"
	"slices"
	"strings"
)

// Config is one issuer. A zero field means its default.
type Config struct {
	// Prefix begins the names of the issuer's users and groups, with a colon after it. Required.
	Prefix string
	// URL is the claim iss of the issuer's tokens. Default: that of the token in TokenFile, also after it changes.
	URL string
	// Audiences name this cluster. The claim aud of a token must have one of them. Required.
	Audiences []string
	// AudienceClaim takes the place of aud in a token without that claim, as client_id does in the access tokens of
	// Amazon Cognito. Default: none; then such a token is refused.
	AudienceClaim string
	// Keys is the URL or the file of a JSON Web Key Set. Default: the one that the issuer's discovery document names.
	Keys string
	// CA is a PEM file with the CAs of the issuer's TLS certificate. Default: those of the system.
	CA string
	// TokenFile has a bearer token for requests to the issuer. The node reads it for each request. Default: none.
	TokenFile string
	// NameClaim is the claim with the user's name. If it begins with /, it is a JSON pointer. Default: sub.
	NameClaim string
	// GroupsClaim is the same for the user's groups, which are a list or one string. Default: groups.
	GroupsClaim string
	// ClientID is the public OAuth client with which people sign in. Default: none; then they cannot.
	ClientID string
	// Scopes are those that the client asks for. Default: openid, profile, email and offline_access.
	Scopes []string
	// Resource is the parameter of RFC 8707 in the client's requests. Default: none.
	Resource string
}

func (c Config) withDefaults() Config {
	c.NameClaim = cmp.Or(c.NameClaim, "sub")
	c.GroupsClaim = cmp.Or(c.GroupsClaim, "groups")
	if len(c.Scopes) == 0 {
		c.Scopes = []string{"openid", "profile", "email", "offline_access"}
	}
	return c
}

// KeysAreFile reports whether Keys is a path.
func (c Config) KeysAreFile() bool { return c.Keys != "" && !strings.Contains(c.Keys, "://") }

// discovers reports whether the node needs the issuer's discovery document.
func (c Config) discovers() bool { return c.Keys == "" || c.ClientID != "" }

// ConfigError is a mistake in the settings of an issuer.
type ConfigError struct {
	Index  int    // of the issuer in the list
	Key    string // as the configuration file spells it
	Reason string
}

func (e *ConfigError) Error() string {
	return fmt.Sprintf("issuer %d: %s %s", e.Index+1, e.Key, e.Reason)
}

var validPrefix = regexp.MustCompile(`^[a-z][a-z0-9-]{0,19}$`)

// Validate returns all mistakes in the settings. It reads no file.
func Validate(all []Config) (errs []*ConfigError) {
	for i, c := range all {
		bad := func(key, format string, args ...any) {
			errs = append(errs, &ConfigError{Index: i, Key: key, Reason: fmt.Sprintf(format, args...)})
		}
		switch {
		case c.Prefix == "":
			bad("prefix", "is not set: it keeps the issuer's names apart from all others, as corp does in corp:ann")
		case !validPrefix.MatchString(c.Prefix):
			bad("prefix", "%q is not 1 to 20 of a-z 0-9 -, beginning with a letter; the node adds the colon", c.Prefix)
		case slices.ContainsFunc(all[:i], func(other Config) bool { return other.Prefix == c.Prefix }):
			bad("prefix", "%q belongs to an earlier issuer, whose users this one could name: choose another", c.Prefix)
		}
		switch err := checkURL(c.URL); {
		case c.URL == "" && c.TokenFile == "":
			bad("url", "is not set: give the claim iss of the issuer's tokens")
		case c.URL == "":
		case err != nil && c.discovers():
			bad("url", "%v", err)
		case slices.ContainsFunc(all[:i], func(other Config) bool { return other.URL == c.URL }):
			bad("url", "is that of an earlier issuer: list the issuer once, with all its audiences")
		}
		if len(c.Audiences) == 0 || slices.Contains(c.Audiences, "") {
			bad("audience", "is not set: without it, a token for any other service would be valid here")
		}
		if err := checkURL(c.Keys); err != nil && c.Keys != "" && !c.KeysAreFile() {
			bad("keys", "%v", err)
		}
		if c.ClientID == "" && (len(c.Scopes) > 0 || c.Resource != "") {
			bad("client-id", "is not set, but scopes and resource are only for it")
		}
	}
	return errs
}

// checkURL returns an error unless the node can trust what it gets from a URL. The error does not repeat the URL, which
// may have a password.
func checkURL(text string) error {
	u, err := url.Parse(text)
	switch {
	case err != nil || u.Host == "":
		return errors.New("is not a URL such as https://login.example.org")
	case u.User != nil:
		return errors.New("has a user name or a password: put a token into token-file instead")
	case u.Scheme == "https", u.Scheme == "http" && isLoopback(u.Hostname()):
		return nil
	}
	return errors.New("does not begin with https://, so others could replace the keys")
}

func isLoopback(host string) bool { return host == "localhost" || net.ParseIP(host).IsLoopback() }
