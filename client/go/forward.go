package client

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/tidewire/tidewire/proto/wire"
)

// Forward publishes the results of a record, waits until all are stored, and then acknowledges the record. The results
// may belong to any streams.
//
// If the application is killed in between, the record is redelivered. Forward then stores only the results that are
// missing, so each is stored exactly once. For that it gives each message without an ID one that is made of the name of
// the queue, the place of the record and the index of the message. This has two limits:
//
//   - For the same record, the application must give the same subjects and keys, in the same order. If the values
//     differ, the first one stays.
//   - The partition of a result must still remember its ID (see Message.ID). `tidewire stream edit --id-window` makes
//     that time longer.
//
// The results are no transaction: readers see them one after the other. After an error, some may be stored, and the
// record has no answer. The application should then have it delivered again, as Queue.Each does.
//
// Errors: those of Publish.
func (d Delivery) Forward(ctx context.Context, results ...Message) error {
	if d.session == nil {
		return &Error{Code: wire.CodeMalformed, Message: "Forward needs a record from a queue, and this Delivery is empty"}
	}
	if err := d.session.p.m.publishResults(ctx, &d.Record, results); err != nil {
		return err
	}
	d.Ack()
	return nil
}

// Forward publishes the results of a record, waits until all are stored, and then commits the record. Each result is
// stored exactly once, within the limits that Delivery.Forward names. A commit also covers the earlier records of the
// partition, so the application must forward them in order.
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
	if err := c.m.publishResults(ctx, &r, results); err != nil {
		c.noteUnforwarded(&r)
		return err
	}
	if err := c.CommitRecords(ctx, []Record{r}); !errors.Is(err, ErrNotHeld) {
		return err
	}
	return nil
}

// publishResults publishes the results of a record under their IDs, and waits for all answers.
func (m *member) publishResults(ctx context.Context, r *Record, results []Message) (failed error) {
	c := m.c
	for i := range results { // a wrong subject must not leave some results stored
		if _, err := c.route(ctx, results[i].Subject); err != nil {
			return fmt.Errorf("result %d: %w", i, err)
		}
	}
	results = slices.Clone(results)
	sent := make([]*waiter, 0, len(results))
	for i := range results {
		result := &results[i]
		w := waiters.Get().(*waiter)
		if result.ID == "" { // after a restore from a backup, another record can have the offset, but not the time
			result.ID = fmt.Sprintf("%s/%d/%d/%d/%d/%d", m.request.Consumer, r.streamID, r.Partition, r.Offset, r.stored, i)
		}
		if err := c.publish(ctx, result, termsOf(result), w, nil); err != nil {
			waiters.Put(w)
			failed = fmt.Errorf("result %d: %w", i, err)
			break
		}
		sent = append(sent, w)
	}
	for i, w := range sent {
		if _, err := c.await(ctx, w); err != nil && failed == nil {
			failed = fmt.Errorf("result %d: %w", i, err)
		}
	}
	return failed
}
