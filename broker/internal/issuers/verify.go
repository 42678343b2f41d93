package issuers

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"github.com/go-jose/go-jose/v4"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/proto/creds"
	"github.com/tidewire/tidewire/proto/wire"
)

const (
	// Patience is how long Await waits for a key.
	Patience = 2 * time.Second
	// leeway is how far the issuer's clock may be ahead. An expiry has none.
	leeway = time.Minute
)

// algorithms are the signatures that a token may have. All of them need a private key.
var algorithms = []string{oidc.RS256, oidc.RS384, oidc.RS512, oidc.PS256, oidc.PS384, oidc.PS512, oidc.ES256, oidc.ES384, oidc.ES512, oidc.EdDSA}

var joseAlgorithms = func() (all []jose.SignatureAlgorithm) {
	for _, name := range algorithms {
		all = append(all, jose.SignatureAlgorithm(name))
	}
	return all
}()

func refusal(detail wire.Detail, format string, args ...any) error {
	return &wire.Error{Code: wire.CodeAuth, Detail: detail, Message: creds.HideTokens(fmt.Sprintf(format, args...))}
}

// ErrIdentityChanged ends a connection or a call whose client has renewed its JWT with one for another name or other groups.
var ErrIdentityChanged = &wire.Error{Code: wire.CodeAuth, Bits: wire.ErrorRetriable, Detail: wire.DetailIdentityChanged,
	Message: "the new token has another name or other groups: connect again with it"}

// missingKey says that the token may be valid by a key that the node does not have yet.
type missingKey struct {
	*issuer
	id string // of the key; may be empty
}

func (m missingKey) Error() string { return m.Unwrap().Error() }

func (m missingKey) Unwrap() error {
	return &wire.Error{Code: wire.CodeOverloaded, Bits: wire.ErrorRetriable, RetryAfter: time.Second, Detail: wire.DetailIssuerDown,
		Message: "this node lacks the key that has signed the token, and cannot get it from the issuer " + m.Prefix + " now: try again, or use another node"}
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

// Await is Verify, but asks the issuer for a key that the node lacks. It waits for at most Patience.
func (s *Set) Await(ctx context.Context, token string) (auth.Identity, error) {
	id, err := s.Verify(token)
	missing, is := errors.AsType[missingKey](err)
	if !is {
		return id, err
	}
	withdrawn := refusal("", "the token is signed with a key that the issuer %s does not have, or has withdrawn: get a new token", missing.Prefix)
	if missing.lacks(missing.id) {
		return id, withdrawn
	}
	ctx, cancel := context.WithTimeout(ctx, Patience)
	defer cancel()
	asked, answered := missing.ask(), false
	select {
	case <-asked.done:
		answered = asked.err == nil
	case <-ctx.Done():
	}
	id, err = s.Verify(token)
	if _, still := errors.AsType[missingKey](err); still && answered {
		missing.noteLacking(missing.id)
		return id, withdrawn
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
	return refusal(wire.DetailTokenExpired, "the token of %s expired on %s UTC, and this node's clock says %s: get a new token from the issuer",
		id.Name, id.Expires.UTC().Format(time.DateTime), now.UTC().Format(time.DateTime))
}

// verify checks everything but the expiry.
func (s *Set) verify(token string) (v verified, err error) {
	said, err := creds.ParseJWT(token)
	if err != nil {
		return v, refusal("", "%v", err)
	}
	is := s.named(said.Issuer)
	if !s.Any() {
		return v, refusal(wire.DetailTokenIssuer, "the token is a JWT, but this node has no setting auth.issuers")
	} else if is == nil {
		return v, refusal(wire.DetailTokenIssuer, "the token is from the issuer %.200q, which is not in this node's setting auth.issuers", said.Issuer)
	}
	// The checks of audience and time follow below: there may be several audiences, and each refusal has its own Detail.
	keys := &keySet{known: is.known.Load()}
	signed, err := oidc.NewVerifier(is.URL, keys, &oidc.Config{SupportedSigningAlgs: algorithms, SkipClientIDCheck: true, SkipExpiryCheck: true}).
		Verify(context.Background(), token)
	latest := time.Now().Add(leeway)
	switch {
	case keys.missing:
		return v, missingKey{is, keys.id}
	case err != nil: // its text may repeat parts of the token
		return v, refusal("", "the token has no valid signature of the issuer %s, or malformed claims", is.Prefix)
	case !slices.ContainsFunc(signed.Audience, func(one string) bool { return slices.Contains(is.Audiences, one) }):
		return v, refusal(wire.DetailTokenAudience, "the token of the issuer %s is for the audience %.100q, but this node needs one of %q",
			is.Prefix, signed.Audience[:min(len(signed.Audience), 4)], is.Audiences)
	case said.Expires.IsZero():
		return v, refusal("", "the token has no expiry: the issuer %s must set the claim exp", is.Prefix)
	case said.NotBefore.After(latest) || said.Issued.After(latest):
		begins := slices.MaxFunc([]time.Time{said.NotBefore, said.Issued}, time.Time.Compare)
		return v, refusal(wire.DetailTokenEarly, "the token is valid from %s UTC, but this node's clock says %s: correct the clock of the node, or of the issuer %s",
			begins.Format(time.DateTime), time.Now().UTC().Format(time.DateTime), is.Prefix)
	}
	var claims map[string]any
	if err = signed.Claims(&claims); err == nil {
		v.id, err = is.identify(claims)
	}
	if err != nil {
		return v, refusal("", "the token of the issuer %s cannot be used: %v", is.Prefix, err)
	}
	v.id.Expires, v.by, v.keys = said.Expires, is, keys.known
	return v, nil
}

// keySet is the oidc.KeySet of one verification. Unlike oidc.RemoteKeySet, it never fetches.
type keySet struct {
	known   *Known
	id      string // of the token's key
	missing bool   // a newer key may verify the token
}

func (k *keySet) VerifySignature(_ context.Context, token string) ([]byte, error) {
	signed, err := jose.ParseSignedCompact(token, joseAlgorithms)
	if err != nil {
		return nil, err
	}
	header, named := signed.Signatures[0].Header, false
	for _, key := range k.known.Keys {
		if header.KeyID != "" && key.KeyID != "" && key.KeyID != header.KeyID {
			continue
		}
		named = named || header.KeyID != "" && key.KeyID == header.KeyID
		if key.Algorithm != "" && key.Algorithm != header.Algorithm {
			continue
		}
		if payload, err := signed.Verify(key.Key); err == nil {
			return payload, nil
		}
	}
	k.id, k.missing = header.KeyID, !named
	return nil, errors.New("no key verifies the signature")
}
