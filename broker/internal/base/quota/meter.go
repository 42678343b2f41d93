package quota

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/pacing/backoff"
	"github.com/tidewire/tidewire/proto/wire"
)

// Meter charges the quotas of one client. The nil Meter has none. Its methods are safe for concurrent use. For a client
// without a quota, they take no lock for a record.
type Meter struct {
	book      *Book
	principal string
	turns     [Read + 1]chan struct{} // for each flow, a lock among the callers that wait; see retry
	bound     atomic.Pointer[binding]
	open      auth.Amounts // connections and subscriptions, also without a quota: one may come later
	noted     string       // the principal for Seen; empty if it does not belong there
	notedBy   *[]*Tab      // the tabs by which noted was chosen
}

// binding caches which tabs apply to a meter: own is that subset of all. The binding is stale as soon as Book.tabs
// points to another slice than all.
type binding struct {
	all *[]*Tab
	own []*Tab
}

// Tabs returns the tabs of the client's quotas, sorted by name. The caller must not change the slice.
func (m *Meter) Tabs() []*Tab {
	if m == nil {
		return nil
	}
	all := m.book.tabs.Load()
	bound := m.bound.Load()
	if all == nil {
		return nil
	}
	if bound == nil || bound.all != all {
		own := slices.DeleteFunc(slices.Clone(*all), func(t *Tab) bool {
			return !auth.Holds(t.Terms().Holders, m.principal)
		})
		bound = &binding{all: all, own: own}
		m.bound.Store(bound)
	}
	return bound.own
}

// Flow is a kind of traffic.
type Flow int

// The flows.
const (
	Store Flow = iota // records that a client publishes to a stream
	Pass              // messages that it publishes, and no stream stores
	Read              // records that it reads
)

// limits returns the limits of the flow's bytes and records.
func (f Flow) limits() (bytes, records auth.Limit) {
	if f == Read {
		return auth.ReadBytes, auth.ReadRecords
	}
	return auth.PublishBytes, auth.PublishRecords
}

// Delay returns 0 if the client may continue, and otherwise how long it should wait before it asks again. A client that
// may continue can take any amount at once. It and the other clients of its quota then wait until the rate has made up
// for that.
func (m *Meter) Delay(f Flow) (delay time.Duration) {
	for _, t := range m.Tabs() {
		delay = max(delay, t.delay(f, time.Now()))
	}
	return askAgain(delay)
}

// Take returns the same as Delay, and charges the amounts in the same step if that is 0. So of several concurrent
// clients, only one can exceed a rate. It ignores a rate of which it takes nothing.
func (m *Meter) Take(f Flow, records, bytes int) time.Duration {
	tabs := m.Tabs()
	for i, t := range tabs {
		if delay := t.take(f, float64(records), float64(bytes), time.Now()); delay > 0 {
			// A later quota refuses, so refund the earlier ones. The caller tries again with the full amounts.
			for _, charged := range tabs[:i] {
				charged.charge(f, -float64(records), -float64(bytes), time.Now())
			}
			return askAgain(delay)
		}
	}
	return 0
}

// askAgain limits a delay, and adds jitter, so that the same client does not come first each time.
func askAgain(delay time.Duration) time.Duration {
	if delay == 0 {
		return 0
	}
	return min(delay, longestDelay) + rand.N(time.Millisecond)
}

// longestDelay is the longest wait before a client asks again. The node's share of a rate may have grown by then.
const longestDelay = 20 * time.Millisecond

// Await waits until Delay is 0. It calls waiting, unless that is nil, before each pause.
func (m *Meter) Await(ctx context.Context, f Flow, waiting func()) error {
	return m.retry(ctx, f, waiting, func() time.Duration { return m.Delay(f) })
}

// Pay waits until Take succeeds. It calls waiting as Await does. After an error, it has charged nothing.
func (m *Meter) Pay(ctx context.Context, f Flow, records, bytes int, waiting func()) error {
	return m.retry(ctx, f, waiting, func() time.Duration { return m.Take(f, records, bytes) })
}

