package bench

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/bench/internal/finetimer"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/proto/wire"
)

// Publisher publishes records on one connection to a broker. A client.Client is one, and bench/peers has others for
// other brokers. Its callbacks run one at a time.
type Publisher interface {
	Publish(context.Context, client.Message) (client.Ack, error)
	PublishAsync(context.Context, client.Message, func(client.Ack, error)) error
	Flush(context.Context) error
	Close() error
}

// PublishConfig configures Publish. A zero field means its default.
type PublishConfig struct {
	Server  string // address of the node; required, unless Dial is set
	Subject string // default "bench"; Publish creates a stream if none captures it
	// Partitions that the stream must have. Above 1, records have keys that spread them. Default: any number.
	Partitions int
	// Records take turns on this many keys. Default: 64 for each partition, or none with one partition.
	Keys        int
	Connections int           // default 1; each has its own sending goroutine
	InFlight    int           // most calls without an answer, on each connection. Default 20,000; 1 waits for each ack
	Batch       int           // most records in a batch. Default 500; 1 sends each record in its own frame
	Size        int           // bytes in each value. Default 128
	Subjects    int           // above 1, records take turns on this many subjects below Subject: <subject>.0 and so on
	Redundant   bool          // values compress to about a quarter; otherwise they do not compress
	Records     uint64        // number of records to measure, over all connections; 0: as many as Duration allows
	Duration    time.Duration // length of the measurement. Default 10 s if Records is 0
	Warmup      time.Duration // time before the measurement. Default 1 s; negative: none
	Rate        float64       // records a second over all connections; 0: no limit
	Timeout     time.Duration // longest time without an answer, when connecting and for acks; 0: no limit

	Options  []client.Option // for every connection; they override options that the fields above set
	Progress *atomic.Uint64  // if set, counts acknowledged records, including the warm-up

	// Dial connects to another broker. Subject must be ready there.
	Dial func(context.Context) (Publisher, error)
}

func (c PublishConfig) withDefaults() PublishConfig {
	def := func(p *int, v int) {
		if *p == 0 {
			*p = v
		}
	}
	def(&c.Connections, 1)
	def(&c.InFlight, 20_000)
	def(&c.Batch, 500)
	def(&c.Size, 128)
	if c.Subject == "" {
		c.Subject = "bench"
	}
	if c.Records == 0 && c.Duration == 0 {
		c.Duration = 10 * time.Second
	}
	c.Warmup = warmup(c.Warmup)
	if c.Progress == nil {
		c.Progress = new(atomic.Uint64)
	}
	return c
}

// Validate returns an error for every invalid field.
func (c PublishConfig) Validate() error {
	var errs []error
	check := func(ok bool, format string, args ...any) {
		if !ok {
			errs = append(errs, fmt.Errorf(format, args...))
		}
	}
	check(c.Connections >= 0 && c.Connections <= 10000, "connections %d is not 1 to 10,000", c.Connections)
	check(c.InFlight >= 0 && c.InFlight <= 1<<20, "in flight %d is not 1 to 1,048,576", c.InFlight)
	check(c.Batch >= 0 && c.Batch <= 65535, "batch %d is not 1 to 65,535 records", c.Batch)
	check(c.Size >= 0 && c.Size <= wire.MaxRecord, "size %d is not 1 to 16,777,216 bytes", c.Size)
	check(c.Subjects >= 0 && c.Subjects <= 1<<20, "subjects %d is not 1 to 1,048,576", c.Subjects)
	check(c.Keys >= 0 && c.Keys <= 1<<20, "keys %d is not 1 to 1,048,576", c.Keys)
	check(c.Partitions >= 0, "partitions %d is below 0", c.Partitions)
	check(c.Rate >= 0, "rate %v is below 0", c.Rate)
	check(c.Duration >= 0, "duration %v is below 0", c.Duration)
	return errors.Join(errs...)
}

