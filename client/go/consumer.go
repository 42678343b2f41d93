package client

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// commitInterval is how long a position may wait until it is committed automatically. After a crash, an application
// repeats at most the records of this time, and those that it was working on.
const commitInterval = 200 * time.Millisecond

// Consumer is a member of a consumer group, whose committed offsets the cluster stores. All applications that use the
// same name share the partitions: each partition belongs to one of them at a time. When an application stops, others
// continue where it was.
//
// The records of one partition come in order. After a failure some records may be redelivered, and then so are all
// later ones of their partition.
type Consumer struct {
	m                *member
	manual           bool
	startRecordTimer func() (stop func() bool) // starts the RecordTimeout for one record; nil if there is no limit

	reading sync.Mutex // held by the goroutine that iterates
	records deliveredRecords
	damage  damage

	// These describe the frame of records that the application is reading. The iterating goroutine holds member.mu to
	// change part and assignmentSeq.
	part          *consumerPart // nil: none
	assignmentSeq uint64        // of part, when the frame began
	next          atomic.Uint64 // offset after the last record that the application got
	finished      atomic.Uint64 // offset after the last record that the application has finished
	skipFrame     atomic.Bool   // the application must not get the rest of the frame

	// Guarded by the lock of the member.
	timer       *time.Timer  // commits positions; nil: there are none
	interrupted *interrupted // the record of that frame at which the last iteration ended; nil: none
	paused      pauses
	batch       *recordBatch // the batch that EachBatch collects, or has passed to its handler; nil: none

	rebalance
}

// Consumer joins the consumer group with this name, and creates it if there is none. It reads the records whose subject
// matches filter. A new consumer begins with the oldest record that is still stored, or at the given Start. Otherwise
// reading continues where the members of the consumer were. The filters belong to the consumer. A member can add
// filters, and Consumer.Changed tells of that, but it removes none. The first member may leave out only those filters
// whose records are in streams that it does not read. `tidewire consumer edit` removes a filter.
//
// Only this call declares the consumer. If it is removed or gets another filter while the member is disconnected, the
// iteration ends with ErrFenced or ErrConsumerExists. If it has expired, the member creates it again and skips nothing.
//
// A record counts as processed when the loop over All asks for the next one. The client commits processed records by
// itself, within a fifth of a second and when the application calls Close. So an application that crashes repeats a few
// records and misses none. With ManualCommit, only CommitRecords and CommitAll commit.
//
//	c, err := cl.Consumer(ctx, "billing", "orders.>")
//	defer c.Close()
//	for rec, err := range c.All(ctx) {
//		if err != nil {
//			return err
//		}
//		if err := bill(rec); err != nil {
//			return err // this record is redelivered
//		}
//	}
//
// Errors: ErrBadName, ErrConsumerExists if the name belongs to a queue or if the filters do not fit those of
// the consumer, ErrDenied, ErrClosed, and the error of ctx.
func (c *Client) Consumer(ctx context.Context, name, filter string, opts ...ConsumerOption) (*Consumer, error) {
	cfg := consumeConfig{window: defaultWindow, session: defaultSession}
	for _, o := range opts {
		o.consumer(&cfg)
	}
	m, err := c.newMember(ctx, wire.KindPositions, name, filter, &cfg)
	if err != nil {
		return nil, err
	}
	out := &Consumer{m: m, manual: cfg.manual}
	out.rebalanceFuncs = cfg.rebalance
	out.reported = make(map[*consumerPart]uint64)
	if d := cfg.recordTimeout; d > 0 {
		out.startRecordTimer = func() func() bool {
			return time.AfterFunc(d, func() {
				m.end(notHeld(About{Consumer: name},
					"the application has worked on a record for %s, so it has left consumer %s", d, name))
			}).Stop
		}
	}
	m.newPart = func(p *memberPart) partKind { return &consumerPart{memberPart: p, c: out} }
	m.flushLocked = out.flushLocked
	if err := m.join(ctx, cfg.start); err != nil {
		return nil, err
	}
	return out, nil
}

