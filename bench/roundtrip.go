package bench

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/bench/internal/finetimer"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/proto/wire"
)

// RoundTripConfig configures RoundTrip, which publishes at a fixed rate on one connection and receives on another. A
// zero field means its default.
type RoundTripConfig struct {
	Server   string
	Subject  string        // default "bench-rtt"; RoundTrip creates a stream if none captures it
	Size     int           // bytes in each value. Default 128, at least 16
	Keys     int           // records take turns on this many keys, and must arrive in order for each key. Default: no keys
	Rate     float64       // records a second. Default 1000
	Duration time.Duration // length of the measurement. Default 10 s
	Warmup   time.Duration // time before the measurement. Default 1 s; negative: none
	Timeout  time.Duration // longest time without an answer, when connecting and for records; 0: no limit
	AtLeader bool          // receive with client.AtLeader

	Options  []client.Option
	Progress *atomic.Uint64

	// Open connects to another broker. Subject must be ready there. ctx limits everything that is done with the Route.
	Open func(ctx context.Context) (*Route, error)
}

// Route is a pair of connections to a broker: one publishes, the other receives.
type Route struct {
	Out    Publisher
	Values iter.Seq2[[]byte, error] // values of the records published from now on; each is valid until the next
	Close  func()                   // closes both connections

	stream     string
	partitions int
}

const roundTripBytes = 16 // start of each value: 8 bytes identify the run, and 8 the record

func (c RoundTripConfig) withDefaults() RoundTripConfig {
	if c.Subject == "" {
		c.Subject = "bench-rtt"
	}
	if c.Size == 0 {
		c.Size = 128
	}
	if c.Rate == 0 {
		c.Rate = 1000
	}
	if c.Duration == 0 {
		c.Duration = 10 * time.Second
	}
	c.Warmup = warmup(c.Warmup)
	if c.Progress == nil {
		c.Progress = new(atomic.Uint64)
	}
	return c
}

