// Package bearer holds the token that a client signs in with, and gets a new one in time. The Go client, grpcbalance
// and the command line share it. A token is the JWT of an issuer, or one that the cluster has made.
//
// No error of this package contains a token.
package bearer

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"
	"time"

	"github.com/tidewire/tidewire/internal/auth/creds"
)

// Token is a token of either kind. The zero value is no token.
type Token struct {
	Text string       // secret
	Own  *creds.Token // nil unless the cluster has made it

	issued, expires time.Time // of a JWT, by the issuer's clock; zero if it does not say
}

// IsJWT reports whether an issuer has made the token.
func (t Token) IsJWT() bool { return t.Text != "" && t.Own == nil }

// ClientConfig configures a connection to a node at host that will carry the token. The first of these decides which
// nodes the client trusts: ca, certs, the CA that the token names, the system's roots. ca and certs may be nil.
func (t Token) ClientConfig(host, protocol string, ca *creds.CA, certs *creds.Dir) *tls.Config {
	switch {
	case ca != nil:
		return ca.ClientConfig(host, protocol, certs)
	case certs != nil:
		return certs.ClientConfig(host, protocol)
	case t.Own != nil:
		return t.Own.ClientConfig(host, protocol)
	}
	return new(creds.CA).ClientConfig(host, protocol, nil)
}

var (
	errEmpty   = errors.New("the token is empty")
	errNoToken = errors.New(
		"this is not a token: a JWT has three parts with dots between them, and a token of `tidewire token create` begins with tw_")
)

// Parse reads a token. Spaces, line ends and a byte-order mark around it do not matter.
func Parse(text string) (Token, error) {
	text = creds.Trim(text)
	switch {
	case text == "":
		return Token{}, errEmpty
	case strings.HasPrefix(text, "tw_"):
		own, err := creds.ParseToken(text)
		if err != nil {
			return Token{}, err
		}
		return Token{Text: text, Own: &own}, nil
	case strings.HasPrefix(text, "{"), strings.HasPrefix(strings.ToLower(text), "bearer "):
		return Token{}, errors.New(
			`this has more than the token: leave out "Bearer", or the JSON around the field access_token`)
	case !creds.IsJWT(text):
		return Token{}, errNoToken
	}
	jwt, err := creds.ParseJWT(text)
	if err != nil {
		return Token{}, err
	}
	return Token{Text: text, issued: jwt.Issued, expires: jwt.Expires}, nil
}

// Source returns the text of a token that is valid now.
type Source func(ctx context.Context) (string, error)

// maxFileBytes leaves room for the largest token and the space around it.
const maxFileBytes = 4 * creds.MaxJWT

// File returns a source that reads a file each time. The file may have the byte-order mark of UTF-8.
func File(path string) Source {
	return func(context.Context) (string, error) {
		f, err := os.Open(path)
		if e, ok := errors.AsType[*fs.PathError](err); ok && Resembles(path) {
			return "", fmt.Errorf("the path of the token's file seems to be the token itself: %w", e.Err)
		} else if err != nil {
			return "", err
		}
		defer f.Close()
		b, err := io.ReadAll(io.LimitReader(f, maxFileBytes+1))
		if err != nil {
			return "", err
		}
		if len(b) > maxFileBytes {
			return "", fmt.Errorf("%s is too large for a token, which has at most %d bytes", path, creds.MaxJWT)
		}
		b, err = creds.Text(b)
		if err == nil {
			_, err = Parse(string(b))
		}
		if err != nil {
			return "", fmt.Errorf("%s: %w", path, err)
		}
		return string(b), nil
	}
}

// Resembles reports whether text may be a token, perhaps with a mistake. An error must not repeat such a text.
func Resembles(text string) bool {
	text = creds.Trim(text)
	return strings.HasPrefix(text, "tw_") || strings.HasPrefix(text, "eyJ") || creds.HideTokens(text) != text
}

// redactedError wraps an error of the application's token source, and hides any token in its text.
type redactedError struct{ err error }

func (h redactedError) Error() string { return creds.HideTokens(h.err.Error()) }
func (h redactedError) Unwrap() error { return h.err }
