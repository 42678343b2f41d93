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
var ErrToken = &wire.Error{
	Code:    wire.CodeAuth,
	Message: "this token is not valid here: it is mistyped, has expired, was revoked, or belongs to another cluster",
}

// Token returns the valid token that credentials (creds.Token.Credentials) belong to. node says whether a node wants to
// join with it, or a client wants to connect.
func (gd *Guard) Token(credentials string, node bool) (*catalog.Token, error) {
	return checkToken(gd.findToken(credentials), node)
}

// findToken returns the token that credentials belong to, even if it has expired, or nil.
func (gd *Guard) findToken(credentials string) *catalog.Token {
	given, err := creds.ParseCredentials(credentials)
	if err != nil {
		return nil
	}
	return gd.Catalog.State().CurrentAccess().Verify(given, time.Time{})
}

// checkToken returns t if it exists, has not expired, and is of the right kind: for nodes if node is true, and
// otherwise for clients.
func checkToken(t *catalog.Token, node bool) (*catalog.Token, error) {
	switch {
	case t == nil:
		return nil, ErrToken
	case time.Now().UnixMilli() >= t.Expires:
		return nil, errExpired(t)
	case node && !t.Node:
		return nil, &wire.Error{
			Code:    wire.CodeAuth,
			Message: "this token is for a client: `tidewire token create --node` makes one for nodes",
		}
	case !node && t.Node:
		return nil, &wire.Error{
			Code:    wire.CodeAuth,
			Message: "this token is for nodes that join: `tidewire token create NAME` makes one for clients",
		}
	}
	return t, nil
}

func errExpired(t *catalog.Token) error {
	return &wire.Error{
		Code:   wire.CodeAuth,
		Detail: wire.DetailTokenExpired,
		Message: fmt.Sprintf(
			"the token %s expired on %s UTC: make a new one with `tidewire token create`",
			t.ID, time.UnixMilli(t.Expires).UTC().Format(time.DateTime)),
	}
}

// errTokenWithoutTLS refuses a token that others could have read.
var errTokenWithoutTLS = &wire.Error{
	Code:    wire.CodeAuth,
	Message: "this node has no TLS, so others may have read the token: revoke it, and connect without a token or give the node certificates",
}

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

// Identify authenticates a client by a token, and replaces id with the token's holder. A client that also has a
// certificate acts as the holder of the token.
func (gd *Guard) Identify(id *auth.Identity, credentials string) error {
	if err := gd.mayShowToken(id); err != nil {
		return err
	}
	t := gd.findToken(credentials)
	// Note the use even of an expired token, so that `tidewire why` can report it.
	if t != nil && !t.Node {
		gd.noteToken(id, t)
	} else if old := gd.used.findExpired(credentials); old != nil {
		// The catalog has no such client token, but the node remembers it as expired. That is a more useful error than
		// ErrToken.
		gd.noteToken(id, old)
		return errExpired(old)
	}
	const forNode = false
	if _, err := checkToken(t, forNode); err != nil {
		return err
	}
	*id = auth.Identity{Name: t.Name, Method: "token", Token: t.ID, Remote: id.Remote, Key: id.Key}
	return nil
}

// Valid returns an error if the client's token or certificate was revoked or has expired, or if an ACL denies it
// everything. It asks the catalog, as Identify does, because Rules is updated a moment later and may lack a new token.
// While there are no Rules, only a JWT can be invalid.
func (gd *Guard) Valid(id *auth.Identity, now time.Time) error {
	if err := issuers.Expired(id); err != nil || gd.Rules() == nil {
		return err
	}
	a := gd.Catalog.State().CurrentAccess()
	if id.Method == auth.MethodOIDC {
		return cmp.Or(checkRevoked(a, id), gd.checkShutOut(a, id))
	}
	return checkValid(a, id, now)
}

// checkValid returns an error if a client's certificate or token is revoked or has expired.
func checkValid(a *catalog.Access, id *auth.Identity, now time.Time) error {
	if err := checkRevoked(a, id); err != nil {
		return err
	}
	if !id.Expires.IsZero() && now.After(id.Expires) {
		return &wire.Error{
			Code: wire.CodeAuth,
			Message: fmt.Sprintf("the certificate of %s expired on %s UTC: renew it with `tidewire cert renew`",
				id.Name, id.Expires.UTC().Format(time.DateTime)),
		}
	}
	if id.Token == "" {
		// The client has authenticated without a token, so nothing is left to check.
		return nil
	}
	t := a.Token(id.Token)
	switch {
	case t == nil:
		return &wire.Error{Code: wire.CodeAuth, Message: fmt.Sprintf("the token %s was revoked", id.Token)}
	case now.UnixMilli() >= t.Expires:
		return &wire.Error{
			Code:    wire.CodeAuth,
			Detail:  wire.DetailTokenExpired,
			Message: fmt.Sprintf("the token %s has expired: make a new one with `tidewire token create`", id.Token),
		}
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

// Certified sets id to the holder of a certificate that a TLS handshake has verified.
func Certified(id *auth.Identity, cert *x509.Certificate) {
	holder, _ := creds.HolderOf(cert) // the handshake has failed if it has none
	id.Name = holder.Name
	id.Method = "certificate"
	id.Node = holder.Role == creds.Node
	id.Expires = cert.NotAfter
	id.Key = creds.KeyID(cert)
}

// Anonymous is the identity of a client that has not shown who it is.
func Anonymous(remote net.Addr) auth.Identity {
	id := auth.Identity{Method: "none"}
	if tcp, ok := remote.(*net.TCPAddr); ok {
		id.Remote = netip.AddrPortFrom(tcp.AddrPort().Addr().Unmap(), tcp.AddrPort().Port())
	}
	return id
}
