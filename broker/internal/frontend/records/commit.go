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

// partitionKey identifies a partition by its stream's ID and its number.
type partitionKey struct {
	stream    uint64
	partition uint32
}

// progress is how far a call has read a partition.
type progress struct {
	last client.Record // without key and value

	// The delivery number and the offset of the record with which the latest redelivery began. Both are 0 if no record
	// was redelivered.
	redeliveryNumber, redeliveryOffset uint64
}

// committer commits the offsets that the client of a consumer group sends. Offsets that arrive during a commit go
// together into the next one.
type committer struct {
	consumer *client.Consumer
	feed     *feed
	spawn    func(func()) // starts a goroutine that the call waits for

	mu         sync.Mutex // guards the fields below
	deliveries uint64     // how many records the call has read
	seen       map[partitionKey]progress
	streamIDs  map[string]uint64                // by name: the ID of the stream that was read last under it
	pending    map[partitionKey]*logv1.Position // the offsets for the next commit
	running    bool                             // the goroutine of run is active
}

func newCommitter(c *client.Consumer, f *feed, spawn func(func())) *committer {
	return &committer{
		consumer:  c,
		feed:      f,
		spawn:     spawn,
		seen:      make(map[partitionKey]progress),
		streamIDs: make(map[string]uint64),
		pending:   make(map[partitionKey]*logv1.Position),
	}
}

// noteDelivery notes a record that the consumer has yielded, and returns the number of this delivery. A commit needs
// the last record of each partition, because the consumer refuses records from before it lost the partition.
func (c *committer) noteDelivery(r client.Record) (delivery uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.deliveries++
	at := partitionKey{stream: r.StreamID(), partition: r.Partition}
	seen, known := c.seen[at]
	if known && r.Offset <= seen.last.Offset {
		// The partition is being redelivered from this record. A pending commit beyond it would skip records that the
		// client is about to get again.
		seen.redeliveryNumber = c.deliveries
		seen.redeliveryOffset = r.Offset
		if p := c.pending[at]; p != nil && p.Offset > r.Offset {
			delete(c.pending, at)
			c.refuse(p)
		}
	}
	r.Key, r.Value = nil, nil
	seen.last = r.Clone() // without the memory that the record shares with others
	c.seen[at] = seen
	c.streamIDs[r.Stream] = at.stream
	return c.deliveries
}

// refuse tells the client that a position was not committed, because it belongs to an earlier delivery of its record.
//
// The call reads ahead of the client, so it may have begun to redeliver older records before the client's position
// arrives. Committing that position would skip them: if the client then failed, nobody would get them again.
func (c *committer) refuse(p *logv1.Position) {
	c.feed.add(&logv1.ConsumeStreamResponse{Problem: &logv1.Problem{
		Reason: wire.CodeNotHeld.String(),
		Stream: p.Stream,
		Place:  &logv1.Problem_Partition{Partition: p.Partition},
		Message: fmt.Sprintf(
			"position %d of %s/%d was not stored, because its record is redelivered: send the position of the new copy",
			p.Offset, p.Stream, p.Partition),
	}})
}

// commit stores positions in the background.
func (c *committer) commit(ctx context.Context, positions []*logv1.Position) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, p := range positions {
		at := partitionKey{stream: p.StreamId, partition: p.Partition}
		if at.stream == 0 {
			at.stream = c.streamIDs[p.Stream]
		}
		seen, known := c.seen[at]
		if !known {
			return calls.BadField("positions", "this call has not read "+p.Stream+" in that partition")
		}
		if p.Delivery > c.deliveries {
			return calls.BadField("positions",
				fmt.Sprintf("this call has made no delivery %d: copy the number from the record", p.Delivery))
		}
		if p.Offset == 0 {
			continue // no record is processed yet, so there is nothing to commit
		}
		p = &logv1.Position{
			Stream:    seen.last.Stream,
			StreamId:  at.stream,
			Partition: at.partition,
			Offset:    p.Offset,
			Delivery:  p.Delivery,
		}
		// A position from before the latest redelivery is valid only up to the offset at which that redelivery began. A
		// position without a delivery number cannot be checked.
		beforeRedelivery := p.Delivery != 0 && p.Delivery < seen.redeliveryNumber
		if beforeRedelivery && p.Offset > seen.redeliveryOffset {
			c.refuse(p)
		} else if old := c.pending[at]; old == nil || old.Offset < p.Offset {
			c.pending[at] = p
		}
	}
	if !c.running && len(c.pending) > 0 {
		c.running = true
		c.spawn(func() { c.run(ctx) })
	}
	return nil
}

// run commits the pending offsets until there are none, and reports each outcome to the client.
func (c *committer) run(ctx context.Context) {
	for {
		c.mu.Lock()
		if len(c.pending) == 0 || ctx.Err() != nil {
			c.running = false
			c.mu.Unlock()
			return
		}
		var records []client.Record
		var committed []*logv1.Position
		for at, p := range c.pending {
			// CommitRecords takes the last processed record, and a position is the offset after it. The last record
			// that was read stands in for it, with that offset.
			r := c.seen[at].last
			r.Offset = p.Offset - 1
			records = append(records, r)
			committed = append(committed, p)
		}
		clear(c.pending)
		c.mu.Unlock()
		err := c.consumer.CommitRecords(ctx, records)
		if err == nil {
			c.feed.add(&logv1.ConsumeStreamResponse{Committed: committed})
		} else if p := problemOf(err); p != nil {
			c.feed.add(&logv1.ConsumeStreamResponse{Problem: p})
		} else if ctx.Err() == nil {
			c.feed.end(wireError(err))
		}
	}
}
