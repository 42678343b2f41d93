package issuers

import (
	"context"
	"encoding/json/v2"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/proto/wire"
)

const (
	// KeyTimeout is how long Await waits for a key.
	KeyTimeout = 2 * time.Second
	// leeway is how far the issuer's clock may be ahead. An expiry has none.
	leeway = time.Minute
)

func refusal(detail wire.Detail, format string, args ...any) error {
	return &wire.Error{Code: wire.CodeAuth, Detail: detail, Message: creds.HideTokens(fmt.Sprintf(format, args...))}
}

// ErrIdentityChanged ends a connection or a call whose client has renewed its JWT with one for another name or other
// groups.
var ErrIdentityChanged = &wire.Error{
	Code:    wire.CodeAuth,
	Bits:    wire.ErrorRetriable,
	Detail:  wire.DetailIdentityChanged,
	Message: "the new token has another name or other groups: connect again with it",
}

// missingKey is the error for a token whose key the node does not have yet, so the token may still be valid.
type missingKey struct {
	*issuer
	id string // of the key; may be empty
}

func (m missingKey) Error() string { return m.Unwrap().Error() }

func (m missingKey) Unwrap() error {
	return &wire.Error{
		Code:       wire.CodeOverloaded,
		Bits:       wire.ErrorRetriable,
		RetryAfter: time.Second,
		Detail:     wire.DetailIssuerDown,
		Message:    "this node lacks the key that has signed the token, and cannot get it from the issuer " + m.Prefix + " now: try again, or use another node",
	}
}

// refusal is the error after the issuer has answered without a usable key of this id.
func (m missingKey) refusal() error {
	if why := m.whySkipped(m.id); why != "" {
		return refusal("", "the token is signed with a key of the issuer %s that this node cannot use: %s", m.Prefix, why)
	}
	return refusal("",
		"the token is signed with a key that the issuer %s does not have, or has withdrawn: get a new token", m.Prefix)
}

// unknownIssuer is the error for a token that belongs to no issuer of this node. Its value is the claim iss.
type unknownIssuer string

func (u unknownIssuer) Error() string { return u.Unwrap().Error() }

func (u unknownIssuer) Unwrap() error {
	return refusal(wire.DetailTokenIssuer,
		"the token is from the issuer %.200q, which is not in this node's setting auth.issuers", string(u))
}

// Verify returns the identity that a JWT proves, with its expiry. It never waits, but the first call for a token can
// take a millisecond. Errors unwrap to a *wire.Error, which is retriable if the node lacks the key.
func (s *Set) Verify(token string) (auth.Identity, error) {
	id, known := s.verified.get(token)
	if !known {
		v, err := s.verify(token)
		if err != nil {
			return auth.Identity{}, err
		}
		s.verified.add(token, v)
		id = v.id
	}
	return id, Expired(&id)
}

// Await verifies a token as Verify does. If the node lacks the key, or the token may have the new URL of a followed
// issuer, it asks the issuer and tries again. It waits for at most KeyTimeout.
func (s *Set) Await(ctx context.Context, token string) (auth.Identity, error) {
	id, err := s.Verify(token)
	if err == nil {
		return id, nil
	}
	ctx, cancel := context.WithTimeout(ctx, KeyTimeout)
	defer cancel()
	if url, is := errors.AsType[unknownIssuer](err); is {
		s.awaitURL(ctx, string(url))
		id, err = s.Verify(token)
	}
	missing, is := errors.AsType[missingKey](err)
	if !is {
		return id, err
	}
	// The issuer has just answered without this key. Asking again would use up the requests that a key rotation needs.
	if missing.recentlyMissing(missing.id) {
		return id, missing.refusal()
	}
	refreshed := missing.requestRefresh().await(ctx)
	id, err = s.Verify(token)
	// The refusal is final only if the issuer has answered. After a failed refresh, the error stays retriable.
	if _, still := errors.AsType[missingKey](err); still && refreshed {
		missing.noteMissing(missing.id)
		return id, missing.refusal()
	}
	return id, err
}

// Relayed returns the identity under which a front end acts for a client in other parts of the cluster. It does not
// expire with a JWT, so a new token needs no new gateway, and a publish in flight gets its ack. The front end itself
// checks Expired.
func Relayed(id auth.Identity) auth.Identity {
	if id.Method == auth.MethodOIDC {
		id.Expires = time.Time{}
	}
	return id
}

// Expired returns an error if an identity comes from a JWT that has expired. It is cheap enough for each write.
func Expired(id *auth.Identity) error {
	if id.Method != auth.MethodOIDC || id.Expires.IsZero() {
		return nil
	}
	now := time.Now()
	if now.Before(id.Expires) {
		return nil
	}
	return refusal(wire.DetailTokenExpired,
		"the token of %s expired on %s UTC, and this node's clock says %s UTC: get a new token from the issuer",
		id.Name, id.Expires.UTC().Format(time.DateTime), now.UTC().Format(time.DateTime))
}

// verify checks everything but the expiry.
func (s *Set) verify(token string) (v verified, err error) {
	// The claim iss is needed before the signature can be checked, because it selects the keys. The other fields of
	// unverified are used only after checkSignature.
	unverified, err := creds.ParseJWT(token)
	if err != nil {
		return v, refusal("", "%v", err)
	}
	is := s.issuerByURL(unverified.Issuer)
	if !s.Any() {
		return v, refusal(wire.DetailTokenIssuer, "the token is a JWT, but this node has no setting auth.issuers")
	} else if is == nil {
		return v, unknownIssuer(unverified.Issuer)
	}
	known := is.known.Load()
	payload, err := is.checkSignature(token, known.Keys)
	if err != nil {
		return v, err
	}
	var claims map[string]any
	if json.Unmarshal(payload, &claims) != nil { // its text may repeat parts of the token
		return v, refusal("", "the token of the issuer %s has malformed claims", is.Prefix)
	}
	audiences := is.audiences(claims)
	latest := time.Now().Add(leeway)
	switch {
	case len(audiences) == 0:
		return v, refusal(wire.DetailTokenAudience,
			"the token of the issuer %s names no audience, but this node needs one of %q in the claim aud, "+
				"or in the one that the setting audience-claim selects", is.Prefix, is.Audiences)
	case !slices.ContainsFunc(audiences, func(one string) bool { return slices.Contains(is.Audiences, one) }):
		return v, refusal(wire.DetailTokenAudience,
			"the token of the issuer %s is for the audience %.100q, but this node needs one of %q",
			is.Prefix, audiences[:min(len(audiences), 4)], is.Audiences)
	case unverified.Expires.IsZero():
		return v, refusal("", "the token has no expiry: the issuer %s must set the claim exp", is.Prefix)
	case unverified.NotBefore.After(latest) || unverified.Issued.After(latest):
		begins := slices.MaxFunc([]time.Time{unverified.NotBefore, unverified.Issued}, time.Time.Compare)
		return v, refusal(wire.DetailTokenEarly,
			"the token is valid from %s UTC, but this node's clock says %s UTC: correct the clock of the node, or of the issuer %s",
			begins.Format(time.DateTime), time.Now().UTC().Format(time.DateTime), is.Prefix)
	}
	id, err := is.identify(claims)
	if err != nil {
		return v, refusal("", "the token of the issuer %s cannot be used: %v", is.Prefix, err)
	}
	id.Expires = unverified.Expires
	return verified{id: id, by: is, keys: known}, nil
}
