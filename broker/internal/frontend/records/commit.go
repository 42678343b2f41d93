package records

import (
	"context"
	"fmt"
	"sync"

	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	client "github.com/tidewire/tidewire/client/go"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// place is a partition.
type place struct {
	stream    uint64
	partition uint32
}

// progress is how far a call has read a partition.
type progress struct {
	last client.Record // without key and value

	// The records last began to come again with this delivery, at this offset. 0: no record has come again.
	repeatDelivery, repeatOffset uint64
}

// committer stores the positions of a consumer. Those that come while it stores others go together.
type committer struct {
	consumer *client.Consumer
	feed     *feed
	spawn    func(func()) // starts a goroutine that the call waits for

	mu         sync.Mutex // guards the fields below
	deliveries uint64     // how many records the call has read
	seen       map[place]progress
	names      map[string]uint64 // by name: the stream that was read last under it
	wanted     map[place]*logv1.Position
	running    bool
}

func newCommitter(c *client.Consumer, f *feed, spawn func(func())) *committer {
	return &committer{consumer: c, feed: f, spawn: spawn, seen: make(map[place]progress), names: make(map[string]uint64), wanted: make(map[place]*logv1.Position)}
}

// read notes a record that the consumer has yielded, and returns the number of this delivery. A commit needs the last record of each
// partition: the consumer refuses those from before it lost its place.
func (c *committer) read(r client.Record) (delivery uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.deliveries++
	at := place{r.StreamID(), r.Partition}
	seen, known := c.seen[at]
	if known && r.Offset <= seen.last.Offset {
		seen.repeatDelivery, seen.repeatOffset = c.deliveries, r.Offset
		if p := c.wanted[at]; p != nil && p.Offset > r.Offset {
			delete(c.wanted, at)
			c.refuse(p)
		}
	}
	r.Key, r.Value = nil, nil
	seen.last = r.Clone() // without the memory that the record shares with others
	c.seen[at] = seen
	c.names[r.Stream] = at.stream
	return c.deliveries
}

// refuse tells the program that a position belongs to an earlier copy of its record. The call reads ahead of the program, which may still get
// older records after that copy. If the position were stored and the program then failed, it would never get the newer ones again.
func (c *committer) refuse(p *logv1.Position) {
	c.feed.add(&logv1.ConsumeStreamResponse{Problem: &logv1.Problem{Reason: wire.CodeNotHeld.String(),
		Stream: p.Stream, Place: &logv1.Problem_Partition{Partition: p.Partition},
		Message: fmt.Sprintf("position %d of %s/%d was not stored, because its record is redelivered: send the position of the new copy", p.Offset, p.Stream, p.Partition)}})
}

// commit stores positions in the background.
func (c *committer) commit(ctx context.Context, positions []*logv1.Position) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, p := range positions {
		at := place{p.StreamId, p.Partition}
		if at.stream == 0 {
			at.stream = c.names[p.Stream]
		}
		seen, known := c.seen[at]
		if !known {
			return calls.BadField("positions", "this call has not read "+p.Stream+" in that partition")
		}
		if p.Delivery > c.deliveries {
			return calls.BadField("positions", fmt.Sprintf("this call has made no delivery %d: copy the number from the record", p.Delivery))
		}
		if p.Offset == 0 {
			continue // nothing is finished
		}
		p = &logv1.Position{Stream: seen.last.Stream, StreamId: at.stream, Partition: at.partition, Offset: p.Offset, Delivery: p.Delivery}
		if p.Delivery != 0 && p.Delivery < seen.repeatDelivery && p.Offset > seen.repeatOffset {
			c.refuse(p)
		} else if old := c.wanted[at]; old == nil || old.Offset < p.Offset {
			c.wanted[at] = p
		}
	}
	if !c.running && len(c.wanted) > 0 {
		c.running = true
		c.spawn(func() { c.run(ctx) })
	}
	return nil
}

func (c *committer) run(ctx context.Context) {
	for {
		c.mu.Lock()
		if len(c.wanted) == 0 || ctx.Err() != nil {
			c.running = false
			c.mu.Unlock()
			return
		}
		var records []client.Record
		var stored []*logv1.Position
		for at, p := range c.wanted {
			r := c.seen[at].last
			r.Offset = p.Offset - 1
			records = append(records, r)
			stored = append(stored, p)
		}
		clear(c.wanted)
		c.mu.Unlock()
		err := c.consumer.CommitRecords(ctx, records)
		if err == nil {
			c.feed.add(&logv1.ConsumeStreamResponse{Committed: stored})
		} else if p := problemOf(err); p != nil {
			c.feed.add(&logv1.ConsumeStreamResponse{Problem: p})
		} else if ctx.Err() == nil {
			c.feed.end(wireError(err))
		}
	}
}
