package harness

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	client "github.com/tidewire/tidewire/client/go"
)

// Producer publishes the records of a writer as fast as its client accepts them. The client reconnects after every
// fault. The producer ends with the test.
type Producer struct {
	Client *client.Client
	Tap    *Tap // nil unless ProducerConfig.Tap is set
	writer *Writer
	cancel context.CancelFunc
	done   chan struct{}
	turn   sync.Mutex // held to make a record, and by Hold
	finite bool
	err    error // why publishing ended early
	closed bool
}

// ProducerConfig says how a Producer publishes.
type ProducerConfig struct {
	Records      int           // publish this many; 0: until Finish
	BatchRecords int           // records in a batch; default 8, so that many batches are in flight
	InFlight     int           // bytes in flight; default 2 MiB
	Pause        time.Duration // between two records; default none
	Tap          bool
	Options      []client.Option // added to those of the producer
}

// StartProducer connects and begins to publish. The stream must exist.
func StartProducer(t testing.TB, j *Journal, address string, cfg ProducerConfig) *Producer {
	t.Helper()
	if cfg.BatchRecords == 0 {
		cfg.BatchRecords = 8
	}
	if cfg.InFlight == 0 {
		cfg.InFlight = 2 << 20
	}
	p := &Producer{writer: j.Writer(), finite: cfg.Records > 0, done: make(chan struct{})}
	options := []client.Option{
		client.WithName(fmt.Sprintf("producer %d", p.writer.number)),
		client.WithMaxBatchRecords(cfg.BatchRecords),
		client.WithMaxInFlight(cfg.InFlight),
		client.WithBackoff(5*time.Millisecond, 100*time.Millisecond),
		client.WithCloseTimeout(0),
		client.WithDialer(j.Dial),
	}
	if cfg.Tap {
		p.Tap = NewTap()
		options = append(options, client.WithDialer(p.Tap.Dial))
	}
	ctx, cancel := context.WithTimeout(context.Background(), readyTimeout)
	defer cancel()
	c, err := client.Connect(ctx, address, append(options, cfg.Options...)...)
	if err != nil {
		t.Fatalf("connect: %v", err)
	}
	p.Client = c
	run, stop := context.WithCancel(context.Background())
	p.cancel = stop
	t.Cleanup(p.Abort)
	go p.run(run, cfg.Records, cfg.Pause)
	return p
}

func (p *Producer) run(ctx context.Context, records int, pause time.Duration) {
	defer close(p.done)
	for n := 0; ctx.Err() == nil && (records == 0 || n < records); n++ {
		if pause > 0 {
			<-time.After(pause)
		}
		p.turn.Lock()
		sequence, m := p.writer.Next()
		p.turn.Unlock()
		err := p.Client.PublishAsync(ctx, m, func(ack client.Ack, err error) {
			if errors.Is(err, client.ErrClosed) {
				return // Abort closed the client; the record may be stored
			}
			p.writer.Complete(sequence, ack, err)
		})
		if err != nil {
			// The client did not accept the record, so it was never published. It is the last record of this writer,
			// and stays unacknowledged.
			if ctx.Err() == nil {
				p.err = err
				p.writer.journal.fail(fmt.Errorf("producer %d: the client did not accept record %d: %w",
					p.writer.number, sequence, err))
			}
			return
		}
	}
}

// Hold calls do, while the producers make no new records. They still retry those in flight.
func Hold(producers []*Producer, do func()) {
	for _, p := range producers {
		p.turn.Lock()
		defer p.turn.Unlock()
	}
	do()
}

// Finish stops publishing, or waits for the last record if ProducerConfig.Records is set. Then it waits until
// everything is acknowledged, and closes the client.
func (p *Producer) Finish(t testing.TB) {
	t.Helper()
	if !p.finite {
		p.cancel()
	}
	<-p.done
	ctx, cancel := context.WithTimeout(context.Background(), readyTimeout)
	defer cancel()
	if err := p.Client.Flush(ctx); err != nil {
		t.Errorf("producer %d: flush: %v", p.writer.number, err)
	}
	p.Abort()
	if p.err != nil {
		t.Errorf("producer %d: %v", p.writer.number, p.err)
	}
}

// Abort stops publishing and closes the client without waiting for acknowledgements.
func (p *Producer) Abort() {
	p.cancel()
	<-p.done
	if !p.closed {
		p.closed = true
		_ = p.Client.Close() // its error only lists the unacknowledged records
	}
}
