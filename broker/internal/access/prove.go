package access

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/proto/wire"
)

// Proof is the credentials that a client sends to authenticate, with the name of their mechanism, as in HELLO. If
// Mechanism is empty, a certificate or a gateway has already identified the client.
type Proof struct{ Mechanism, Credentials string }

// ErrUnchecked is the answer to a token that this node does not know, while it cannot ask whether the other nodes do.
var ErrUnchecked = &wire.Error{
	Code:       wire.CodeOverloaded,
	Bits:       wire.ErrorRetriable,
	RetryAfter: time.Second,
	Message:    "this node cannot check the token right now, as most other nodes do not answer: connect to another node, or again in a moment",
}

// Prove authenticates a client, and replaces id with the identity that p proves. All protocols use it. It may wait for
// the other nodes, or for an issuer.
func (gd *Guard) Prove(ctx context.Context, id *auth.Identity, p Proof) error {
	if p.Mechanism == wire.MechanismJWT {
		return gd.identifyJWT(id, func() (auth.Identity, error) { return gd.Issuers.Await(ctx, p.Credentials) })
	}
	done, err := gd.TryProve(id, p)
	if done {
		return err
	}
	if gd.Catalog.Confirm(ctx) != nil {
		return ErrUnchecked
	}
	_, err = gd.TryProve(id, p)
	return err
}

// TryProve does what Prove does without waiting, so an event loop may call it. If done is false, the caller must call
// Prove.
func (gd *Guard) TryProve(id *auth.Identity, p Proof) (done bool, err error) {
	switch p.Mechanism {
	case wire.MechanismJWT: // checking a signature takes too long for an event loop
		return false, nil
	case wire.MechanismToken:
		err = gd.Identify(id, p.Credentials)
	case "":
		if gd.Certs != nil {
			err = gd.Accepts(id)
		}
	default:
		err = &wire.Error{
			Code:    wire.CodeAuth,
			Message: fmt.Sprintf("this node does not know the authentication mechanism %q", p.Mechanism),
		}
	}
	tokenMayBeNew := err == ErrToken && gd.Clustered // another node may have made it a moment ago
	return !tokenMayBeNew, err
}

// HelloLimit is the size of the largest HELLO that a client may send.
func (gd *Guard) HelloLimit() int {
	if gd.Certs != nil {
		return wire.MaxTokenHello
	}
	return wire.MaxHelloFrame
}

// proofIn returns the proof in an Authorization header. It has no mechanism if the header has no bearer token.
func (gd *Guard) proofIn(header string) (Proof, error) {
	scheme, text, _ := strings.Cut(header, " ")
	text = creds.Trim(text)
	switch {
	case !strings.EqualFold(scheme, "bearer"):
		return Proof{}, nil
	case creds.IsJWT(text):
		return Proof{Mechanism: wire.MechanismJWT, Credentials: text}, nil
	}
	t, err := creds.ParseToken(text)
	if err != nil {
		return Proof{}, ErrToken
	}
	return Proof{Mechanism: wire.MechanismToken, Credentials: t.Credentials()}, nil
}

// Bearer authenticates a client by the bearer token in an Authorization header, and replaces id with the token's
// holder. It ignores other schemes, and a node without certificates ignores the header. It audits a refusal.
func (gd *Guard) Bearer(ctx context.Context, id *auth.Identity, header string) error {
	if gd.Certs == nil {
		return nil
	}
	p, err := gd.proofIn(header)
	if p.Mechanism != "" {
		err = gd.Prove(ctx, id, p)
	}
	return gd.Unknown(id, err)
}

// Claimed returns the principal that a call proves with its connection and its Authorization header, or "". Unlike
// Bearer, it does not wait and audits nothing.
func (gd *Guard) Claimed(id auth.Identity, header string) string {
	p, err := gd.proofIn(header)
	switch p.Mechanism {
	case wire.MechanismJWT:
		err = gd.identifyJWT(&id, func() (auth.Identity, error) { return gd.Issuers.Verify(p.Credentials) })
	case wire.MechanismToken:
		err = gd.Identify(&id, p.Credentials)
	}
	if err != nil || gd.Known(&id) != nil || gd.Valid(&id, time.Now()) != nil {
		return ""
	}
	return id.Principal()
}

// Unknown writes a failed authentication to the audit log, unless err is nil. It returns err.
func (gd *Guard) Unknown(id *auth.Identity, err error) error {
	if err != nil {
		gd.Audit.Refused(id, actionConnect, "", err)
	}
	return err
}
