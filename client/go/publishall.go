package client

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/tidewire/tidewire/internal/network/link"
	"github.com/tidewire/tidewire/proto/wire"
)

// PublishAll does what Publish does, for 1 to 4,096 messages of one partition. The partition stores all of them, one
// after the other, or none. Two or more have at most 1 MiB together. Messages belong to one partition if they are for
// one stream and have the same Key or Placement, or if the stream has one partition. The Ack is that of the first
// message, and the others have the next offsets.
//
// If the partition remembers the ID of any message, it stores none. Then the Ack says Duplicate, and has the offset of
// the earlier record with the first such ID. So an ID in the first message makes the call safe to repeat. With Spread,
// only that ID chooses the partition.
//
// Errors: those of Publish; ErrTooLarge; ErrMalformed if the messages belong to different partitions, or two of them
// have the same ID; ErrUnknownStream if the stream is deleted meanwhile.
func (c *Client) PublishAll(ctx context.Context, messages ...Message) (Ack, error) {
	w := waiters.Get().(*waiter)
	if err := c.publishAll(ctx, messages, Condition{}, completion{wait: w}); err != nil {
		waiters.Put(w)
		return Ack{}, err
	}
	return c.await(ctx, w)
}

// PublishAllAsync does what PublishAll does, and waits as little as PublishAsync. The client calls done once. condition
// is the zero Condition, or AtOffset for the first message.
func (c *Client) PublishAllAsync(
	ctx context.Context, messages []Message, condition Condition, done func(Ack, error),
) error {
	if done == nil {
		done = func(Ack, error) {}
	}
	return c.publishAll(ctx, messages, condition, completion{call: done})
}

// publishAll checks the messages, reserves budget for them, and gives them to their producer as one batch.
func (c *Client) publishAll(ctx context.Context, messages []Message, condition Condition, done completion) error {
	switch {
	case len(messages) > wire.MaxIDs:
		return publicError(&wire.TooLargeError{What: "number of messages", Size: uint64(len(messages)), Limit: wire.MaxIDs})
	case len(messages) == 0 || condition.key != 0:
		return &Error{
			Code:    wire.CodeMalformed,
			Message: "PublishAll needs at least one message, and takes no condition on a key",
		}
	}
	messages = slices.Clone(messages) // addTimes changes them
	cost := int64(0)
	ids := make(map[string]bool)
	for i := range messages {
		m := &messages[i]
		if err := m.addTimes(); err != nil {
			return err
		}
		if m.Origin != nil {
			return errOriginWithCondition
		}
		if ids[m.ID] {
			return &Error{Code: wire.CodeMalformed, Message: fmt.Sprintf("two messages have the ID %q", m.ID)}
		}
		if m.ID != "" {
			ids[m.ID] = true
		}
		c.addContextHeaders(ctx, m)
		cost += c.cost(m)
	}
	from := c.publisherOf(ctx)
	for ctx.Err() == nil {
		p, err := c.producerOfAll(ctx, messages, &condition.terms)
		for i := 0; i < len(messages) && err == nil; i++ {
			err = c.checkSize(ctx, p.stream, &messages[i], c.cost(&messages[i]))
		}
		if err == nil {
			err = p.reserve(ctx, from, cost, int64(len(messages)))
		}
		if err != nil {
			return c.notTaken(ctx, len(messages), err)
		}
		err = p.appendAll(messages, condition.terms, cost, from, done)
		if err != nil {
			c.budget.release(p, cost)
		}
		if !errors.Is(err, errStreamGone) { // errStreamGone: another stream may capture the subjects now
			return err
		}
	}
	return c.notTaken(ctx, len(messages), context.Cause(ctx))
}

// producerOfAll returns the producer of the partition to which all messages belong.
func (c *Client) producerOfAll(ctx context.Context, messages []Message, t *terms) (*producer, error) {
	first := &messages[0]
	p, err := c.producerOf(ctx, first, t)
	for i := 1; i < len(messages) && err == nil; i++ {
		m := &messages[i]
		var r *route
		r, err = c.route(ctx, m.Subject)
		if err != nil {
			break
		}
		// Two keys may share a partition by chance, which would let a wrong application pass its tests.
		fixed := m.Placement.named || len(*r.stream.producers.Load()) == 1
		ignoresSubject := len(m.Key) > 0 || m.Placement.spread
		subjectFits := ignoresSubject || m.Subject == first.Subject
		sameHash := subjectFits && bytes.Equal(m.Key, first.Key)
		together := fixed || sameHash
		if r.stream != p.stream || m.Placement != first.Placement || !together {
			err = &Error{
				Code: wire.CodeMalformed,
				Message: fmt.Sprintf("message %d may belong to another partition than those "+
					"before it: PublishAll needs messages of one stream with the same Key or Placement", i),
			}
		}
	}
	return p, err
}

// appendAll queues the messages as one batch. t has the condition of the batch.
func (p *producer) appendAll(messages []Message, t terms, cost int64, from *link.Publisher, done completion) error {
	p.mu.Lock()
	var out *outbox
	err := p.sealAllLocked(messages, t, cost, from, done)
	if s := p.session; err == nil && p.sendLocked() {
		out = &s.cn.out
	}
	p.mu.Unlock()
	if out != nil {
		out.writeNow()
	}
	return err
}

// sealAllLocked seals the open batch, and then encodes the messages into a batch of their own and queues it.
func (p *producer) sealAllLocked(messages []Message, t terms, cost int64, from *link.Publisher, done completion) error {
	conditional := t.atOffset || slices.ContainsFunc(messages, func(m Message) bool { return m.ID != "" })
	switch {
	case p.closed != nil:
		return p.closed
	case p.session == nil && !p.opening && !p.startLocked():
		return ErrClosed
	case p.building():
		p.sealLocked()
	}
	now := p.nowLocked()
	p.beginLocked(wire.MaxBatch)
	if len(messages) == 1 {
		p.builder.AllowLarge()
	}
	b := p.open
	for i := range messages {
		m := &messages[i]
		ms, err := m.timeOr(now)
		if err == nil {
			err = p.builder.Append(m.Subject, m.Key, m.Value, p.headersOf(m), ms)
		}
		if err != nil {
			b.conditions = nil
			b.compress = false
			p.beginLocked(0) // the next record finds the batch empty
			_, large := errors.AsType[*wire.TooLargeError](err)
			largeAmongOthers := large && len(messages) > 1
			if err == wire.ErrFull || largeAmongOthers {
				err = &wire.TooLargeError{What: "batch", Size: uint64(cost), Limit: uint64(p.c.batchLimit.Load())}
			}
			return publicError(err)
		}
		t.id = wire.IDOf(m.ID)
		if conditional {
			p.addTermsLocked(&t)
		}
		b.compress = b.compress || m.Compress
	}
	b.allOrNone = true
	b.cost = cost
	b.addPublisher(from)
	if w := done.wait; w != nil {
		w.producer.Store(p)
		w.batch = b
		w.cost = cost
		b.waits = append(b.waits, done)
	} else {
		b.calls = append(p.c.callbacks.slice(), done)
	}
	p.sealLocked()
	return nil
}
