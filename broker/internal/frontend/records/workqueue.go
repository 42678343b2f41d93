package records

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	client "github.com/tidewire/tidewire/client/go"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// worker is a ConsumeStream that shares the records of a work queue with others. The caller answers each record.
//
// The credit of the feed is how many records the caller may have in addition to those that it has. worker takes a
// record from the queue only if there is credit, so that no record waits here while another worker could process it.
type worker struct {
	queue   *client.Queue
	inputs  inputCodec
	transit *memory.Account // the memory of the unanswered deliveries
	leaving bool            // the caller has closed its direction; only the handler uses it

	mu           sync.Mutex                 // guards the fields below
	lastDelivery uint64                     // number of the last delivery
	unanswered   map[uint64]client.Delivery // the unanswered deliveries, by number
}

// prefetchCredit is the lowest initial credit with which the queue prefetches records. That is faster than asking for
// each record once the caller has credit for it.
const prefetchCredit = 100

// openQueue joins the queue that the first request names.
func (s *Service) openQueue(
	ctx context.Context, c *client.Client, r *logv1.ConsumeStreamRequest, f *feed, transit *memory.Account,
) (source, error) {
	if r.Consumer != "" {
		return nil, calls.BadField("queue", "a call reads from a queue or from a consumer, not from both")
	}
	if len(r.Positions) > 0 {
		return nil, calls.BadField("positions", "a queue remembers its records: leave the positions out")
	}
	start, err := startOf(r.Start, client.FromFirst())
	if err != nil {
		return nil, err
	}
	credit := max(r.Credit, 1)
	f.enableCredit(credit)
	options := []client.QueueOption{
		start,
		client.MoreFilters(r.MoreFilters...),
		client.MaxInFlight(int(min(credit, maxUnanswered))),
		client.Prefetch(window),
	}
	if credit < prefetchCredit {
		options = append(options, client.OnDemand())
	}
	q, err := c.Queue(ctx, r.Queue, r.Filter, append(options, settingOptions(r.QueueSettings)...)...)
	if err != nil {
		err = openError(err)
		if _, isWire := errors.AsType[*wire.Error](err); !isWire && ctx.Err() == nil { // the client has refused the options
			err = calls.BadField("queue_settings", err.Error())
		}
		return nil, err
	}
	return &worker{queue: q, inputs: s.inputs(), transit: transit, unanswered: make(map[uint64]client.Delivery)}, nil
}

// settingOptions returns an option for each field that is set. The queue keeps its other settings.
func settingOptions(s *logv1.QueueSettings) (options []client.QueueOption) {
	if s.GetAckWait() != nil {
		options = append(options, client.AckWait(s.AckWait.AsDuration()))
	}
	if s.GetMaxDeliveries() > 0 {
		options = append(options, client.MaxDeliveries(int(s.MaxDeliveries)))
	}
	if len(s.GetBackoff()) > 0 {
		backoff := make([]time.Duration, len(s.Backoff))
		for i, d := range s.Backoff {
			backoff[i] = d.AsDuration()
		}
		options = append(options, client.Backoff(backoff...))
	}
	if s.GetDeadLetter() != "" {
		options = append(options, client.DeadLetter(s.DeadLetter))
	}
	return options
}

func (w *worker) read(ctx context.Context, f *feed) {
	var lastErr error
	const untilEmpty = false
	if !f.await(ctx, untilEmpty) {
		return
	}
	for d, err := range w.queue.All(ctx) {
		lastErr = err
		if err != nil {
			if p := problemOf(err); p != nil {
				f.add(&logv1.ConsumeStreamResponse{Problem: p})
			}
			continue
		}
		rec := RecordOf(&d.Record)
		rec.Input = w.inputs.encode(d.Input())
		// The delivery is kept until its answer, which does not need the value.
		d.Value = nil
		d.Record = d.Clone() // without the memory that the record shares with others
		lastErr = w.transit.Take(sizeOfDelivery(&d))
		if lastErr != nil {
			break
		}
		w.mu.Lock()
		w.lastDelivery++
		w.unanswered[w.lastDelivery] = d
		rec.Delivery = w.lastDelivery
		rec.Deliveries = uint32(d.Deliveries)
		w.mu.Unlock()
		lastErr = f.put(ctx, rec)
		if lastErr != nil || !f.await(ctx, untilEmpty) {
			break
		}
	}
	f.end(wireError(lastErr))
}

// sizeOfDelivery returns about how many bytes an unanswered delivery has.
func sizeOfDelivery(d *client.Delivery) int64 {
	size := recordBytes + len(d.Key)
	for name, value := range d.Headers() {
		size += headerBytes + len(name) + len(value)
	}
	return int64(size)
}

func (w *worker) request(_ context.Context, r *logv1.ConsumeStreamRequest, f *feed) error {
	if err := checkLaterRequest(r); err != nil {
		return err
	}
	if len(r.Positions) > 0 {
		return calls.BadField("positions", "a queue gets an answer for each record, not positions")
	}
	f.addCredit(r.Credit)
	for _, a := range r.Answers {
		if err := w.answer(a, f); err != nil {
			return err
		}
	}
	return nil
}

// answer applies the caller's outcome for one delivery. It ignores a second answer for the same delivery.
func (w *worker) answer(a *logv1.Answer, f *feed) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	d, isOpen := w.unanswered[a.Delivery]
	switch {
	case a.Delivery == 0 || a.Delivery > w.lastDelivery:
		return calls.BadField("answers.delivery",
			fmt.Sprintf("this call has not delivered a record with the number %d", a.Delivery))
	case !isOpen:
		return nil
	}
	switch o := a.Outcome.(type) {
	case *logv1.Answer_Done:
		if !o.Done {
			return calls.BadField("answers.done", "to give a record back, use retry or reject")
		}
		d.Ack()
	case *logv1.Answer_Retry:
		d.Nak(o.Retry.AsDuration())
	case *logv1.Answer_Reject:
		d.Reject(o.Reject)
	case *logv1.Answer_Extend:
		d.Extend(o.Extend.AsDuration())
		return nil // the delivery stays unanswered, so it returns no credit
	default:
		return calls.BadField("answers.outcome",
			"an answer says what has become of the record: done, retry, reject or extend")
	}
	delete(w.unanswered, a.Delivery)
	w.transit.Add(-sizeOfDelivery(&d))
	f.addCredit(1)
	return nil
}

func (w *worker) changed() string { return w.queue.Changed() }

// leave fails the oldest unanswered delivery if the caller has gone without closing its direction, because that record
// may have crashed the caller. The later deliveries go back to the queue as untried.
func (w *worker) leave(clientLost bool) {
	defer w.queue.Close()
	w.mu.Lock()
	defer w.mu.Unlock()
	if clientLost && len(w.unanswered) > 0 && !w.leaving {
		w.unanswered[slices.Min(slices.Collect(maps.Keys(w.unanswered)))].Nak(time.Millisecond)
	}
}

// closed ends the call when the answers are stored.
func (w *worker) closed(ctx context.Context) (done bool, err error) {
	w.leaving = true
	return true, wireError(w.queue.Flush(ctx))
}
