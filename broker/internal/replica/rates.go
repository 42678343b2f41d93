package replica

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/raft"
)

// A rate is the difference between the counters now and in the oldest sample, so it covers the last 10 to 15 seconds.
const (
	TrafficEvery   = 5 * time.Second
	TrafficSamples = 3
)

// Traffic measures what clients do with one replica of a partition. It is safe for concurrent use.
type Traffic struct {
	subscriptions atomic.Int32
	lastRead      atomic.Int64 // when a client fetched, or a subscription ended, in Unix ns; 0: never

	mu            sync.Mutex // guards the fields below; never held for long
	published     published
	lastPublished time.Time
	samples       []trafficSample // the oldest first; never empty
}

// published counts the Raft entries with records that this replica has acknowledged as the leader.
type published struct {
	entries, records, bytes uint64
	waited                  time.Duration // from the arrival of each entry's first batch to its acknowledgement
}

// trafficSample has the counters of a partition at one time.
type trafficSample struct {
	at        time.Time
	published published
	written   int64
	high      uint64 // the high watermark
}

func (t *Traffic) Subscribed() { t.subscriptions.Add(1) }

func (t *Traffic) Unsubscribed() {
	t.Read()
	t.subscriptions.Add(-1)
}

func (t *Traffic) Read() { t.lastRead.Store(time.Now().UnixNano()) }

// publishObserver counts what is published to a partition.
type publishObserver struct {
	raft.Observer
	traffic *Traffic
}

// Entry implements raft.Observer.
func (o publishObserver) Entry(e raft.EntryTimes) {
	o.Observer.Entry(e)
	if e.Records == 0 {
		return
	}
	t := o.traffic
	t.mu.Lock()
	defer t.mu.Unlock()
	t.published.entries++
	t.published.records += e.Records
	t.published.bytes += uint64(e.Bytes)
	t.published.waited += e.Committed.Sub(e.Queued)
	t.lastPublished = e.Committed
}

// Sample adds a sample, and drops the oldest.
func (t *Traffic) Sample(now time.Time, written int64, high uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.samples) == TrafficSamples {
		t.samples = append(t.samples[:0], t.samples[1:]...)
	}
	t.samples = append(t.samples, trafficSample{at: now, published: t.published, written: written, high: high})
}

// EarlierHigh returns the high watermark of 5 to 10 seconds ago. A replica that keeps up has all records below it.
func (t *Traffic) EarlierHigh() uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.samples) < 2 {
		return 0
	}
	return t.samples[len(t.samples)-2].high
}

// RateSeconds is the time over which a rate is taken. It has a minimum, so that the first records of a new partition do not count as a
// high rate.
func RateSeconds(sampled, now time.Time) float64 {
	return max(now.Sub(sampled), TrafficEvery).Seconds()
}

// Rates is what a node tells other nodes about the traffic of one replica. Rates are for one second.
type Rates struct {
	Entries        float64       `json:"entries,omitempty"`
	Records        float64       `json:"records,omitempty"`
	Bytes          float64       `json:"bytes,omitempty"`
	Waited         float64       `json:"waited,omitempty"` // seconds that all entries have waited for their acknowledgement
	Written        float64       `json:"written,omitempty"`
	Subscriptions  uint32        `json:"subscriptions,omitempty"`
	SincePublished time.Duration `json:"since_published,omitempty"` // 0: never
	SinceRead      time.Duration `json:"since_read,omitempty"`      // 0: never
}

// Measure returns the present rates. written is the number of bytes that were appended to the log.
func (t *Traffic) Measure(now time.Time, written int64) Rates {
	t.mu.Lock()
	defer t.mu.Unlock()
	old := &t.samples[0]
	seconds := RateSeconds(old.at, now)
	r := Rates{
		Entries: float64(t.published.entries-old.published.entries) / seconds, Records: float64(t.published.records-old.published.records) / seconds,
		Bytes: float64(t.published.bytes-old.published.bytes) / seconds, Waited: (t.published.waited - old.published.waited).Seconds() / seconds,
		Written: float64(max(written-old.written, 0)) / seconds, Subscriptions: uint32(t.subscriptions.Load()),
	}
	if !t.lastPublished.IsZero() {
		r.SincePublished = max(now.Sub(t.lastPublished), 1)
	}
	if read := t.lastRead.Load(); read != 0 {
		r.SinceRead = max(now.Sub(time.Unix(0, read)), 1)
	}
	return r
}
