package quota

import (
	"maps"
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/auth"
)

// A quota counts the streams and consumers that its holders may use. If a holder is a user of a JWT issuer, that
// depends on the groups in the user's JWTs. A principal is a user's name together with such groups. The nodes tell each
// other the principals that they have seen.
//
// The quota of a group counts only what the group itself may use. Otherwise one member with more permissions would
// fill it, merely by signing in.

const (
	// seenFor is how long a principal counts after its last use. A token with fewer groups must not lift a limit.
	seenFor = 24 * time.Hour
	// mostSeen is how many principals a node remembers.
	mostSeen = 4096
)

// Seen maps the principals of the holders of quotas to the time of their last use, in Unix ms. A principal has only the
// groups that matter to the ACLs.
type Seen map[string]int64

// Seen returns the principals that the node knows, and forgets those that are too old.
func (b *Book) Seen() Seen {
	b.mu.Lock()
	defer b.mu.Unlock()
	for m := range b.opened {
		b.noteLocked(m)
	}
	had := len(b.seen)
	oldest := time.Now().Add(-seenFor).UnixMilli()
	maps.DeleteFunc(b.seen, func(_ string, at int64) bool { return at < oldest })
	if len(b.seen) < had {
		b.renewTermsLocked()
	}
	return maps.Clone(b.seen)
}

// Learn adds the principals that another node has seen.
func (b *Book) Learn(seen Seen) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for principal, at := range seen {
		if b.holdsLocked(principal) {
			b.seeLocked(principal, at)
		}
	}
}

// noteLocked records that the principal of a meter is in use now, if it has groups and holds a quota.
func (b *Book) noteLocked(m *Meter) {
	if tabs := b.tabs.Load(); m.notedBy != tabs { // the rules have changed
		m.notedBy = tabs
		m.noted = ""
		hasGroups := auth.NameIn(m.principal) != m.principal
		if hasGroups && b.holdsLocked(m.principal) {
			m.noted = auth.Relevant(m.principal, b.rules, nil)
		}
	}
	if m.noted != "" {
		b.seeLocked(m.noted, time.Now().UnixMilli())
	}
}

// holdsLocked reports whether any quota applies to the user of a principal.
func (b *Book) holdsLocked(principal string) bool {
	return slices.ContainsFunc(b.Tabs(), func(t *Tab) bool {
		return auth.Holds(t.Terms().Holders, auth.NameIn(principal))
	})
}

// seeLocked records a use of a principal at a time, unless it is new and b.seen is full.
func (b *Book) seeLocked(principal string, at int64) {
	last, known := b.seen[principal]
	if !known && len(b.seen) >= mostSeen {
		return
	}
	if b.seen == nil {
		b.seen = make(Seen)
	}
	b.seen[principal] = max(last, at)
	if !known {
		b.renewTermsLocked()
	}
}

// renewTermsLocked updates Terms.Principals of all quotas after a change of b.seen.
func (b *Book) renewTermsLocked() {
	for _, t := range b.Tabs() {
		old := t.Terms()
		if now := b.termsLocked(old.Limits, old.Holders); !slices.Equal(now.Principals, old.Principals) {
			t.terms.Store(now)
		}
	}
}

func (b *Book) termsLocked(limits auth.Amounts, holders []string) *Terms {
	principals := slices.Clone(holders)
	for principal := range b.seen {
		if auth.Holds(holders, auth.NameIn(principal)) {
			principals = append(principals, principal)
		}
	}
	slices.Sort(principals)
	return &Terms{Limits: limits, Holders: holders, Principals: principals}
}
