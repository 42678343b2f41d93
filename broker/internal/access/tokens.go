package access

import (
	"cmp"
	"crypto/x509"
	"fmt"
	"net"
	"net/netip"
	"time"

	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/auth/issuers"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// ErrToken is the answer to a token that does not exist. It does not say which part is wrong.
var ErrToken = &wire.Error{Code: wire.CodeAuth,
	Message: "this token is not valid here: it is mistyped, has expired, was revoked, or belongs to another cluster"}

// Token returns the token that credentials prove (creds.Token.Credentials). node says whether a node wants to join with it.
func (gd *Guard) Token(credentials string, node bool) (*catalog.Token, error) {
	return usable(gd.proven(credentials), node)
}

// proven returns the token that credentials prove, also if it has expired; nil if there is none.
func (gd *Guard) proven(credentials string) *catalog.Token {
	given, err := creds.ParseCredentials(credentials)
	if err != nil {
		return nil
	}
	return gd.Catalog.State().CurrentAccess().Verify(given, time.Time{})
}

func usable(t *catalog.Token, node bool) (*catalog.Token, error) {
	switch {
	case t == nil:
		return nil, ErrToken
	case time.Now().UnixMilli() >= t.Expires:
		return nil, errExpired(t)
	case node && !t.Node:
		return nil, &wire.Error{Code: wire.CodeAuth, Message: "this token is for a client: `tidewire token create --node` makes one for nodes"}
	case !node && t.Node:
		return nil, &wire.Error{Code: wire.CodeAuth, Message: "this token is for nodes that join: `tidewire token create NAME` makes one for clients"}
	}
	return t, nil
}

func errExpired(t *catalog.Token) error {
	return &wire.Error{Code: wire.CodeAuth, Detail: wire.DetailTokenExpired, Message: fmt.Sprintf(
		"the token %s expired on %s UTC: make a new one with `tidewire token create`",
		t.ID, time.UnixMilli(t.Expires).UTC().Format(time.DateTime))}
}

// errTokenWithoutTLS refuses a token that others could have read.
var errTokenWithoutTLS = &wire.Error{Code: wire.CodeAuth,
	Message: "this node has no TLS, so others may have read the token: revoke it, and connect without a token or give the node certificates"}

// mayShowToken returns an error if no token can change the identity of this connection.
func (gd *Guard) mayShowToken(id *auth.Identity) error {
	switch {
	case gd.Certs == nil:
		return errTokenWithoutTLS
	case id.Node:
		return Identified(id)
	}
	return gd.Revoked(id)
}

// Identify makes id that of the token's holder. A client that also has a certificate acts as the holder of the token.
func (gd *Guard) Identify(id *auth.Identity, credentials string) error {
	if err := gd.mayShowToken(id); err != nil {
		return err
	}
	t := gd.proven(credentials)
	if t != nil && !t.Node {
		gd.noteToken(id, t)
	} else if old := gd.used.pruned(credentials); old != nil {
		gd.noteToken(id, old)
		return errExpired(old)
	}
	if _, err := usable(t, false); err != nil {
		return err
	}
	*id = auth.Identity{Name: t.Name, Method: "token", Token: t.ID, Remote: id.Remote, Key: id.Key}
	return nil
}

// Valid returns an error if the client's token or certificate was revoked or has expired, or if it is shut out. It asks
// the catalog, as Identify does: Rules follows a moment later, and may lack a new token. While there are no Rules, only
// a JWT can be invalid.
func (gd *Guard) Valid(id *auth.Identity, now time.Time) error {
	if err := issuers.Expired(id); err != nil || gd.Rules() == nil {
		return err
	}
	a := gd.Catalog.State().CurrentAccess()
	if id.Method == auth.MethodOIDC {
		return cmp.Or(revoked(a, id), gd.shutOut(a, id))
	}
	return validIn(a, id, now)
}

func validIn(a *catalog.Access, id *auth.Identity, now time.Time) error {
	if err := revoked(a, id); err != nil {
		return err
	}
	if !id.Expires.IsZero() && now.After(id.Expires) {
		return &wire.Error{Code: wire.CodeAuth, Message: fmt.Sprintf("the certificate of %s expired on %s UTC: renew it with `tidewire cert renew`",
			id.Name, id.Expires.UTC().Format(time.DateTime))}
	}
	if id.Token == "" {
		return nil
	}
	t := a.Token(id.Token)
	switch {
	case t == nil:
		return &wire.Error{Code: wire.CodeAuth, Message: fmt.Sprintf("the token %s was revoked", id.Token)}
	case now.UnixMilli() >= t.Expires:
		return &wire.Error{Code: wire.CodeAuth, Detail: wire.DetailTokenExpired,
			Message: fmt.Sprintf("the token %s has expired: make a new one with `tidewire token create`", id.Token)}
	}
	return nil
}

// Accepts returns an error unless a new connection may use an identity that a TLS handshake or a gateway has verified.
// A gateway reconnects with the same identity after a revocation. Its token may also be newer than this node's catalog,
// so a missing token is ErrToken, as in Identify.
func (gd *Guard) Accepts(id *auth.Identity) error {
	if id.Token != "" && gd.Catalog.State().CurrentAccess().Token(id.Token) == nil {
		return ErrToken
	}
	return cmp.Or(gd.Known(id), gd.Valid(id, time.Now()))
}

// Certified makes id that of the holder of a certificate, which a TLS handshake has verified.
func Certified(id *auth.Identity, cert *x509.Certificate) {
	holder, _ := creds.HolderOf(cert) // the handshake has failed if it has none
	id.Name = holder.Name
	id.Method = "certificate"
	id.Node = holder.Role == creds.Node
	id.Expires, id.Key = cert.NotAfter, creds.KeyID(cert)
}

// Anonymous is the identity of a client that has not shown who it is.
func Anonymous(remote net.Addr) auth.Identity {
	id := auth.Identity{Method: "none"}
	if tcp, ok := remote.(*net.TCPAddr); ok {
		id.Remote = netip.AddrPortFrom(tcp.AddrPort().Addr().Unmap(), tcp.AddrPort().Port())
	}
	return id
}
