package client

import (
	"context"
	"errors"
	"fmt"

	"github.com/tidewire/tidewire/proto/wire"
)

// Forward publishes the results of a record, waits until all are stored, and then acknowledges the record. The results
// may belong to any streams.
//
// If the application is killed in between, the record is redelivered. Forward then stores only the results that are
// missing, so each is stored exactly once, however late that is. If the worker is so slow that the queue has finished
// the record without it, Forward stores no result twice, and returns nil.
//
// For the same record, the application must give the same subjects and keys, in the same order. If the values differ,
// the first one stays. A result with its own ID is deduplicated only by that ID, for a limited time (see Message.ID).
// So are all results while the cluster is held at data format 21.
//
// The results are no transaction: readers see them one after the other. After an error, some may be stored, and the
// record has no answer. The application should then have it delivered again, as Queue.Each does.
//
// Errors: those of Publish.
func (d Delivery) Forward(ctx context.Context, results ...Message) error {
	if d.session == nil {
		return &Error{Code: wire.CodeMalformed, Message: "Forward needs a record from a queue, and this Delivery is empty"}
	}
	if err := d.session.p.m.forward(ctx, &d.Record, results, func() bool { return d.answered.ends }); err != nil {
		return err
	}
	d.Ack()
	return nil
}

// Forward publishes the results of a record, waits until all are stored, and then commits the record. Each result is
// stored exactly once, as with Delivery.Forward. A commit also covers the earlier records of the partition, so the
// application must forward them in order.
//
// If the member has lost its place meanwhile, that is no error: the record is redelivered, and its results are not
// stored twice.
//
// Errors: those of Publish and CommitRecords. Return the error from Each, or leave the loop over All: the record
// has then failed (see Each), also with ManualCommit. A loop that continues skips the record.
func (c *Consumer) Forward(ctx context.Context, r Record, results ...Message) error {
	if r.streamID == 0 {
		return &Error{Code: wire.CodeMalformed, Message: "Forward needs a record that the consumer has yielded"}
	}
	committedLocked := func() bool {
		p := c.m.parts[partitionKey{r.streamID, r.Partition}]
		return p != nil && r.Offset < p.kind.(*consumerPart).doneBelow
	}
	if err := c.m.forward(ctx, &r, results, committedLocked); err != nil {
		c.noteUnforwarded(&r)
		return err
	}
	if err := c.CommitRecords(ctx, []Record{r}); !errors.Is(err, ErrNotHeld) {
		return err
	}
	return nil
}

// forward publishes the results of a record, and waits for all answers.
//
// answeredLocked reports whether the application has itself acked, rejected or committed the record. If so, no other
// worker has stored the results, although the record is finished. forward then publishes late results again without a
// source, so that only their ids deduplicate them.
func (m *member) forward(ctx context.Context, r *Record, results []Message, answeredLocked func() bool) error {
	m.mu.Lock()
	in := m.inputLocked(r)
	m.mu.Unlock()
	late, err := m.c.publishResults(ctx, in, results)
	if err != nil || !late {
		return err
	}
	m.mu.Lock()
	answered := answeredLocked()
	m.mu.Unlock()
	if !answered {
		m.c.cfg.logger.Warn("results are not stored, because the consumer has finished their record without this member",
			"consumer", in.Source.Consumer, "partition", r.PartitionID(), "offset", r.Offset)
		return nil
	}
	in.Source.Generation = 0
	_, err = m.c.publishResults(ctx, in, results)
	return err
}

// publishResults publishes the results of an input, and waits for all answers. late says that a partition has refused
// one, because the input is finished.
func (c *Client) publishResults(ctx context.Context, in Input, results []Message) (late bool, failed error) {
	for i := range results { // a wrong subject must not leave some results stored
		if _, err := c.route(ctx, results[i].Subject); err != nil {
			return false, fmt.Errorf("result %d: %w", i, err)
		}
	}
	sent := make([]*waiter, 0, len(results))
	for i := range results {
		// This does what Input.Result does, without an Origin on the heap.
		result := results[i]
		var t terms
		if result.ID == "" {
			result.ID = in.resultID(i)
			t.origin = in.origin(i, result.Subject)
		}
		t.id = wire.IDOf(result.ID)
		w := waiters.Get().(*waiter)
		if err := c.publish(ctx, &result, &t, w, nil); err != nil {
			waiters.Put(w)
			failed = fmt.Errorf("result %d: %w", i, err)
			break
		}
		sent = append(sent, w)
	}
	for i, w := range sent {
		switch _, err := c.await(ctx, w); {
		case errors.Is(err, ErrSourceFinished):
			late = true
		case err != nil && failed == nil:
			failed = fmt.Errorf("result %d: %w", i, err)
		}
	}
	return late, failed
}
