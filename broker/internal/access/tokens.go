package access

import (
	"cmp"
	"context"
	"crypto/x509"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"time"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/creds"
	"github.com/tidewire/tidewire/proto/wire"
)

// ErrToken is the answer to a token that does not exist. It does not say which part is wrong.
var ErrToken = &wire.Error{Code: wire.CodeAuth,
	Message: "this token is not valid here: it is mistyped, has expired, was revoked, or belongs to another cluster"}

// Token returns the token that credentials prove (creds.Token.Credentials). node says whether a node wants to join with it.
func (gd *Guard) Token(credentials string, node bool) (*cluster.Token, error) {
	return usable(gd.proven(credentials), node)
}

// proven returns the token that credentials prove, also if it has expired; nil if there is none.
func (gd *Guard) proven(credentials string) *cluster.Token {
	given, err := creds.ParseCredentials(credentials)
	if err != nil {
		return nil
	}
	return gd.Catalog.State().CurrentAccess().Verify(given, time.Time{})
}

func usable(t *cluster.Token, node bool) (*cluster.Token, error) {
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

func errExpired(t *cluster.Token) error {
	return &wire.Error{Code: wire.CodeAuth, About: wire.About{Detail: wire.DetailTokenExpired}, Message: fmt.Sprintf(
		"the token %s expired on %s UTC: make a new one with `tidewire token create`",
		t.ID, time.UnixMilli(t.Expires).UTC().Format(time.DateTime))}
}

// errTokenWithoutTLS refuses a token that others could have read.
var errTokenWithoutTLS = &wire.Error{Code: wire.CodeAuth,
	Message: "this node has no TLS, so others may have read the token: revoke it, and connect without a token or give the node certificates"}

// Identify makes id that of the token's holder. A client that also has a certificate acts as the holder of the token.
func (gd *Guard) Identify(id *auth.Identity, credentials string) error {
	if gd.Certs == nil {
		return errTokenWithoutTLS
	}
	if id.Node {
		return Identified(id)
	}
	if err := gd.Revoked(id); err != nil {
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
	id.Name, id.Method, id.Token, id.Expires = t.Name, "token", t.ID, time.Time{}
	return nil
}

// Bearer makes id that of the holder of the token in an Authorization header. Other headers do not matter, and a node without certificates
// looks at none.
// It audits a refusal.
func (gd *Guard) Bearer(ctx context.Context, id *auth.Identity, header string) error {
	return gd.Unknown(id, gd.bearer(ctx, id, header))
}

// Unknown audits that the node does not accept who a client says it is, unless err is nil. It returns err.
func (gd *Guard) Unknown(id *auth.Identity, err error) error {
	if err != nil {
		gd.Audit.Refused(id, actionConnect, "", err)
	}
	return err
}

func (gd *Guard) bearer(ctx context.Context, id *auth.Identity, header string) error {
	scheme, text, _ := strings.Cut(header, " ")
	if gd.Certs == nil || !strings.EqualFold(scheme, "bearer") {
		return nil
	}
	t, err := creds.ParseToken(text)
	if err != nil {
		return ErrToken
	}
	err = gd.Identify(id, t.Credentials())
	if err == ErrToken && gd.Clustered { // another node may have made it a moment ago
		if err := gd.Catalog.Confirm(ctx); err != nil {
			return ErrUnchecked
		}
		err = gd.Identify(id, t.Credentials())
	}
	return err
}

// ErrUnchecked is the answer to a token that this node does not know, while it cannot ask whether the other nodes do.
var ErrUnchecked = &wire.Error{Code: wire.CodeOverloaded, Bits: wire.ErrorRetriable, RetryAfter: time.Second,
	Message: "this node cannot check the token right now, as most other nodes do not answer: connect to another node, or again in a moment"}

// Valid returns an error if the client's token or certificate was revoked or has expired. It asks the catalog, as
// Identify does: Rules follows a moment later, and may lack a new token. It returns nil while there are no Rules.
func (gd *Guard) Valid(id *auth.Identity, now time.Time) error {
	if gd.Rules() == nil {
		return nil
	}
	return validIn(gd.Catalog.State().CurrentAccess(), id, now)
}

func validIn(a *cluster.Access, id *auth.Identity, now time.Time) error {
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
		return &wire.Error{Code: wire.CodeAuth, About: wire.About{Detail: wire.DetailTokenExpired},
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
	id.Name, id.Method, id.Node = holder.Name, "certificate", holder.Role == creds.Node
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
