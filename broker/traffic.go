package broker

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/raft"
)

// A rate is the difference between the counters now and in the oldest sample, so it covers the last 10 to 15 seconds.
const (
	trafficEvery   = 5 * time.Second
	trafficSamples = 3
)

// traffic measures what clients do with one replica of a partition. It is safe for concurrent use.
type traffic struct {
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
	consumers map[uint64]consumerSample // by id; only on the leader
}

type consumerSample struct {
	finished uint64    // records
	moved    time.Time // time of the latest sample in which it had finished more, or all
}

func (t *traffic) subscribed() { t.subscriptions.Add(1) }

func (t *traffic) unsubscribed() {
	t.read()
	t.subscriptions.Add(-1)
}

func (t *traffic) read() { t.lastRead.Store(time.Now().UnixNano()) }

// publishObserver counts what is published to a partition.
type publishObserver struct {
	raft.Observer
	traffic *traffic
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

// watchTraffic samples the counters of all partitions until the node stops.
func (n *Node) watchTraffic() {
	tick := time.NewTicker(trafficEvery)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-n.ctx.Done():
			return
		}
		for _, p := range n.partitions.all() {
			var consumers []consumerState
			if !p.gone.Load() && p.raft.IsLeader() && p.consumers.any() {
				consumers = p.consumers.states("")
			}
			p.traffic.sample(time.Now(), p.written.Load(), consumers)
		}
	}
}

// sample adds a sample, and drops the oldest.
func (t *traffic) sample(now time.Time, written int64, consumers []consumerState) {
	t.mu.Lock()
	defer t.mu.Unlock()
	last, next := t.samples[len(t.samples)-1], trafficSample{at: now, published: t.published, written: written}
	if len(consumers) > 0 {
		next.consumers = make(map[uint64]consumerSample, len(consumers))
	}
	for i := range consumers {
		c := &consumers[i]
		one, known := last.consumers[c.id]
		if finished := c.Floor + c.Above; !known || finished != one.finished || c.Unfinished() == 0 {
			one = consumerSample{finished, now}
		}
		next.consumers[c.id] = one
	}
	if len(t.samples) == trafficSamples {
		t.samples = append(t.samples[:0], t.samples[1:]...)
	}
	t.samples = append(t.samples, next)
}

// secondsSince is the time over which a rate is taken. It has a minimum, so that the first records of a new partition do not count as a
// high rate.
func (s *trafficSample) secondsSince(now time.Time) float64 {
	return max(now.Sub(s.at), trafficEvery).Seconds()
}

// replicaTraffic is what a node tells other nodes about the traffic of one replica. Rates are for one second.
type replicaTraffic struct {
	Entries        float64       `json:"entries,omitempty"`
	Records        float64       `json:"records,omitempty"`
	Bytes          float64       `json:"bytes,omitempty"`
	Waited         float64       `json:"waited,omitempty"` // seconds that all entries have waited for their acknowledgement
	Written        float64       `json:"written,omitempty"`
	Subscriptions  uint32        `json:"subscriptions,omitempty"`
	SincePublished time.Duration `json:"since_published,omitempty"` // 0: never
	SinceRead      time.Duration `json:"since_read,omitempty"`      // 0: never
}

// measure returns the present rates. written is the number of bytes that were appended to the log.
func (t *traffic) measure(now time.Time, written int64) replicaTraffic {
	t.mu.Lock()
	defer t.mu.Unlock()
	old := &t.samples[0]
	seconds := old.secondsSince(now)
	r := replicaTraffic{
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

// addProgress sets the speed and the idle time of consumers whose unfinished records have been counted.
func (t *traffic) addProgress(consumers []consumerState, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for i := range consumers {
		c := &consumers[i]
		finished := c.Floor + c.Above
		for _, s := range t.samples {
			if old, known := s.consumers[c.id]; known {
				c.Speed = float64(finished-min(finished, old.finished)) / s.secondsSince(now)
				break
			}
		}
		last, known := t.samples[len(t.samples)-1].consumers[c.id]
		if !known || last.finished != finished || c.Left == 0 {
			continue
		}
		c.Idle = now.Sub(last.moved)
		if c.Oldest != 0 { // until that record came, its filters may have left out all records
			c.Idle = max(min(c.Idle, now.Sub(time.UnixMilli(c.Oldest))), 0)
		}
	}
}
