package client

import (
	"context"
	"sync/atomic"
	"time"
)

// Stats are numbers for metrics. The counters start at Connect and only grow.
type Stats struct {
	Published        uint64 // records that the cluster has stored and acked
	PublishedBatches uint64
	PublishedBytes   uint64 // of these batches, after compression
	Duplicates       uint64 // records that were not stored, because their ID was known
	// Failed counts the records that the client has taken, and that were refused or have an unknown outcome, and those
	// whose call has ended with its context. If such a record is acked later, Published counts it too.
	Failed  uint64
	Retries uint64 // batches that were sent again

	Received      uint64 // records that subscriptions, consumer groups and queues have delivered, with redeliveries
	ReceivedBytes uint64 // on all connections
	Connects      uint64 // connections that were opened; it keeps growing if connections are lost

	Connections   int   // gauge: the nodes to which the client is connected
	InFlightBytes int64 // gauge: the part of WithMaxInFlight that is in use
}

// counters has the counters of Stats.
type counters struct {
	published, batches, bytes, duplicates, failed, retries atomic.Uint64
	received, receivedBytes, connects                      atomic.Uint64
}

// Stats returns the current numbers. It asks no node, so a metrics collector can call it at each scrape.
func (c *Client) Stats() Stats {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := &c.stats
	return Stats{
		Published:        s.published.Load(),
		PublishedBatches: s.batches.Load(),
		PublishedBytes:   s.bytes.Load(),
		Duplicates:       s.duplicates.Load(),
		Failed:           s.failed.Load(),
		Retries:          s.retries.Load(),
		Received:         s.received.Load(),
		ReceivedBytes:    s.receivedBytes.Load(),
		Connects:         s.connects.Load(),
		Connections:      len(c.conns),
		InFlightBytes:    c.budget.used.Load(),
	}
}

// AckedBatch describes a batch that the cluster has stored.
type AckedBatch struct {
	Stream    string
	Partition uint32
	Records   int
	Bytes     int           // after compression
	Latency   time.Duration // from when the client took the first record to the ack, with all retries
}

// WithAckFunc calls f for each acked batch, for example to fill a latency histogram. f runs as a callback of PublishAsync
// does: it should not block, and must not call Publish, Flush or Close.
func WithAckFunc(f func(AckedBatch)) Option { return func(c *config) { c.acked = f } }

// countAckedLocked counts a batch that is stored.
func (p *producer) countAckedLocked(b *batch) {
	c := p.c
	size := b.size()
	c.stats.published.Add(uint64(b.count))
	c.stats.batches.Add(1)
	c.stats.bytes.Add(uint64(size))
	if f := c.cfg.acked; f != nil {
		acked := AckedBatch{
			Stream:    p.stream.name,
			Partition: p.partition,
			Records:   int(b.count),
			Bytes:     size,
			Latency:   time.Since(b.began),
		}
		report := completion{call: func(Ack, error) { f(acked) }}
		c.callbacks.add(batchResult{calls: append(c.callbacks.slice(), report)})
	}
}

// unreported returns the number of records whose callers have not stopped waiting, and so have got no error yet.
func (b *batch) unreported() int {
	records := int(b.count)
	for _, done := range b.waits {
		records -= done.wait.reported
	}
	return records
}

// notTaken returns err. If ctx has ended before the client could take the records, it also counts them as failed.
func (c *Client) notTaken(ctx context.Context, records int, err error) error {
	if ctx.Err() != nil {
		c.stats.failed.Add(uint64(records))
	}
	return err
}
