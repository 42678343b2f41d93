package client

import (
	"context"
	"errors"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// Publish stores one record and waits until it is durable, which means that a majority of the partition's replicas has
// synced it to disk. Records that are published at the same time, by other goroutines or by PublishAsync, travel and
// are synced together.
//
// If ctx ends before the client has sent the record, for example because there is no connection, the record is
// not stored, and the error matches only that of ctx. If ctx ends while the record is in flight, the error
// matches both ErrUnknownOutcome and that of ctx. The record may then be stored already, or may still be stored.
//
// Other errors are ErrBadName, ErrTooLarge, ErrUnknownStream, ErrClosed, and any error with which the node refuses the
// record. Lost connections, elections and overload are not errors: the client sends the record again, and the cluster
// stores it once.
//
// The subject decides which stream gets the record. If that stream is deleted before it has
// stored the record, the record goes to the stream that then captures the subject. The client
// looks for such a stream for about three seconds. After that, the error is ErrUnknownStream.
func (c *Client) Publish(ctx context.Context, m Message) (Ack, error) {
	return c.publishAndWait(ctx, &m, termsOf(&m))
}

func (c *Client) publishAndWait(ctx context.Context, m *Message, t *terms) (Ack, error) {
	w := waiters.Get().(*waiter)
	if err := c.publish(ctx, m, t, w, nil); err != nil {
		waiters.Put(w)
		return Ack{}, err
	}
	return c.await(ctx, w)
}

// await waits for the answer to what was published with w. The caller must not use w afterwards.
func (c *Client) await(ctx context.Context, w *waiter) (Ack, error) {
	if answered, noMemory := c.awaitAnswer(ctx, w); !answered {
		takenBack := w.takeBack()
		switch {
		case w.reported == 0: // the answer came at the same moment. In the other cases, the producer still uses w
			<-w.done
		case takenBack && noMemory != nil:
			return Ack{}, noMemory
		case takenBack:
			return Ack{}, c.cause(ctx)
		case noMemory != nil:
			return Ack{}, mayBeStored(noMemory)
		default:
			return Ack{}, w.producer.Load().unknownOutcome(ctx)
		}
	}
	ack := w.ack
	err := w.err
	w.err = nil
	w.batch = nil
	waiters.Put(w)
	return ack, err
}

// awaitAnswer waits for w.done until ctx ends. In a shared client, a waiting caller holds memory of the node. So if the
// partition is stalled and memory is short, awaitAnswer gives up early, and returns the reason in noMemory.
func (c *Client) awaitAnswer(ctx context.Context, w *waiter) (answered bool, noMemory *Error) {
	var check <-chan time.Time
	from := c.publisherOf(ctx)
	if from != nil {
		check = time.Tick(stallCheck)
	}
	for {
		select {
		case <-w.done:
			return true, nil
		case <-ctx.Done():
			return false, nil
		case <-check:
			if p := w.producer.Load(); p.mustStopWaiting(from) {
				return false, p.noRoom()
			}
		}
	}
}

// PublishAsync gives one record to the client and returns without waiting for the acknowledgement.
// The client calls done with the result. done may be nil. Flush reports failures in both cases.
//
// Records that one goroutine publishes stay in order within a partition. PublishAsync waits in two cases: while
// the bytes in flight are at their limit (WithMaxInFlight, or what a quota lets pass in half a second), and while the
// client asks the cluster for the stream of a subject, because it knows none, that stream was deleted, or the record
// seems too large for it. ctx limits these waits and nothing else. If PublishAsync returns an error, the client has not
// taken the record and does not call done.
//
// One goroutine runs all callbacks, one after the other. Callbacks for the same partition
// run in order, but those of duplicates (Message.ID) may run earlier. A callback may call PublishAsync, but not
// Publish, Flush or Close. It should not block, because the results for the other callbacks wait in memory meanwhile.
func (c *Client) PublishAsync(ctx context.Context, m Message, done func(Ack, error)) error {
	return c.publish(ctx, &m, termsOf(&m), nil, done)
}

// publish routes a record, reserves budget for it, and gives it to its producer. The result goes to w, or to done.
func (c *Client) publish(ctx context.Context, m *Message, t *terms, w *waiter, done func(Ack, error)) error {
	if m.TTL != 0 || m.Delay != 0 {
		if err := m.addTimes(); err != nil {
			return err
		}
	}
	if m.Origin != nil {
		var err error
		t, err = withOrigin(m, t)
		if err != nil {
			return err
		}
	}
	c.addContextHeaders(ctx, m)
	cost := c.cost(m)
	from := c.publisherOf(ctx)
	for {
		if ctx.Err() != nil {
			return c.notTaken(ctx, 1, context.Cause(ctx))
		}
		p, err := c.producerOf(ctx, m, t)
		if err == nil {
			err = c.checkSize(ctx, p.stream, m, cost)
		}
		if err != nil {
			return c.notTaken(ctx, 1, err)
		}
		left := t
		if t != nil && t.target != nil {
			p, left = t.place(p)
		}
		if err := p.reserve(ctx, from, cost, 1); err != nil {
			return c.notTaken(ctx, 1, err)
		}
		err = p.append(m, left, cost, from, w, done)
		if err == nil {
			return nil
		}
		c.budget.release(p, cost)
		if !errors.Is(err, errStreamGone) { // errStreamGone: another stream may capture the subject now
			return err
		}
	}
}

// producerOf returns the producer of the partition that gets a message. t may be nil.
func (c *Client) producerOf(ctx context.Context, m *Message, t *terms) (*producer, error) {
	r, err := c.route(ctx, m.Subject)
	switch {
	case err != nil:
		return nil, err
	case m.Placement != Placement{}:
		return c.placed(ctx, r.stream, m, t)
	case len(m.Key) == 0:
		return r.stream.producer(m.Subject, r.key) // gives the same partition as the subject, without a conversion
	}
	return r.stream.producer(m.Subject, m.Key)
}

// producer returns the producer of the partition to which a record belongs. It uses the subject if the key is empty.
func (st *stream) producer(subject string, key []byte) (*producer, error) {
	producers := *st.producers.Load()
	switch len(producers) {
	case 0:
		return nil, unknownStream("stream %s has no partitions", st.name)
	case 1:
		return producers[0], nil
	}
	return producers[wire.PartitionOf(subject, key, uint32(len(producers)))], nil
}

// cost returns how many bytes of the budget a record uses: an upper bound
// of its space in the batch, plus its share of the batch's other bytes.
func (c *Client) cost(m *Message) int64 {
	const recordOverhead, headerOverhead, batchOverhead = 24, 8, 1024
	n := len(m.Subject) + len(m.Key) + len(m.Value) + recordOverhead + batchOverhead/c.cfg.maxBatchRecords
	for i := range m.Headers {
		n += len(m.Headers[i].Name) + len(m.Headers[i].Value) + headerOverhead
	}
	return int64(n)
}

// Flush waits until every record that was published before the call is acknowledged or has failed,
// and until its callbacks have returned. It sends unfinished batches at once. Flush returns the
// first error of a record of PublishAsync since the last Flush, for errors.Is, or the error of ctx.
func (c *Client) Flush(ctx context.Context) error {
	if c.ctx.Err() != nil {
		return ErrClosed
	}
	return c.flushAll(ctx)
}

// flushAll implements Flush, also for Close.
func (c *Client) flushAll(ctx context.Context) error {
	for again := true; again; {
		moves := c.moves.Load()
		c.mu.Lock()
		producers := make([]*producer, 0, len(c.producers))
		for p := range c.producers {
			producers = append(producers, p)
		}
		c.mu.Unlock()
		var waits []<-chan struct{}
		for _, p := range producers {
			if w := p.flush(); w != nil {
				waits = append(waits, w)
			}
		}
		for _, w := range waits {
			select {
			case <-w:
			case <-ctx.Done():
				return c.cause(ctx)
			}
		}
		again = c.moves.Load() != moves // records went to another producer, which may not have been flushed
	}
	mark := make(chan struct{})
	c.callbacks.add(batchResult{barrier: mark})
	select {
	case <-mark:
	case <-c.closed:
		return ErrClosed
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	if err := c.failures.take(); err != nil {
		return err
	}
	if c.ctx.Err() != nil {
		return ErrClosed
	}
	return nil
}
