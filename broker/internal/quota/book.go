package quota

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/proto/wire"
)

// Book has the quotas and what the clients of one node use. The zero value is ready. Its methods are safe for concurrent use.
type Book struct {
	MaxConnections func() int // of the node; nil: no limit

	mu     sync.Mutex        // guards meters, open and Meter.open, and is held while tabs change
	meters map[string]*Meter // by the name of the client
	open   auth.Amounts      // of all meters
	tabs   atomic.Pointer[[]*Tab]
}

// Tabs returns a Tab for each quota, sorted by name. The caller must not change the slice.
func (b *Book) Tabs() []*Tab {
	if tabs := b.tabs.Load(); tabs != nil {
		return *tabs
	}
	return nil
}

// Set replaces the quotas, which are sorted by name. rules say who has which role. A quota that stays keeps what its clients owe.
func (b *Book) Set(quotas []auth.Quota, rules []auth.Rule, nodes int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	old, tabs := b.Tabs(), make([]*Tab, len(quotas))
	for i, q := range quotas {
		if at := slices.IndexFunc(old, func(t *Tab) bool { return t.Who == q.Who }); at >= 0 {
			tabs[i] = old[at]
		} else {
			tabs[i] = &Tab{Who: q.Who, Turn: make(chan struct{}, 1)}
		}
		tabs[i].set(q.Limits, auth.Holders(rules, q.Who), nodes)
	}
	b.tabs.Store(&tabs)
	for _, m := range b.meters {
		b.bindLocked(m)
	}
}

// Meter returns the meter that all connections of a client share. An anonymous client has the nil Meter.
func (b *Book) Meter(name string) *Meter {
	if name == "" {
		return nil
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	m := b.meters[name]
	if m == nil {
		if b.meters == nil {
			b.meters = make(map[string]*Meter)
		}
		m = &Meter{book: b, name: name}
		for f := range m.turns {
			m.turns[f] = make(chan struct{}, 1)
		}
		b.meters[name] = m
		b.bindLocked(m)
	}
	return m
}

// bindLocked gives a meter the tabs of the quotas that hold for its client.
func (b *Book) bindLocked(m *Meter) {
	tabs := slices.DeleteFunc(slices.Clone(b.Tabs()), func(t *Tab) bool { return !slices.Contains(t.Terms().Holders, m.name) })
	m.tabs.Store(&tabs)
}

// openLocked returns how many connections or subscriptions the clients of a quota have at this node.
func (b *Book) openLocked(t *Tab, l auth.Limit) (count uint64) {
	for _, name := range t.Terms().Holders {
		if m := b.meters[name]; m != nil {
			count += m.open[l]
		}
	}
	return count
}

var errCrowded = &wire.Error{Code: wire.CodeOverloaded, Bits: wire.ErrorRetriable, RetryAfter: time.Second,
	Message: "this node keeps its last connections for clients that have few: close some, or raise limits.max-connections"}

// crowdedLocked reports whether a client with many connections has to leave the last ones to others.
func (b *Book) crowdedLocked(m *Meter) bool {
	if b.MaxConnections == nil {
		return false
	}
	limit := uint64(b.MaxConnections())
	return b.open[auth.Connections] >= limit-limit/16 && m.open[auth.Connections] > limit/64
}
