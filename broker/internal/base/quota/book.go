package quota

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/proto/wire"
)

// Book has the quotas, and tracks what the clients of one node use. The zero value is ready. Its methods are safe for
// concurrent use.
type Book struct {
	MaxConnections func() int // of the node; nil: no limit

	// mu guards meters, opened, open, rules and seen, and the fields of each Meter from open on. It is also held while
	// tabs changes.
	mu     sync.Mutex
	meters map[string]*Meter // by principal; see spareMeters
	opened map[*Meter]bool   // the meters with a connection or a subscription
	open   auth.Amounts      // the sum of Meter.open
	rules  []auth.Rule
	seen   Seen
	tabs   atomic.Pointer[[]*Tab]
}

// Tabs returns a Tab for each quota, sorted by name. The caller must not change the slice.
func (b *Book) Tabs() []*Tab {
	if tabs := b.tabs.Load(); tabs != nil {
		return *tabs
	}
	return nil
}

// Set replaces the quotas, which are sorted by name. rules say who has which role. A quota that stays keeps its current
// usage.
func (b *Book) Set(quotas []auth.Quota, rules []auth.Rule, nodes int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.rules = rules
	old := b.Tabs()
	tabs := make([]*Tab, len(quotas))
	for i, q := range quotas {
		if at := slices.IndexFunc(old, func(t *Tab) bool { return t.Who == q.Who }); at >= 0 {
			tabs[i] = old[at]
		} else {
			tabs[i] = &Tab{Who: q.Who, Turn: make(chan struct{}, 1)}
		}
		tabs[i].set(b.termsLocked(q.Limits, auth.Holders(rules, q.Who)), nodes)
	}
	b.tabs.Store(&tabs)
	maps.DeleteFunc(b.seen, func(principal string, _ int64) bool { return !b.holdsLocked(principal) })
}

// spareMeters is how many meters of disconnected clients a Book keeps, or as many as it has opened ones if that is
// more. It needs a limit because a JWT issuer can have any number of users.
const spareMeters = 1024

// Meter returns the meter that all connections of a principal share. An anonymous client has the nil Meter.
func (b *Book) Meter(principal string) *Meter {
	if principal == "" {
		return nil
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	m := b.meters[principal]
	if m == nil {
		if b.meters == nil {
			b.meters = make(map[string]*Meter)
			b.opened = make(map[*Meter]bool)
		}
		if len(b.meters) >= len(b.opened)+max(spareMeters, len(b.opened)) {
			maps.DeleteFunc(b.meters, func(_ string, m *Meter) bool { return !b.opened[m] })
		}
		m = &Meter{book: b, principal: principal}
		for f := range m.turns {
			m.turns[f] = make(chan struct{}, 1)
		}
		b.meters[principal] = m
	}
	b.noteLocked(m)
	return m
}

// openLocked returns how many connections or subscriptions the clients of a quota have at this node.
func (b *Book) openLocked(t *Tab, l auth.Limit) (count uint64) {
	for m := range b.opened {
		if slices.Contains(m.Tabs(), t) {
			count += m.open[l]
		}
	}
	return count
}

var errCrowded = &wire.Error{
	Code:       wire.CodeOverloaded,
	Bits:       wire.ErrorRetriable,
	RetryAfter: time.Second,
	Message:    "this node keeps its last connections for clients that have few: close some, or raise limits.max-connections",
}

// crowdedLocked reports whether the node has only its last 16th of connections left, and the client has more than a
// 64th already. Such a client has to leave the rest to others.
func (b *Book) crowdedLocked(m *Meter) bool {
	if b.MaxConnections == nil {
		return false
	}
	limit := uint64(b.MaxConnections())
	return b.open[auth.Connections] >= limit-limit/16 && m.open[auth.Connections] > limit/64
}
