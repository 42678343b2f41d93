// Package traffic measures the rates at which clients use a replica.
package traffic

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/raft"
)

// A rate is the difference between the counters now and in the oldest sample, so it covers the last 10 to 15 seconds.
const (
	Every   = 5 * time.Second // how often a sample is taken
	Samples = 3               // how many samples a Meter keeps
)

// Meter measures what clients do with one replica of a partition. It is safe for concurrent use.
type Meter struct {
	subscriptions atomic.Int32
	lastRead      atomic.Int64 // when a client fetched, or a subscription ended, in Unix ns; 0: never

	mu            sync.Mutex // guards the fields below; never held for long
	published     published
	lastPublished time.Time
	samples       []sample // the oldest first; never empty
}

// published counts the Raft entries with records that this replica has acknowledged as the leader.
type published struct {
	entries, records, bytes uint64
	waited                  time.Duration // from the arrival of each entry's first batch to its acknowledgement
}

// sample has the counters of a partition at one time.
type sample struct {
	at        time.Time
	published published
	written   int64
	high      uint64 // the high watermark
}

// Subscribed counts a new subscription.
func (m *Meter) Subscribed() { m.subscriptions.Add(1) }

// Unsubscribed counts the end of a subscription, which is also its last read.
func (m *Meter) Unsubscribed() {
	m.Read()
	m.subscriptions.Add(-1)
}

// Read notes that a client has read just now.
func (m *Meter) Read() { m.lastRead.Store(time.Now().UnixNano()) }

// ReadWithin reports whether the replica has a subscription, or has had a reader recently.
func (m *Meter) ReadWithin(d time.Duration) bool {
	return m.subscriptions.Load() > 0 || time.Since(time.Unix(0, m.lastRead.Load())) < d
}

// Begin takes the first sample, and returns an observer that counts publishes besides calling next.
func (m *Meter) Begin(now time.Time, next raft.Observer) raft.Observer {
	m.Sample(now, 0, 0)
	return publishObserver{Observer: next, meter: m}
}

// publishObserver counts what is published to a partition.
type publishObserver struct {
	raft.Observer
	meter *Meter
}

// Entry implements raft.Observer.
func (o publishObserver) Entry(e raft.EntryTimes) {
	o.Observer.Entry(e)
	if e.Records == 0 {
		return
	}
	m := o.meter
	m.mu.Lock()
	defer m.mu.Unlock()
	m.published.entries++
	m.published.records += e.Records
	m.published.bytes += uint64(e.Bytes)
	m.published.waited += e.Committed.Sub(e.Queued)
	m.lastPublished = e.Committed
}

// Sample adds a sample, and drops the oldest.
func (m *Meter) Sample(now time.Time, written int64, high uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.samples) == Samples {
		m.samples = append(m.samples[:0], m.samples[1:]...)
	}
	m.samples = append(m.samples, sample{at: now, published: m.published, written: written, high: high})
}

// EarlierHigh returns the high watermark of 5 to 10 seconds ago. A replica that keeps up has all records below it.
func (m *Meter) EarlierHigh() uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.samples) < 2 {
		return 0
	}
	return m.samples[len(m.samples)-2].high
}

// RateSeconds returns the time over which a rate is taken, since a sample. It is at least Every, so that the first
// records of a new partition do not count as a high rate.
func RateSeconds(sampled, now time.Time) float64 {
	return max(now.Sub(sampled), Every).Seconds()
}

// Rates is what a node tells other nodes about the traffic of one replica. Rates are for one second.
type Rates struct {
	Entries float64 `json:"entries,omitempty"`
	Records float64 `json:"records,omitempty"`
	Bytes   float64 `json:"bytes,omitempty"`
	// Waited is the seconds that all entries have waited for their acknowledgement.
	Waited         float64       `json:"waited,omitempty"`
	Written        float64       `json:"written,omitempty"`
	Subscriptions  uint32        `json:"subscriptions,omitempty"`
	SincePublished time.Duration `json:"since_published,omitempty"` // 0: never
	SinceRead      time.Duration `json:"since_read,omitempty"`      // 0: never
}

// Measure returns the present rates. written is the number of bytes that were appended to the log.
func (m *Meter) Measure(now time.Time, written int64) Rates {
	m.mu.Lock()
	defer m.mu.Unlock()
	old := &m.samples[0]
	seconds := RateSeconds(old.at, now)
	r := Rates{
		Entries:       float64(m.published.entries-old.published.entries) / seconds,
		Records:       float64(m.published.records-old.published.records) / seconds,
		Bytes:         float64(m.published.bytes-old.published.bytes) / seconds,
		Waited:        (m.published.waited - old.published.waited).Seconds() / seconds,
		Written:       float64(max(written-old.written, 0)) / seconds,
		Subscriptions: uint32(m.subscriptions.Load()),
	}
	if !m.lastPublished.IsZero() {
		r.SincePublished = max(now.Sub(m.lastPublished), 1)
	}
	if read := m.lastRead.Load(); read != 0 {
		r.SinceRead = max(now.Sub(time.Unix(0, read)), 1)
	}
	return r
}