// RoundTrip runs the workload. Latency counts from the planned send time of a record until the consumer has decoded it.
// The record is durable by then.
func RoundTrip(ctx context.Context, cfg RoundTripConfig) (*Result, error) {
	cfg = cfg.withDefaults()
	switch {
	case cfg.Size < roundTripBytes || cfg.Size > wire.MaxRecord:
		return nil, fmt.Errorf("size %d is not %d to 16,777,216 bytes", cfg.Size, roundTripBytes)
	case cfg.Rate < 0 || cfg.Rate > 1e6:
		return nil, fmt.Errorf("rate %v is not 1 to 1,000,000 a second", cfg.Rate)
	case cfg.Keys < 0 || cfg.Keys > 1<<20:
		return nil, fmt.Errorf("keys %d is not 1 to 1,048,576", cfg.Keys)
	case cfg.Duration < 0:
		return nil, fmt.Errorf("duration %v is below 0", cfg.Duration)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	open := cfg.Open
	if open == nil {
		open = cfg.Tidewire
	}
	route, err := open(ctx)
	if err != nil {
		return nil, err
	}
	defer route.Close()
	t := &roundTripRun{cfg: &cfg, run: uint64(time.Now().UnixNano()), pacer: newPacer(cfg.Rate, 0, 1), keys: keys(cfg.Keys)}
	t.timer, err = finetimer.New()
	if err != nil {
		return nil, err
	}
	defer t.timer.Close()
	t.values = newValues(cfg.Size, t.run, false)
	t.clock = clock{time.Now()}
	t.total = uint64((cfg.Warmup + cfg.Duration).Seconds() * cfg.Rate)
	t.warm = uint64(cfg.Warmup.Seconds() * cfg.Rate)
	if t.total <= t.warm {
		return nil, errors.New("nothing to measure: the duration is too short for this rate; choose a longer one")
	}
	before := cfg.Progress.Load()
	counts := func() (sent, answered uint64) { return t.sent.Load(), cfg.Progress.Load() - before }
	stopWatching := Watch(cfg.Timeout, counts, noAnswer(cancel, cfg.Timeout))
	defer stopWatching()
	sent := make(chan error, 1)
	go func() { sent <- t.send(ctx, route.Out, cancel) }()
	r, err := t.receive(ctx, route.Values)
	if err != nil {
		cancel(err)
	}
	if sendErr := <-sent; err == nil {
		err = sendErr
	}
	if err != nil && (r == nil || r.Records == 0) {
		return nil, err
	}
	r.Stream = route.stream
	r.Partitions = route.partitions
	r.Quorum, r.Voters = int(t.quorum.Load()), int(t.voters.Load()) // only now: a record can arrive before its ack
	return r, err
}

// Tidewire opens a Route through a Tidewire node.
func (c *RoundTripConfig) Tidewire(ctx context.Context) (_ *Route, err error) {
	options := append([]client.Option{client.WithName("tidewire bench rtt")}, c.Options...)
	var closers []func() error
	closeAll := func() {
		for _, f := range slices.Backward(closers) {
			_ = f()
		}
	}
	defer func() {
		if err != nil {
			closeAll()
		}
	}()
	dialing, stop := withTimeout(ctx, c.Timeout)
	defer stop()
	var ends [2]*client.Client
	for i := range ends {
		ends[i], err = client.Connect(dialing, c.Server, options...)
		if err != nil {
			return nil, err
		}
		closers = append(closers, ends[i].Close)
	}
	st, err := stream(dialing, ends[0], c.Subject, 0)
	if err != nil {
		return nil, err
	}
	reading := []client.SubscribeOption{client.FromNext()}
	if c.AtLeader {
		reading = append(reading, client.AtLeader())
	}
	sub, err := ends[1].Subscribe(dialing, c.Subject, reading...)
	if err != nil {
		return nil, err
	}
	closers = append(closers, sub.Close)
	values := func(yield func([]byte, error) bool) {
		for rec, err := range sub.All(ctx) {
			if !yield(rec.Value, err) {
				return
			}
		}
	}
	return &Route{Out: ends[0], Values: values, Close: closeAll, stream: st.Name, partitions: len(st.Partitions)}, nil
}

// roundTripRun is the state of one RoundTrip.
type roundTripRun struct {
	cfg         *RoundTripConfig
	clock       clock
	pacer       pacer
	timer       *finetimer.Timer
	keys        [][]byte
	values      *values
	run         uint64 // identifies the records of this run
	total, warm uint64 // number of records to send, and how many of them are warm-up
	sent        atomic.Uint64

	// Only the callback goroutine of the publishing client writes these.
	quorum, voters atomic.Int64
}

// send publishes each record at its planned time. Its value starts with the id of the run and the record's number.
func (t *roundTripRun) send(ctx context.Context, c Publisher, cancel context.CancelCauseFunc) error {
	acked := func(ack client.Ack, err error) {
		if err != nil {
			cancel(err)
			return
		}
		if q := t.quorum.Load(); q == 0 || int64(ack.Quorum) < q {
			t.quorum.Store(int64(ack.Quorum))
			t.voters.Store(int64(ack.Voters))
		}
	}
	for i := range t.total {
		t.clock.sleepUntil(ctx, t.timer, t.pacer.due(i))
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		b := t.values.next()
		binary.LittleEndian.PutUint64(b, t.run)
		binary.LittleEndian.PutUint64(b[8:], i)
		t.sent.Store(i + 1)
		m := client.Message{Subject: t.cfg.Subject, Key: t.keys[i%uint64(len(t.keys))], Value: b}
		if err := c.PublishAsync(ctx, m, acked); err != nil {
			cancel(err)
			return err
		}
	}
	return c.Flush(ctx)
}

// receive reads the records of this run, checks their order for each key, and measures their latency.
func (t *roundTripRun) receive(ctx context.Context, values iter.Seq2[[]byte, error]) (*Result, error) {
	h := NewHistogram()
	var arrived, measured uint64
	keys := uint64(len(t.keys))
	arrivedOf := make([]uint64, keys) // for each key
	for b, err := range values {
		if err != nil {
			if cause := context.Cause(ctx); cause != nil {
				err = cause
			}
			if !errors.Is(err, context.Canceled) || measured == 0 {
				return nil, err
			}
			return t.result(h, measured), err // the run was interrupted
		}
		now := t.clock.now()
		if len(b) < roundTripBytes || binary.LittleEndian.Uint64(b) != t.run {
			continue // another program publishes here too
		}
		i := binary.LittleEndian.Uint64(b[8:])
		key := i % keys
		if expect := arrivedOf[key]*keys + key; i != expect {
			return nil, fmt.Errorf("record %d of the run arrived instead of record %d", i, expect)
		}
		arrivedOf[key]++
		arrived++
		t.cfg.Progress.Add(1)
		if i >= t.warm {
			measured++
			h.Record(time.Duration(now - t.pacer.due(i)))
		}
		if arrived == t.total {
			break
		}
	}
	return t.result(h, t.total-t.warm), nil
}

// result returns the Result for n measured records.
func (t *roundTripRun) result(h *Histogram, n uint64) *Result {
	return &Result{
		Workload:    "rtt",
		Subject:     t.cfg.Subject,
		Connections: 2,
		Batch:       65535,
		Size:        t.cfg.Size,
		Rate:        t.cfg.Rate,
		Records:     n,
		Bytes:       n * uint64(t.cfg.Size),
		Latency:     h.Latency(),
		Took:        max(time.Duration(t.clock.now()-t.pacer.due(t.warm)), planned(n, t.cfg.Rate)),
		From:        "the time a record was meant to be sent to its delivery",
	}
}