// Publish runs the workload. The error of a single record ends it, because a healthy run has none.
func Publish(ctx context.Context, cfg PublishConfig) (*Result, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	cfg = cfg.withDefaults()
	parent := ctx
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	senders := make([]*sender, cfg.Connections)
	defer func() { closeAll(senders) }()
	name := ""
	partitions := max(1, cfg.Partitions)
	dial := cfg.Dial
	if dial == nil {
		options := append([]client.Option{client.WithName("tidewire bench pub"), client.WithMaxBatchRecords(cfg.Batch)},
			cfg.Options...)
		dial = func(ctx context.Context) (Publisher, error) {
			c, err := client.Connect(ctx, cfg.Server, options...)
			if err != nil {
				return nil, err
			}
			if name == "" {
				var st client.Stream
				st, err = stream(ctx, c, cfg.Subject, cfg.Partitions)
				name = st.Name
				partitions = len(st.Partitions)
			}
			return c, err
		}
	}
	for i := range senders {
		dialing, stop := withTimeout(ctx, cfg.Timeout)
		c, err := dial(dialing)
		stop()
		if c != nil {
			senders[i] = newSender(c, &cfg, i)
		}
		if err != nil {
			return nil, err
		}
	}
	if cfg.Keys == 0 && partitions > 1 {
		cfg.Keys = 64 * partitions
	}
	keys := keys(cfg.Keys)
	values := newValues(cfg.Size, 0, cfg.Redundant)
	for i, s := range senders { // before the clock starts, or this work would count as latency
		s.keys = keys
		s.firstKey = uint64(i) * uint64(len(keys)) / uint64(len(senders))
		s.values = values.share(i, len(senders))
		if cfg.Rate > 0 {
			var err error
			s.timer, err = finetimer.New()
			if err != nil {
				return nil, err
			}
			defer s.timer.Close()
		}
	}
	began := clock{time.Now()}
	before := cfg.Progress.Load()
	stopWatching := Watch(cfg.Timeout, func() (sent, answered uint64) {
		for _, s := range senders {
			sent += s.sent.Load()
		}
		return sent, cfg.Progress.Load() - before
	}, noAnswer(cancel, cfg.Timeout))
	defer stopWatching()
	var running sync.WaitGroup
	for _, s := range senders {
		s.clock = began
		running.Go(func() {
			if err := s.run(ctx); err != nil {
				cancel(err)
			}
		})
	}
	running.Wait()
	interrupted := parent.Err()
	if err := context.Cause(ctx); err != nil && interrupted == nil {
		return nil, err
	}
	if interrupted != nil {
		closeAll(senders) // no more acks arrive after this
	}
	r := &Result{
		Workload:    "pub",
		Subject:     cfg.Subject,
		Stream:      name,
		Partitions:  partitions,
		Connections: cfg.Connections,
		InFlight:    cfg.InFlight,
		Batch:       cfg.Batch,
		Size:        cfg.Size,
		Rate:        cfg.Rate,
		From:        "the call to its ack",
	}
	if cfg.Rate > 0 {
		r.From = "the time a record was meant to be sent to its ack"
	}
	collect(r, senders)
	if r.Records == 0 && interrupted != nil {
		return nil, interrupted
	}
	if r.Records == 0 {
		return nil, errors.New(
			"nothing was measured: the run ended during its warm-up; choose a shorter warm-up or a longer run")
	}
	return r, interrupted
}

// closeAll closes all connections at the same time, because each may wait for acks. An entry may be nil.
func closeAll(senders []*sender) {
	var closing sync.WaitGroup
	for _, s := range senders {
		if s != nil {
			closing.Go(func() { _ = s.c.Close() })
		}
	}
	closing.Wait()
}

// collect adds the counts and latencies of all senders to r.
func collect(r *Result, senders []*sender) {
	h := NewHistogram()
	first := int64(-1)
	last := int64(0)
	acks := uint64(0)
	for _, s := range senders {
		h.Add(s.histogram)
		last = max(last, s.lastAckAt)
		acks += s.acks
		if s.measured == 0 {
			continue
		}
		r.Records += s.measured
		if first < 0 || s.firstSentAt < first {
			first = s.firstSentAt
		}
		if r.Voters == 0 || s.quorum < r.Quorum {
			r.Quorum, r.Voters = s.quorum, s.voters
		}
	}
	r.Took = max(time.Duration(last-first), planned(r.Records, r.Rate))
	if acks > 0 { // no rate, and a duration: count the acks of that time, no matter when their records were sent
		cfg := senders[0].cfg
		r.Records = acks
		r.Took = min(time.Duration(last)-cfg.Warmup, cfg.Duration)
	}
	r.Bytes = r.Records * uint64(r.Size)
	r.Latency = h.Latency()
}

// planned returns how long records take at a rate, with the pause after the last one; 0 without a rate.
func planned(records uint64, rate float64) time.Duration {
	p := newPacer(rate, 0, 1)
	return time.Duration(p.due(records))
}

// sender publishes the records of one connection.
type sender struct {
	c        Publisher
	cfg      *PublishConfig
	clock    clock
	pacer    pacer
	timer    *finetimer.Timer // nil without a rate
	window   *window
	values   values
	keys     [][]byte
	firstKey uint64
	subjects []string
	quota    uint64 // number of records to measure; 0: until Duration is over

	firstSentAt int64         // when the first measured record was sent
	sent        atomic.Uint64 // records sent, including the warm-up

	// Only the goroutine that receives acks writes these: the callback goroutine of the client, or the sender itself if
	// it waits for each ack.
	histogram      *Histogram
	measured       uint64     // measured records that are acknowledged
	lastAckAt      int64      // when the last ack arrived, including the warm-up
	acks           uint64     // acks during the measurement, if it has a duration and no rate
	quorum, voters int        // of the measured ack with the smallest quorum
	failed         chan error // has room for one: the first failure
}

func newSender(c Publisher, cfg *PublishConfig, index int) *sender {
	s := &sender{
		c:         c,
		cfg:       cfg,
		window:    newWindow(cfg.InFlight),
		pacer:     newPacer(cfg.Rate, index, cfg.Connections),
		subjects:  subjects(cfg.Subject, cfg.Subjects),
		histogram: NewHistogram(),
		failed:    make(chan error, 1),
	}
	if n := uint64(cfg.Connections); cfg.Records > 0 {
		s.quota = cfg.Records / n
		if uint64(index) < cfg.Records%n {
			s.quota++
		}
	}
	return s
}

