package access

import (
	"cmp"
	"crypto/x509"
	"slices"
	"sync"
	"time"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/internal/diagnose"
)

const (
	mostUsed     = 16 << 10 // credentials that a node remembers
	mostReported = 100      // of those that are due, and as many of the others
)

// used has the tokens and certificates that clients have shown, for the warning before they expire.
type used struct {
	mu  sync.Mutex // its holder takes no other lock
	all map[credentialID]*use
}

// credentialID is a token, or a certificate. A renewed certificate has the same key.
type credentialID struct {
	token, key string
	ends       int64
}

type use struct {
	diagnose.Credential
	last time.Time
}

func idOf(id *auth.Identity) credentialID {
	if id.Token != "" {
		return credentialID{token: id.Token}
	}
	return credentialID{key: id.Key, ends: id.Expires.Unix()}
}

// note records a use. life is nil for a credential that note has seen before.
func (u *used) note(id *auth.Identity, life *diagnose.Certificate) {
	u.mu.Lock()
	defer u.mu.Unlock()
	one := u.all[idOf(id)]
	if one == nil {
		if life == nil || len(u.all) >= mostUsed {
			return
		}
		one = &use{Credential: diagnose.Credential{Certificate: *life, User: id.Name, Token: id.Token}}
		u.all[idOf(id)] = one
	}
	one.Host, one.last = id.Remote.Addr(), time.Now()
}

func (gd *Guard) noteToken(from *auth.Identity, t *cluster.Token) {
	gd.used.note(&auth.Identity{Name: t.Name, Token: t.ID, Remote: from.Remote},
		&diagnose.Certificate{Begins: time.UnixMilli(t.Created), Ends: time.UnixMilli(t.Expires)})
}

// NoteCertificate records the use of a certificate. id comes from Certified.
func (gd *Guard) NoteCertificate(id *auth.Identity, cert *x509.Certificate) {
	if !id.Node {
		gd.used.note(id, &diagnose.Certificate{Begins: cert.NotBefore, Ends: cert.NotAfter})
	}
}

// InUse returns the credentials in use that expire first, and the newest others, which may have replaced some.
func (gd *Guard) InUse() []diagnose.Credential {
	for id := range gd.Clients.Identities {
		gd.used.note(id, nil)
	}
	var due, others []diagnose.Credential
	for _, c := range gd.used.current(gd.Catalog.State().CurrentAccess()) {
		if c.Due(time.Now()) {
			due = append(due, c)
		} else {
			others = append(others, c)
		}
	}
	slices.SortFunc(due, func(a, b diagnose.Credential) int { return cmp.Or(a.Ends.Compare(b.Ends), cmp.Compare(a.User, b.User)) })
	slices.SortFunc(others, func(a, b diagnose.Credential) int { return b.Begins.Compare(a.Begins) })
	return slices.Concat(due[:min(len(due), mostReported)], others[:min(len(others), mostReported)])
}

// current forgets the credentials that are not in use, and returns the others unless they are revoked.
func (u *used) current(a *cluster.Access) (all []diagnose.Credential) {
	u.mu.Lock()
	seen := make(map[credentialID]use, len(u.all))
	for id, one := range u.all {
		seen[id] = *one
	}
	u.mu.Unlock()
	tokens := make(map[string]bool, len(a.Tokens))
	for i := range a.Tokens {
		tokens[a.Tokens[i].ID] = true
	}
	for id, one := range seen {
		one.Ago = time.Since(one.last)
		switch {
		case !one.InUse():
			u.mu.Lock()
			delete(u.all, id)
			u.mu.Unlock()
		case tokens[id.token], id.key != "" && a.Revocation(id.key) == nil:
			all = append(all, one.Credential)
		}
	}
	return all
}
