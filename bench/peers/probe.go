package main

import (
	"context"
	"encoding/binary"
	"fmt"
	"sync"
	"time"

	"github.com/tidewire/tidewire/bench"
	"github.com/tidewire/tidewire/bench/internal/finetimer"
	client "github.com/tidewire/tidewire/client/go"
)

var probeSpec = Spec{Size: 256, Partitions: 12, Replicas: 3}

const probeInterval = time.Second / 500

// probe is the light, steady load that measures latency during an event (a fault or a bulk operation). Record i is due
// i intervals after began, and its value starts with i.
type probe struct {
	began time.Time

	mu      sync.Mutex // guards the fields below
	records []probed
	repeats int   // deliveries of records that had been delivered before
	refused error // the last error of a publish
}

// probed has the latencies of one record, counted from when it was due. 0 means that it is still outstanding.
type probed struct{ ack, delivery time.Duration }

// publishFunc sends a record, with retries if needed, and calls done with the outcome.
type publishFunc func(ctx context.Context, m client.Message, done func(client.Ack, error)) error

func dueAt(record int) time.Duration { return time.Duration(record) * probeInterval }

func (p *probe) now() time.Duration { return time.Since(p.began) }

// send publishes records until ctx ends.
func (p *probe) send(ctx context.Context, publish publishFunc) error {
	timer, err := finetimer.New()
	if err != nil {
		return err
	}
	defer timer.Close()
	for i := 0; ctx.Err() == nil; i++ {
		for wait := dueAt(i) - p.now(); wait > 0; wait = dueAt(i) - p.now() {
			timer.Sleep(wait)
		}
		m := message(probeSpec.Size)
		m.Key = fmt.Append(nil, i)
		binary.LittleEndian.PutUint64(m.Value, uint64(i))
		p.mu.Lock()
		p.records = append(p.records, probed{})
		p.mu.Unlock()
		if err := publish(ctx, m, func(_ client.Ack, err error) { p.acked(i, err) }); err != nil {
			p.acked(i, err)
		}
	}
	return ctx.Err()
}

func (p *probe) acked(i int, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err != nil {
		p.refused = err
		return
	}
	p.records[i].ack = p.now() - dueAt(i)
}

func (p *probe) delivered(value []byte) {
	i := int(binary.LittleEndian.Uint64(value))
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.records[i].delivery != 0 {
		p.repeats++
		return
	}
	p.records[i].delivery = p.now() - dueAt(i)
}

// checkComplete returns an error if a record that was due before end lacks its ack or its delivery.
func (p *probe) checkComplete(end time.Duration) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	var unacked, undelivered int
	for i := 0; dueAt(i) < end; i++ {
		if i >= len(p.records) || p.records[i].ack == 0 {
			unacked++
		} else if p.records[i].delivery == 0 {
			undelivered++
		}
	}
	if unacked+undelivered == 0 {
		return nil
	}
	err := fmt.Errorf("records are missing: %d have no ack, and %d have an ack but were not delivered",
		unacked, undelivered)
	if p.refused != nil {
		err = fmt.Errorf("%w: %w", err, p.refused)
	}
	return err
}

// latency describes the records that were due in a span. Both results are nil if there are none.
func (p *probe) latency(in span) (ack, delivery *bench.Latency) {
	p.mu.Lock()
	defer p.mu.Unlock()
	acks, deliveries := bench.NewHistogram(), bench.NewHistogram()
	for i, r := range p.records {
		if in.from <= dueAt(i) && dueAt(i) < in.to {
			acks.Record(r.ack)
			deliveries.Record(r.delivery)
		}
	}
	return acks.Latency(), deliveries.Latency()
}

func (p *probe) repeated() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.repeats
}