func (s *sender) run(ctx context.Context) error {
	if s.cfg.Records > 0 && s.quota == 0 {
		return nil // fewer records than connections
	}
	if s.cfg.InFlight == 1 {
		return s.runSync(ctx)
	}
	return s.runAsync(ctx)
}

// fill makes m record i. Each connection starts at another key, so that they do not all publish to the same partition
// at once.
func (s *sender) fill(m *client.Message, i uint64) {
	m.Subject = s.subjects[i%uint64(len(s.subjects))]
	m.Key = s.keys[(s.firstKey+i)%uint64(len(s.keys))]
	m.Value = s.values.next()
}

// next waits until record i is due. It returns the time from which the latency of the record counts, whether to measure
// the record, and whether the run is over before it.
func (s *sender) next(ctx context.Context, i, measured uint64) (began int64, measure, over bool) {
	if s.pacer.interval > 0 {
		began = s.pacer.due(i)
	} else {
		began = s.clock.now()
	}
	measure = began >= int64(s.cfg.Warmup)
	started := i > 0 || s.pacer.interval > 0 // on a busy machine, a short run can be over before its first record
	quotaReached := s.quota > 0 && measured == s.quota
	timeIsUp := started && s.cfg.Duration > 0 && began >= int64(s.cfg.Warmup+s.cfg.Duration)
	over = quotaReached || timeIsUp
	if s.pacer.interval > 0 && !over {
		s.clock.sleepUntil(ctx, s.timer, began)
	}
	return began, measure, over || ctx.Err() != nil
}

// runSync publishes one record after the other and waits for each ack.
func (s *sender) runSync(ctx context.Context) error {
	var m client.Message
	for i := uint64(0); ; i++ {
		began, measure, over := s.next(ctx, i, s.measured)
		if over {
			return nil
		}
		s.sent.Store(i + 1)
		s.fill(&m, i)
		ack, err := s.c.Publish(ctx, m)
		if err != nil {
			return err
		}
		if measure && s.measured == 0 {
			s.firstSentAt = began
		}
		s.acked(ack, began, measure)
	}
}

// runAsync publishes records with up to InFlight calls without an answer.
func (s *sender) runAsync(ctx context.Context) error {
	w := s.window
	var m client.Message
	sent := uint64(0) // number of measured records
	for i := uint64(0); len(s.failed) == 0; i++ {
		began, measure, over := s.next(ctx, i, sent)
		if over {
			break
		}
		endsWarmup := measure && sent == 0 && i > 0
		if endsWarmup && s.quota > 0 && s.pacer.interval == 0 { // the warm-up must not delay the measured records
			if err := s.awaitAcks(ctx, w); err != nil {
				return err
			}
		}
		p := w.acquire(ctx)
		if p == nil {
			return nil
		}
		if s.pacer.interval == 0 {
			began = s.clock.now() // without a rate, waiting for a free slot is not latency
		}
		p.began = began
		p.measured = measure
		if measure {
			if sent == 0 {
				s.firstSentAt = began
			}
			sent++
		}
		if p.done == nil {
			p.done = s.callback(p)
		}
		s.fill(&m, i)
		s.sent.Store(i + 1)
		if err := s.c.PublishAsync(ctx, m, p.done); err != nil {
			return err
		}
	}
	if len(s.failed) == 0 {
		if err := s.awaitAcks(ctx, w); err != nil {
			return err
		}
	}
	select {
	case err := <-s.failed:
		return err
	default:
		return nil
	}
}

// callback returns the function that takes the answers to the calls that use p.
func (s *sender) callback(p *slot) func(client.Ack, error) {
	return func(ack client.Ack, err error) {
		if err != nil {
			select {
			case s.failed <- err:
			default:
			}
		} else {
			s.acked(ack, p.began, p.measured)
		}
		s.window.release(p)
	}
}

// awaitAcks waits until every published record is answered, or ctx ends.
func (s *sender) awaitAcks(ctx context.Context, w *window) error {
	if err := s.c.Flush(ctx); err != nil && ctx.Err() == nil {
		return err
	}
	w.drain(ctx)
	return nil
}

// acked counts the ack of a record. measure says whether the record is one of the measured ones.
func (s *sender) acked(ack client.Ack, began int64, measure bool) {
	s.cfg.Progress.Add(1)
	s.lastAckAt = s.clock.now()
	sinceWarmup := time.Duration(s.lastAckAt) - s.cfg.Warmup
	countsAcks := s.cfg.Records == 0 && s.cfg.Rate == 0
	if countsAcks && sinceWarmup >= 0 && sinceWarmup < s.cfg.Duration {
		s.acks++
	}
	if !measure {
		return
	}
	s.histogram.Record(time.Duration(s.lastAckAt - began))
	s.measured++
	if s.voters == 0 || ack.Quorum < s.quorum {
		s.quorum, s.voters = ack.Quorum, ack.Voters
	}
}
