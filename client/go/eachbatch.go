package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

// EachBatch calls f with batches of 1 to n records. It returns the first error of f or of the iteration.
//
// A batch is complete when it has n records, or when wait has passed since its first record and no more records have
// arrived. A rebalance or a read error ends it earlier. It can have records of several partitions, each in order. The
// application may keep it. RecordTimeout applies to the whole batch.
//
// After f has returned nil, the client commits the batch, unless the consumer has ManualCommit. If f returns an error or
// panics, the records that f has not committed count as never delivered. Neither CommitAll nor Close commits them, and
// the next iteration yields them again. The same holds for an incomplete batch when ctx ends.
func (c *Consumer) EachBatch(ctx context.Context, n int, wait time.Duration, f func([]Record) error) error {
	if n < 1 || wait < 0 {
		return fmt.Errorf("tidewire: EachBatch: n is %d and wait is %v: n must be at least 1, and wait not negative",
			n, wait)
	}
	if !c.reading.TryLock() {
		return errIterating
	}
	defer c.reading.Unlock()
	for ctx.Err() == nil {
		if err := c.reportChanges(ctx); err != nil {
			return err
		}
		if err := c.oneBatch(ctx, n, wait, f); err != nil {
			return err
		}
	}
	return context.Cause(ctx)
}

// errBatchEnds stops the collecting of a batch. The application never gets it.
var errBatchEnds = errors.New("client: the batch ends")

// recordBatch is one batch of EachBatch.
type recordBatch struct {
	// Only the iterating goroutine uses these.
	records []Record
	parts   map[*consumerPart]*batchPart

	// The iterating goroutine holds member.mu to change these.
	yieldedBefore map[*consumerPart]uint64 // consumerPart.yielded before the batch began to read the partition
	delivered     bool                     // the batch was passed to the handler
}

// batchPart is the share of one partition in a batch.
type batchPart struct {
	assignmentSeq uint64
	start, end    uint64      // the offset of the first record, and the one after the last
	frames        []delivered // the frames that hold the records
}

func (b *recordBatch) has(p *consumerPart) bool { return b != nil && b.parts[p] != nil }

// beginFrameLocked notes that the iteration begins the frame d of partition p. b may be nil.
func (b *recordBatch) beginFrameLocked(p *consumerPart, d delivered) {
	if b.has(p) {
		b.parts[p].frames = append(b.parts[p].frames, d)
	} else if b != nil {
		b.yieldedBefore[p] = p.yielded
	}
}

// limitLocked lowers an offset to commit, so that it covers no record of a batch that is still being collected. b may be
// nil.
func (b *recordBatch) limitLocked(p *consumerPart, next uint64) uint64 {
	if b != nil && !b.delivered {
		if before, reads := b.yieldedBefore[p]; reads {
			return min(next, before)
		}
	}
	return next
}

// rewindLocked makes a later iteration yield the batch's records of partition p again.
func (b *recordBatch) rewindLocked(p *consumerPart, part *batchPart) {
	p.rewindLocked(part.start, b.yieldedBefore[p], part.frames)
}

func (c *Consumer) beginBatch() {
	c.m.mu.Lock()
	defer c.m.mu.Unlock()
	c.batch = &recordBatch{parts: make(map[*consumerPart]*batchPart), yieldedBefore: make(map[*consumerPart]uint64)}
	if p := c.part; p != nil {
		c.batch.yieldedBefore[p] = p.yieldedLocked()
		// The batch will begin with the record at which the last iteration has ended, so that one counts as not
		// yielded.
		if last := p.interruptedLocked(); c.repeats(last) {
			c.batch.yieldedBefore[p] = last.Offset
		}
	}
}

// addToBatch adds a record of the current frame.
func (c *Consumer) addToBatch(r *Record) {
	b := c.batch
	part := b.parts[c.part]
	if part == nil {
		part = &batchPart{assignmentSeq: c.assignmentSeq, start: r.Offset, frames: []delivered{c.records.d}}
		b.parts[c.part] = part
	}
	part.end = r.Offset + 1
	b.records = append(b.records, *r)
}

// oneBatch collects a batch, and passes it to f unless it is empty.
func (c *Consumer) oneBatch(ctx context.Context, n int, wait time.Duration, f func([]Record) error) error {
	c.beginBatch()
	processed := false
	defer func() { c.endBatch(processed) }()
	readErr := c.collect(ctx, n, wait)
	if ctx.Err() != nil || !c.deliverBatch() {
		return readErr
	}
	if c.startRecordTimer != nil {
		defer c.startRecordTimer()()
	}
	c.m.c.stats.received.Add(uint64(len(c.batch.records)))
	err := f(c.batch.records)
	processed = err == nil
	if err != nil && readErr != nil {
		return errors.Join(err, readErr)
	}
	return cmp.Or(err, readErr)
}

// collect fills the batch. It stops at any change of the assignment, so all records of a partition have the same
// assignmentSeq.
func (c *Consumer) collect(ctx context.Context, n int, wait time.Duration) (err error) {
	var r Record
	ok := c.resume(&r)
	for !ok && err == nil && !c.changed.Load() {
		ok, _, err = c.advance(ctx, &r)
	}
	if !ok {
		return err
	}
	c.addToBatch(&r)
	ctx, cancel := context.WithTimeoutCause(ctx, wait, errBatchEnds)
	defer cancel()
	for len(c.batch.records) < n && err == nil && !c.changed.Load() {
		ok, _, err = c.advance(ctx, &r)
		if ok {
			c.addToBatch(&r)
		}
	}
	if err == errBatchEnds {
		return nil
	}
	return err
}

// deliverBatch removes the records of partitions that were paused, revoked or lost while the batch was collected. It
// reports whether any records are left. If so, the caller must pass them to the handler.
func (c *Consumer) deliverBatch() bool {
	c.m.mu.Lock()
	defer c.m.mu.Unlock()
	b := c.batch
	for p, part := range b.parts {
		if part.assignmentSeq == p.assignmentSeq && p.readsLocked() && !c.paused.has(p) {
			continue
		}
		delete(b.parts, p)
		// The member has kept its place, so it must yield these records later. After a loss, the node redelivers them.
		if part.assignmentSeq == p.assignmentSeq {
			c.batch.rewindLocked(p, part)
		}
		b.records = slices.DeleteFunc(b.records, func(r Record) bool {
			return r.streamID == p.stream.id && r.Partition == p.number
		})
	}
	b.delivered = len(b.records) > 0
	return b.delivered
}

// endBatch counts the batch as processed, or as never delivered.
func (c *Consumer) endBatch(processed bool) {
	c.m.mu.Lock()
	defer c.m.mu.Unlock()
	for p, part := range c.batch.parts {
		switch {
		case part.assignmentSeq != p.assignmentSeq: // the node redelivers the records
		case !processed:
			c.batch.rewindLocked(p, part)
		case !c.manual:
			p.finished = max(p.finished, part.end)
			p.releaseLocked()
			c.commitSoonLocked()
		}
	}
	c.batch = nil
}