// All yields the records of the partitions that belong to this application at present, as they arrive. It ends when ctx
// ends, when the consumer or the client is closed, or when the loop ends. Only one goroutine at a time may iterate. The
// application may keep the records.
//
// If the application leaves the loop, its last record is not processed. A later All or Each begins with that record,
// unless the application commits it first. With ManualCommit, leaving the loop only ends a batch: a later All continues
// after the last record. A panic in the loop fails the record in both modes, as an error in Each does.
//
// An error comes with an empty Record. After ErrOffsetRange, ErrDataLoss, ErrUnknownStream, ErrChecksum and
// ErrMalformed the application can continue the loop, as with Subscription.All. Any other error ends the iteration.
func (c *Consumer) All(ctx context.Context) iter.Seq2[Record, error] {
	const stopFails = false // leaving the loop does not fail the last record
	return func(yield func(Record, error) bool) { c.iterate(ctx, stopFails, yield) }
}

// iterate yields records. If stopFails is set, a record for which yield returns false counts as failed.
func (c *Consumer) iterate(ctx context.Context, stopFails bool, yield func(Record, error) bool) {
	if !c.reading.TryLock() {
		yield(Record{}, errIterating)
		return
	}
	defer c.reading.Unlock()
	var r Record
	processing := false // the application has r, and has not finished it
	failed := true      // stays set if the application panics
	defer func() {
		if processing {
			c.interrupt(r, failed)
		}
	}()
	for first := true; ctx.Err() == nil; first = false {
		final := false
		err := c.reportChanges(ctx)
		if err != nil {
			yield(Record{}, err)
			return
		}
		processing = first && c.resume(&r)
		if !processing {
			processing, final, err = c.advance(ctx, &r)
		}
		if err != nil {
			if more := yield(Record{}, err); !more || final {
				return
			}
		}
		if !processing {
			continue
		}
		if !c.yield(r, yield) {
			failed = stopFails
			return
		}
		processing = false
		if !c.manual {
			c.finished.Store(r.Offset + 1)
		}
	}
	yield(Record{}, context.Cause(ctx))
}

// advance sets r to the next record of the frame. If there is none, ok is false, and it waits for the next frame.
func (c *Consumer) advance(ctx context.Context, r *Record) (ok, final bool, err error) {
	if c.part != nil && !c.skipFrame.Load() {
		ok, err = c.records.next(r)
		if err != nil {
			return false, false, c.damage.check(&c.records, err)
		}
	}
	if !ok {
		*r = Record{}
		final, err = c.nextFrame(ctx)
		return false, final, err
	}
	before := c.next.Swap(r.Offset + 1)
	if c.skipFrame.Load() { // check again: a revocation sets skipFrame and then reads next, so one sees the other
		c.next.Store(before)
		return false, false, nil
	}
	r.assignmentSeq = c.assignmentSeq + 1
	return true, false, nil
}

// yield gives a record to the application.
func (c *Consumer) yield(r Record, yield func(Record, error) bool) bool {
	if c.startRecordTimer != nil {
		defer c.startRecordTimer()()
	}
	c.m.c.stats.received.Add(1)
	return yield(r, nil)
}

// Each calls f with every record. It returns the first error of f or of the iteration.
//
// If f returns an error or panics, its record has failed, also with ManualCommit. Neither CommitAll nor Close commits
// it, and a later Each or All begins with it. To skip the record, pass it to CommitRecords.
func (c *Consumer) Each(ctx context.Context, f func(Record) error) (failed error) {
	const stopFails = true
	c.iterate(ctx, stopFails, func(r Record, err error) bool {
		failed = err
		if err == nil {
			failed = f(r)
		}
		return failed == nil
	})
	return failed
}