// retry calls try until that returns no delay.
func (m *Meter) retry(ctx context.Context, f Flow, waiting func(), try func() time.Duration) error {
	if try() == 0 {
		return nil
	}
	if waiting == nil { // thousands may wait, so only one at a time polls
		select {
		case m.turns[f] <- struct{}{}:
			defer func() { <-m.turns[f] }()
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	for delay := try(); delay > 0; delay = try() {
		if waiting != nil {
			waiting()
		}
		if !backoff.Sleep(ctx, delay) {
			return ctx.Err()
		}
	}
	return nil
}

// portion sets the size of a read, if the node can choose it: what the rate allows in this time.
const portion = 200 * time.Millisecond

// Rates returns the lowest rates of the client's quotas.
func (m *Meter) Rates(f Flow) (r wire.Rates) {
	// A rate of 0 means no limit, so lower ignores a 0 unless both rates are 0.
	lower := func(a, b uint64) uint64 { return min(cmp.Or(a, b), cmp.Or(b, a)) }
	ofBytes, ofRecords := f.limits()
	for _, t := range m.Tabs() {
		limits := &t.Terms().Limits
		r = wire.Rates{Bytes: lower(r.Bytes, limits[ofBytes]), Records: lower(r.Records, limits[ofRecords])}
	}
	return r
}

// Part returns the fraction of these records and bytes that the client should read at once; at most 1.
func (m *Meter) Part(records, bytes int) float64 {
	part := func(rate uint64, amount int) float64 {
		if rate == 0 || amount == 0 {
			return 1
		}
		return float64(rate) * portion.Seconds() / float64(amount)
	}
	r := m.Rates(Read)
	return min(1, part(r.Bytes, bytes), part(r.Records, records))
}

// Charge counts traffic. Negative amounts give back what the node has refused after all.
func (m *Meter) Charge(f Flow, records, bytes int) {
	for _, t := range m.Tabs() {
		t.charge(f, float64(records), float64(bytes), time.Now())
	}
}

// MayStore returns an error if the streams of one of the client's quotas are full.
func (m *Meter) MayStore() error {
	for _, t := range m.Tabs() {
		if err := t.mayStore(); err != nil {
			return err
		}
	}
	return nil
}

// Open counts a connection or a subscription until the caller calls end, unless a quota refuses it. end is never nil,
// and may be called more than once.
func (m *Meter) Open(l auth.Limit) (end func(), err error) {
	if m == nil {
		return func() {}, nil
	}
	b := m.book
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, t := range m.Tabs() {
		if most := t.Terms().Limits[l]; most > 0 {
			if has := b.openLocked(t, l); has >= most {
				return func() {}, t.Refuse(l, has)
			}
		}
	}
	if l == auth.Connections && b.crowdedLocked(m) {
		return func() {}, errCrowded
	}
	return m.countLocked(l), nil
}

// Resume counts a subscription that has moved here from another node, until the caller calls end. No quota refuses it.
func (m *Meter) Resume() (end func()) {
	if m == nil {
		return func() {}
	}
	m.book.mu.Lock()
	defer m.book.mu.Unlock()
	return m.countLocked(auth.Subscriptions)
}

func (m *Meter) countLocked(l auth.Limit) (end func()) {
	b := m.book
	m.open[l]++
	b.open[l]++
	b.opened[m] = true
	return sync.OnceFunc(func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		m.open[l]--
		b.open[l]--
		if m.open == (auth.Amounts{}) {
			delete(b.opened, m)
		}
	})
}

// Keep counts the bytes of publishes that wait in the node for the client's rate. It refuses them if one of the quotas
// has most such bytes already. The caller calls end when they have left.
func (m *Meter) Keep(bytes, most int64) (end func(), kept bool) {
	tabs := m.Tabs()
	for _, t := range tabs {
		if t.kept.Load() >= most {
			return nil, false
		}
	}
	add := func(bytes int64) {
		for _, t := range tabs {
			t.kept.Add(bytes)
		}
	}
	add(bytes)
	return func() { add(-bytes) }, true
}
