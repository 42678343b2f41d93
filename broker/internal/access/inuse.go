package access

import (
	"cmp"
	"crypto/x509"
	"slices"
	"sync"
	"time"

	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/diagnose"
)

const (
	// maxTracked is how many credentials a node remembers.
	maxTracked = 16 << 10
	// maxReported is how many credentials InUse returns of those that expire soon, and also of the others.
	maxReported = 100
)

// usedCredentials tracks the tokens and certificates that clients have shown, so that the node can warn before they
// expire.
type usedCredentials struct {
	mu  sync.Mutex // its holder takes no other lock
	all map[credentialID]*credentialUse
}

// credentialID identifies a token, or a certificate. A renewed certificate keeps its key, so the ID includes its expiry
// time.
type credentialID struct {
	token, key string
	ends       int64
}

// credentialUse is a credential, and when a client last showed it.
type credentialUse struct {
	diagnose.Credential
	last time.Time
	hash []byte // of a token
}

func idOf(id *auth.Identity) credentialID {
	if id.Token != "" {
		return credentialID{token: id.Token}
	}
	return credentialID{key: id.Key, ends: id.Expires.Unix()}
}

// note records that a client has used a credential. validity may be nil, and then note only updates a credential that
// it already tracks.
func (u *usedCredentials) note(id *auth.Identity, validity *diagnose.Certificate, hash []byte) {
	u.mu.Lock()
	defer u.mu.Unlock()
	one := u.all[idOf(id)]
	if one == nil {
		if validity == nil || len(u.all) >= maxTracked {
			return
		}
		one = &credentialUse{Certificate: *validity, User: id.Name, Token: id.Token, hash: hash}
		u.all[idOf(id)] = one
	}
	one.Host = id.Remote.Addr()
	one.last = time.Now()
}

func (gd *Guard) noteToken(from *auth.Identity, t *catalog.Token) {
	gd.used.note(&auth.Identity{Name: t.Name, Token: t.ID, Remote: from.Remote},
		&diagnose.Certificate{Begins: time.UnixMilli(t.Created), Ends: time.UnixMilli(t.Expires)}, t.Hash)
}

// findExpired returns the token that credentials prove, if it expired while it was in use and the catalog has dropped
// it. The client can then be told that it has expired, and not that it is unknown.
func (u *usedCredentials) findExpired(credentials string) *catalog.Token {
	given, err := creds.ParseCredentials(credentials)
	u.mu.Lock()
	defer u.mu.Unlock()
	one := u.all[credentialID{token: given.ID}]
	if err != nil || one == nil || time.Now().Before(one.Ends) {
		return nil
	}
	a := catalog.Access{Tokens: []catalog.Token{{
		ID:      one.Token,
		Name:    one.User,
		Hash:    one.hash,
		Created: one.Begins.UnixMilli(),
		Expires: one.Ends.UnixMilli(),
	}}}
	return a.Verify(given, time.Time{})
}

// NoteCertificate records the use of a certificate. id comes from Certified.
func (gd *Guard) NoteCertificate(id *auth.Identity, cert *x509.Certificate) {
	if !id.Node {
		gd.used.note(id, &diagnose.Certificate{Begins: cert.NotBefore, Ends: cert.NotAfter}, nil)
	}
}

// InUse returns the credentials in use that expire soon, the earliest first. It adds the newest of the others, because
// they may be the replacements.
func (gd *Guard) InUse() []diagnose.Credential {
	for id := range gd.Clients.Identities {
		gd.used.note(id, nil, nil)
	}
	var due, others []diagnose.Credential
	for _, c := range gd.used.pruneAndList(gd.Catalog) {
		if c.Due(time.Now()) {
			due = append(due, c)
		} else {
			others = append(others, c)
		}
	}
	slices.SortFunc(due, func(a, b diagnose.Credential) int {
		return cmp.Or(a.Ends.Compare(b.Ends), cmp.Compare(a.User, b.User))
	})
	slices.SortFunc(others, func(a, b diagnose.Credential) int { return b.Begins.Compare(a.Begins) })
	return slices.Concat(due[:min(len(due), maxReported)], others[:min(len(others), maxReported)])
}

// pruneAndList forgets the credentials that are not in use, and returns the others unless they are revoked.
func (u *usedCredentials) pruneAndList(cat *catalog.Catalog) (all []diagnose.Credential) {
	u.mu.Lock()
	seen := make(map[credentialID]credentialUse, len(u.all))
	for id, one := range u.all {
		seen[id] = *one
	}
	u.mu.Unlock()
	a := cat.State().CurrentAccess() // not older than seen
	tokens := make(map[string]bool, len(a.Tokens))
	newest := int64(0) // when the newest token was created
	for i := range a.Tokens {
		tokens[a.Tokens[i].ID] = true
		newest = max(newest, a.Tokens[i].Created)
	}
	for id, one := range seen {
		one.Ago = time.Since(one.last)
		one.Pruned = id.token != "" && !tokens[id.token]
		// The creation of a token removes the expired ones from the catalog. Any other missing token was revoked.
		revoked := one.Pruned && newest < one.Ends.UnixMilli()
		expiredAndIdle := one.Pruned && one.Ago > diagnose.FailureWindow
		switch {
		case !one.InUse(), revoked, expiredAndIdle:
			u.mu.Lock()
			delete(u.all, id)
			u.mu.Unlock()
		case id.token != "", a.Revocation(id.key) == nil: // a token, or a certificate that is not revoked
			all = append(all, one.Credential)
		}
	}
	return all
}
