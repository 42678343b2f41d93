package harness

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/proto/wire"
)

// Subscriber is a subscription to all records of a journal's stream, from the first one. It lasts through every fault.
// In the end, it must have received exactly the records that the node has, each once and in order.
type Subscriber struct {
	journal *Journal
	client  *client.Client
	sub     *client.Subscription
	cancel  context.CancelFunc
	done    chan struct{}
	moved   chan struct{} // a record arrived, or the subscription ended

	mu   sync.Mutex
	seen [][]recordID // by partition and offset
	err  error        // a wrong record, or why the subscription ended early
}

// recordID names a record of the journal.
type recordID struct {
	producer uint32
	sequence uint64
}

// StartSubscriber subscribes to a stream that exists. The subscription ends with the test.
func StartSubscriber(t testing.TB, j *Journal, address string, opts ...client.SubscribeOption) *Subscriber {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), readyTimeout)
	defer cancel()
	c, err := client.Connect(ctx, address, client.WithName("subscriber"),
		client.WithBackoff(5*time.Millisecond, 100*time.Millisecond), client.WithDialer(j.Dial))
	if err != nil {
		t.Fatalf("connect: %v", err)
	}
	o := &Subscriber{
		journal: j,
		client:  c,
		done:    make(chan struct{}),
		moved:   make(chan struct{}, 1),
		seen:    make([][]recordID, j.Partitions),
	}
	t.Cleanup(o.Stop)
	o.sub, err = c.Subscribe(ctx, j.Stream+".>", append([]client.SubscribeOption{client.FromFirst()}, opts...)...)
	if err != nil {
		close(o.done)
		t.Fatalf("subscribe: %v", err)
	}
	run, stop := context.WithCancel(context.Background())
	o.cancel = stop
	go o.run(run)
	return o
}

func (o *Subscriber) run(ctx context.Context) {
	defer close(o.done)
	var buf []byte
	for rec, err := range o.sub.All(ctx) {
		if err == nil {
			err = o.record(&rec, &buf)
		}
		if err != nil {
			if ctx.Err() == nil {
				o.mu.Lock()
				o.err = err
				o.mu.Unlock()
			}
			break
		}
		o.signal()
	}
	o.signal()
}

func (o *Subscriber) signal() {
	select {
	case o.moved <- struct{}{}:
	default:
	}
}

func (o *Subscriber) record(rec *client.Record, buf *[]byte) error {
	where := fmt.Sprintf("partition %d, offset %d", rec.Partition, rec.Offset)
	if rec.Partition >= o.journal.Partitions {
		return fmt.Errorf("%s: the stream has no such partition", where)
	}
	o.mu.Lock()
	next := uint64(len(o.seen[rec.Partition]))
	o.mu.Unlock()
	if rec.Offset != next {
		return fmt.Errorf("%s arrived, but offset %d is next", where, next)
	}
	raw := wire.Record{Time: rec.Time().UnixMilli(), Subject: []byte(rec.Subject), Key: rec.Key, Value: rec.Value}
	w, sequence, err := o.journal.identify(&raw)
	if err != nil {
		return fmt.Errorf("%s: never published: %w", where, err)
	}
	want := w.message(sequence, buf)
	headers := want.Headers
	want.Headers = nil // compared below, because raw has no headers
	if err := compareRecord(&raw, &want); err != nil {
		return fmt.Errorf("%s, record %d of producer %d: %w", where, sequence, w.number, err)
	}
	if rec.HeaderCount() != len(headers) {
		return fmt.Errorf("%s: %d headers, published with %d", where, rec.HeaderCount(), len(headers))
	}
	for _, h := range headers {
		if v, ok := rec.Header(h.Name); !ok || string(v) != string(h.Value) {
			return fmt.Errorf("%s: header %s is %q, published as %q", where, h.Name, v, h.Value)
		}
	}
	o.mu.Lock()
	o.seen[rec.Partition] = append(o.seen[rec.Partition], recordID{producer: w.number, sequence: sequence})
	o.mu.Unlock()
	return nil
}

// Seen returns how many records have arrived, and the error of the subscription if there is one.
func (o *Subscriber) Seen() (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	n := 0
	for _, p := range o.seen {
		n += len(p)
	}
	return n, o.err
}

// AwaitAll waits until every record that the node at address has now has arrived. Then it compares the two, offset by
// offset.
func (o *Subscriber) AwaitAll(address string) (int, error) {
	r, info, err := o.journal.openStream(address)
	if err != nil {
		return 0, err
	}
	defer r.Close()
	want := 0
	for _, p := range info.Partitions {
		want += int(p.HighWatermark)
	}
	timeout := time.NewTimer(2 * readyTimeout)
	defer timeout.Stop()
	for {
		n, err := o.Seen()
		if err != nil {
			return n, fmt.Errorf("subscription: %w", err)
		}
		if n >= want {
			break
		}
		select {
		case <-o.moved:
		case <-o.done:
			_, err := o.Seen()
			return n, errors.Join(errors.New("the subscription ended"), err)
		case <-timeout.C:
			return n, fmt.Errorf("%d of %d records have arrived within %v", n, want, 2*readyTimeout)
		}
	}
	for number, p := range info.Partitions {
		o.mu.Lock()
		seen := o.seen[number]
		o.mu.Unlock()
		if uint64(len(seen)) < p.HighWatermark {
			return want, fmt.Errorf("partition %d: only %d of %d records have arrived, but another partition has too many",
				number, len(seen), p.HighWatermark)
		}
		err := r.Each(info.ID, uint32(number), 0, p.HighWatermark, func(offset uint64, rec *wire.Record) error {
			w, sequence, err := o.journal.identify(rec)
			if err == nil && (recordID{producer: w.number, sequence: sequence}) != seen[offset] {
				err = fmt.Errorf(
					"partition %d, offset %d: the subscriber received record %d of producer %d, but the node has record %d of producer %d",
					number, offset, seen[offset].sequence, seen[offset].producer, sequence, w.number)
			}
			return err
		})
		if err != nil {
			return want, err
		}
	}
	return want, nil
}

// Stop ends the subscription and its client.
func (o *Subscriber) Stop() {
	if o.cancel != nil {
		o.cancel()
	}
	<-o.done
	_ = o.client.Close()
}