// nextFrame ends the current frame and waits for the next one. It returns without a frame if assignments have changed.
func (c *Consumer) nextFrame(ctx context.Context) (final bool, err error) {
	m := c.m
	for {
		m.mu.Lock()
		c.endFrameLocked()
		c.parkLocked()
		if m.err != nil && len(c.reported) > 0 {
			// The member has ended. The callbacks must learn that its partitions are lost before the iteration ends.
			c.changed.Store(true)
		}
		wait := false
		switch {
		case c.changed.Load():
			// Return without a frame, so that iterate runs the rebalance callbacks first.
		case len(m.queue) == 0:
			final = m.err != nil
			wait = m.err == nil
			err = m.err
		case m.queue[0].err == nil:
			c.beginFrameLocked(m.takeLocked())
		case c.batch != nil && len(c.batch.records) > 0:
			err = errBatchEnds // the error stays in the queue, because the handler may fail
		default:
			err = m.takeLocked().err
		}
		m.mu.Unlock()
		if !wait {
			return final, err
		}
		select {
		case <-m.wake:
		case <-m.done:
		case <-ctx.Done():
			return true, context.Cause(ctx)
		}
	}
}

// beginFrameLocked makes d the frame that the application reads.
func (c *Consumer) beginFrameLocked(d delivered) {
	p := d.session.p.kind.(*consumerPart)
	c.part = p
	c.assignmentSeq = p.assignmentSeq
	p.yieldedBeforeLoss = 0
	if p.unconfirmed > p.next && !c.m.closing { // the application gets those records again, and Close commits them then
		p.unconfirmed = 0
	}
	c.next.Store(p.next)
	c.finished.Store(p.finished)
	c.skipFrame.Store(false)
	c.records.begin(d, max(p.next, d.header.First))
	c.batch.beginFrameLocked(p, d)
	c.commitSoonLocked()
}

// endFrameLocked ends the current frame, and transfers the application's progress in it to the partition.
func (c *Consumer) endFrameLocked() {
	p := c.part
	if p == nil {
		return
	}
	d := &c.records.d
	if c.assignmentSeq == p.assignmentSeq {
		// The progress counts only if the member has kept its place since the frame began.
		p.yielded = p.yieldedLocked()
		next := c.next.Load()
		if !c.skipFrame.Load() {
			next = max(next, d.header.Next) // the filter may have left out the last records
		}
		p.next = max(p.next, next)
		if !c.manual && !c.batch.has(p) {
			p.finished = p.next
		}
	}
	c.part = nil
	c.records.endLocked()
	if c.manual {
		p.commitLocked() // of records that the filter left out
	}
	p.releaseLocked()
	c.commitSoonLocked()
}

// commitSoonLocked makes the client commit what the application has finished, after a moment.
func (c *Consumer) commitSoonLocked() {
	if !c.manual && c.timer == nil && c.m.err == nil {
		c.timer = time.AfterFunc(commitInterval, func() {
			c.m.mu.Lock()
			defer c.m.mu.Unlock()
			c.timer = nil
			c.commitLocked()
			if c.part != nil {
				c.commitSoonLocked()
			}
		})
	}
}

func (c *Consumer) commitLocked() {
	for _, p := range c.m.parts {
		p.kind.(*consumerPart).commitLocked()
	}
}

func (p *consumerPart) lostError() error {
	return notHeld(p.about(),
		"this member has lost its place in %s: the records that were not committed are redelivered", p)
}

func notHeld(about About, format string, args ...any) error {
	return &Error{Code: wire.CodeNotHeld, About: about, Message: fmt.Sprintf(format, args...)}
}

// Close commits the processed records, unless the consumer has ManualCommit, and leaves the consumer. Other members
// take over the partitions at once. The iteration ends with ErrSubscriptionClosed. If a leader is away, Close waits for
// it up to the close timeout. ErrUnknownOutcome means that the last commit may not be stored, so that some records are
// redelivered. Close does not report that for a deleted stream.
//
// Close first calls the function of OnRevoked, unless an iteration is running, and also returns its error.
func (c *Consumer) Close() error {
	if err := c.revokeAll(); err != nil {
		return errors.Join(err, c.m.close())
	}
	return c.m.close()
}

// flushLocked sends what Close must store.
func (c *Consumer) flushLocked() {
	if c.timer != nil {
		c.timer.Stop()
	}
	if !c.manual {
		c.commitLocked()
	}
	for _, part := range c.m.parts {
		p := part.kind.(*consumerPart)
		_, finished := p.progressLocked()
		// Remember how far the commits must reach, so that Close can report it if they do not (confirmAll).
		if processed := min(finished, p.yieldedLocked()); processed > p.committed {
			p.unconfirmed = processed
		}
	}
}
