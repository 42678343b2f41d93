package quota

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/proto/wire"
)

// Tab is the account of one quota at one node: its limits, and how much of them is used. Its methods are safe for
// concurrent use.
type Tab struct {
	Who string // the name of the quota
	// Turn is a lock. It holds an item while a client of the quota creates a stream or a consumer through this node.
	// Making then has the name of that.
	Turn   chan struct{}
	Making atomic.Pointer[Making]

	terms atomic.Pointer[Terms]
	kept  atomic.Int64 // see Meter.Keep

	mu      sync.Mutex // guards the fields below
	buckets [rates]bucket
	stored  uint64                         // bytes in the cluster at the last Share
	room    float64                        // bytes that this node may store until the next Share
	granted float64                        // room right after the last Share
	hits    auth.Amounts                   // how often each limit has throttled or refused a client
	hitAt   [len(auth.Amounts{})]time.Time // when it last did
}

// Terms are the limits of a quota, and the names of the clients that it applies to (its holders). They are immutable.
type Terms struct {
	Limits  auth.Amounts
	Holders []string
	// Principals are the holders, also combined with the groups in their JWTs. The quota counts the streams and
	// consumers that these may use.
	Principals []string
}

// Making is a stream or a consumer that is being created.
type Making struct {
	Limit auth.Limit `json:"limit"`
	Name  string     `json:"name"`
}

// rates is how many of the limits are rates. They come first.
const rates = auth.ReadRecords + 1

// Terms returns the current terms.
func (t *Tab) Terms() *Terms { return t.terms.Load() }

// set changes the terms. Until the next Share, the node has an equal share of a new rate, and stores nothing under a
// new limit of stored bytes.
func (t *Tab) set(terms *Terms, nodes int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	limits := terms.Limits
	before := auth.Amounts{}
	if old := t.terms.Swap(terms); old != nil {
		before = old.Limits
	}
	for l := range limits {
		if limits[l] > before[l] {
			t.hitAt[l] = time.Time{} // no client has reached the new limit
		}
	}
	for l := range rates {
		if limits[l] != before[l] {
			// Only a rate that has changed gets a new bucket. A new bucket is full, and forgets the clients' debt.
			t.buckets[l] = newBucket(float64(limits[l])/float64(max(nodes, 1)), time.Now())
		}
	}
	if limits[auth.StoredBytes] != before[auth.StoredBytes] {
		t.room = 0
		t.granted = 0
	}
}

func (t *Tab) delay(f Flow, now time.Time) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	const checkRecords, checkBytes = true, true
	return t.delayLocked(f, checkRecords, checkBytes, now)
}

// delayLocked returns how long a client has to wait because of the limit on records, the limit on bytes, or both.
func (t *Tab) delayLocked(f Flow, records, bytes bool, now time.Time) (delay time.Duration) {
	limits := &t.Terms().Limits
	await := func(l auth.Limit) {
		if limits[l] == 0 {
			return
		}
		if d := t.buckets[l].delay(now); d > 0 {
			t.hitLocked(l, now)
			delay = max(delay, d)
		}
	}
	ofBytes, ofRecords := f.limits()
	if records {
		await(ofRecords)
	}
	if !bytes {
		return delay
	}
	await(ofBytes)
	if f == Store && t.room <= 0 && t.stored < limits[auth.StoredBytes] {
		// This node has used up its part of the room for stored bytes, but the quota was not full at the last Share. So
		// the client waits instead of being refused.
		return longestDelay
	}
	return delay
}

// take charges the amounts, unless it returns a delay.
func (t *Tab) take(f Flow, records, bytes float64, now time.Time) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	delay := t.delayLocked(f, records > 0, bytes > 0, now)
	if delay == 0 {
		t.chargeLocked(f, records, bytes, now)
	}
	return delay
}

func (t *Tab) charge(f Flow, records, bytes float64, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.chargeLocked(f, records, bytes, now)
}

func (t *Tab) chargeLocked(f Flow, records, bytes float64, now time.Time) {
	ofBytes, ofRecords := f.limits()
	t.buckets[ofBytes].take(bytes, now)
	t.buckets[ofRecords].take(records, now)
	if f == Store {
		// A refund has negative bytes, and may be for an earlier period. It must not raise room above this period's
		// grant.
		t.room = min(t.room-bytes, t.granted)
	}
}

// mayStore returns an error if the quota's streams have reached the limit of stored bytes.
func (t *Tab) mayStore() error {
	most := t.Terms().Limits[auth.StoredBytes]
	if most == 0 {
		return nil
	}
	t.mu.Lock()
	stored := t.stored
	t.mu.Unlock()
	if stored < most {
		return nil
	}
	return t.Refuse(auth.StoredBytes, stored)
}

func (t *Tab) hitLocked(l auth.Limit, now time.Time) {
	t.hits[l]++
	t.hitAt[l] = now
}

// refusals has two phrases for the error of each limit: what is counted, and what the client can do.
var refusals = map[auth.Limit][2]string{
	auth.Connections:   {"connections to this node", "close some"},
	auth.Subscriptions: {"subscriptions at this node", "end some"},
	auth.Streams:       {"streams", "delete one"},
	auth.Consumers:     {"consumers", "remove one"},
	auth.StoredBytes:   {"bytes in its streams", "shorten their retention, purge deleted streams"},
}

// Refuse returns the error for a client that asks for more than a limit allows, and counts that.
func (t *Tab) Refuse(l auth.Limit, has uint64) error {
	t.mu.Lock()
	t.hitLocked(l, time.Now())
	t.mu.Unlock()
	most := t.Terms().Limits[l]
	words := refusals[l]
	err := &wire.Error{Code: wire.CodeLimit, Value: most, Message: fmt.Sprintf(
		"%s has %d %s, and its quota %s is %d: %s, or let an administrator raise it with `tidewire quota set`",
		t.Who, has, words[0], l, most, words[1])}
	if l == auth.Connections { // clients retry without end, which would hide the other limits from the application
		err.Bits = wire.ErrorRetriable
		err.RetryAfter = time.Second
	}
	return err
}
