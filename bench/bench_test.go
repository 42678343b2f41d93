package bench

import (
	"context"
	"encoding/json"
	"errors"
	"math"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/tidewire/tidewire/bench/internal/finetimer"
	"github.com/tidewire/tidewire/broker"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/proto/wire"
)

// The package gnet starts a pool of goroutines that lives as long as the process.
func TestMain(m *testing.M) {
	goleak.VerifyTestMain(m, goleak.IgnoreAnyFunction("github.com/panjf2000/ants/v2.(*poolCommon).purgeStaleWorkers"),
		goleak.IgnoreAnyFunction("github.com/panjf2000/ants/v2.(*poolCommon).ticktock"),
		goleak.IgnoreAnyFunction("go.opencensus.io/stats/view.(*worker).start"))
}

func startNode(t *testing.T) string {
	t.Helper()
	n, err := broker.Start(t.Context(), broker.Config{Address: "127.0.0.1:0", DataDir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := n.Stop(context.Background()); err != nil {
			t.Errorf("stop: %v", err)
		}
	})
	return n.Addr().String()
}

func TestHistogram(t *testing.T) {
	h, other := NewHistogram(), NewHistogram()
	if h.Latency() != nil {
		t.Error("an empty histogram has a latency")
	}
	for i := range 1000 {
		h.Record(time.Duration(i+1) * time.Microsecond)
	}
	other.Record(time.Hour) // counts as ten minutes
	other.Record(-time.Second)
	h.Add(other)
	l := h.Latency()
	near := func(got, want time.Duration) bool { return got >= want*99/100 && got <= want*101/100 }
	if l.Count != 1002 || !near(l.P50, 500*time.Microsecond) || !near(l.P90, 900*time.Microsecond) || !near(l.P99, 991*time.Microsecond) || !near(l.Max, maxLatency) {
		t.Errorf("latency is %+v", l)
	}
	b, err := json.Marshal(l)
	if err != nil {
		t.Fatal(err)
	}
	var back Latency
	if err := json.Unmarshal(b, &back); err != nil || back != *l {
		t.Errorf("%s reads back as %+v, %v", b, back, err)
	}
}

// The planned send time of a record stays the same when earlier records are late.
func TestPacer(t *testing.T) {
	a, b := newPacer(1000, 0, 2), newPacer(1000, 1, 2)
	for i := range uint64(1000) {
		if got := a.due(i); got != int64(i)*2e6 {
			t.Fatalf("record %d of the first is due at %d", i, got)
		}
		if got := b.due(i); got != int64(i)*2e6+1e6 {
			t.Fatalf("record %d of the second is due at %d", i, got)
		}
	}
	if p := newPacer(0, 0, 1); p.interval != 0 {
		t.Error("flat out has an interval")
	}
}

// The latency of records that the sender could not send in time counts from their planned send time.
func TestLatencyCountsFromTheIntendedTime(t *testing.T) {
	cfg := PublishConfig{Rate: 1000, Connections: 1, Warmup: 5 * time.Millisecond}
	s := newSender(nil, &cfg, 0)
	var err error
	if s.timer, err = finetimer.New(); err != nil {
		t.Fatal(err)
	}
	defer s.timer.Close()
	s.clock = clock{time.Now().Add(-50 * time.Millisecond)} // the run began 50 ms ago, and nothing was sent yet
	for i := range uint64(50) {
		began, measure, over := s.next(t.Context(), i, 0)
		if began != int64(i)*1e6 || measure != (i >= 5) || over {
			t.Fatalf("record %d began at %d, measured %t, over %t", i, began, measure, over)
		}
	}
	began, _, _ := s.next(t.Context(), 60, 0) // due in the future, so next waits
	if now := s.clock.now(); began != 60e6 || now < began {
		t.Errorf("next returned record 60 at %d, before it was due at %d", now, began)
	}
}

func TestWindow(t *testing.T) {
	const slots, calls = 7, 200_000
	w := newWindow(slots)
	inFlight := atomic.Int64{}
	returned := make(chan *slot, slots)
	done := make(chan struct{})
	go func() {
		for p := range returned {
			inFlight.Add(-1)
			w.release(p)
		}
		close(done)
	}()
	for range calls {
		p := w.acquire(t.Context())
		if p == nil {
			t.Fatal("no slot")
		}
		if n := inFlight.Add(1); n > slots {
			t.Fatalf("%d in flight", n)
		}
		returned <- p
	}
	close(returned)
	if !w.drain(t.Context()) {
		t.Error("not drained")
	}
	<-done

	ctx, cancel := context.WithCancel(t.Context())
	w = newWindow(1)
	w.acquire(ctx)
	cancel()
	if w.acquire(ctx) != nil || w.drain(ctx) {
		t.Error("after ctx ended, a slot was acquired or the window drained")
	}
}

func TestPublishAndReplay(t *testing.T) {
	addr := startNode(t)
	var progress atomic.Uint64
	for _, cfg := range []PublishConfig{
		{Records: 10_000, Size: 16},
		{Records: 3_001, Connections: 3, InFlight: 64, Batch: 1},
		{Records: 20, InFlight: 1},
		{Duration: 50 * time.Millisecond, Rate: 2000, Connections: 2},
		{Records: 5_000, Rate: 100_000, Options: []client.Option{client.WithCompression()}},
	} {
		progress.Store(0)
		cfg.Server, cfg.Warmup, cfg.Progress = addr, -1, &progress
		r, err := Publish(t.Context(), cfg)
		if err != nil {
			t.Fatal(err)
		}
		want := cfg.Records
		if want == 0 {
			want = 100
		}
		if r.Records != want || r.Bytes != want*uint64(r.Size) || r.Latency.Count != int64(want) || progress.Load() != want ||
			r.Quorum != 1 || r.Voters != 1 || r.Took <= 0 || r.PerSecond() <= 0 || r.BytesPerSecond() < r.PerSecond() {
			t.Errorf("%+v gave %+v, latency %+v", cfg, r, r.Latency)
		}
		if cfg.Rate == 2000 && (r.Took < 45*time.Millisecond || r.PerSecond() > 2300) {
			t.Errorf("a rate of 2000 gave %v records/s in %v", r.PerSecond(), r.Took)
		}
	}
	const total = 10_000 + 3_001 + 20 + 100 + 5_000
	progress.Store(0)
	r, err := Replay(t.Context(), ReplayConfig{Server: addr, Progress: &progress})
	if err != nil || r.Records != total || r.Gaps != 0 || progress.Load() != total {
		t.Errorf("replay gave %+v, %v, progress %d", r, err, progress.Load())
	}
	if r, err := Replay(t.Context(), ReplayConfig{Server: addr, Filter: ">", Records: 100, Window: 64 << 10}); err != nil || r.Records != 100 {
		t.Errorf("replay of 100 gave %+v, %v", r, err)
	}
}

// stalledConn delivers left bytes and then blocks until it is closed.
type stalledConn struct {
	net.Conn
	left   int
	closed context.Context
	close  context.CancelFunc
}

func (s *stalledConn) Read(b []byte) (int, error) {
	if s.left <= 0 {
		<-s.closed.Done()
		return 0, net.ErrClosed
	}
	n, err := s.Conn.Read(b[:min(len(b), s.left)])
	s.left -= n
	return n, err
}

func (s *stalledConn) Close() error {
	s.close()
	return s.Conn.Close()
}

// A replay ends if no more records arrive.
func TestReplayTimeout(t *testing.T) {
	addr := startNode(t)
	if _, err := Publish(t.Context(), PublishConfig{Server: addr, Records: 50_000, Size: 100, Warmup: -1}); err != nil {
		t.Fatal(err)
	}
	dial := func(ctx context.Context, address string) (net.Conn, error) {
		c, err := new(net.Dialer).DialContext(ctx, "tcp", address)
		if err != nil {
			return nil, err
		}
		s := &stalledConn{Conn: c, left: 2 * wire.DefaultFrameLimit} // at least one whole frame, but not all records
		s.closed, s.close = context.WithCancel(context.Background())
		return s, nil
	}
	// On a busy machine, a short timeout can end the replay before its first record.
	for timeout := 100 * time.Millisecond; timeout < time.Minute; timeout *= 4 {
		var progress atomic.Uint64
		r, err := Replay(t.Context(), ReplayConfig{Server: addr, Timeout: timeout, Progress: &progress, Options: []client.Option{client.WithDialer(dial)}})
		if !errors.Is(err, ErrNoAnswer) {
			t.Fatalf("%+v, %v", r, err)
		}
		if progress.Load() > 0 {
			if r == nil || r.Records < progress.Load() {
				t.Errorf("after %d records the result is %+v", progress.Load(), r)
			}
			return
		}
	}
	t.Error("no record arrives")
}

// On a busy machine, a short run can be over before its sender starts.
func TestLateSenderMeasuresOneRecord(t *testing.T) {
	addr := startNode(t)
	for _, inFlight := range []int{1, 1024} {
		r, err := Publish(t.Context(), PublishConfig{Server: addr, InFlight: inFlight, Warmup: -1, Duration: time.Nanosecond})
		if err != nil || r.Records != 1 || r.Took <= 0 {
			t.Errorf("%d in flight: %+v, %v", inFlight, r, err)
		}
	}
}

// Publish sends the warm-up but does not count it.
func TestWarmup(t *testing.T) {
	addr := startNode(t)
	var progress atomic.Uint64
	r, err := Publish(t.Context(), PublishConfig{Server: addr, Rate: 1000, Warmup: 50 * time.Millisecond, Duration: 50 * time.Millisecond, Progress: &progress})
	if err != nil || r.Records != 50 || progress.Load() != 100 {
		t.Errorf("%+v, %v; %d acknowledged in all", r, err, progress.Load())
	}
}

func TestReplaySkipsUnselectedRecords(t *testing.T) {
	addr := startNode(t)
	c, err := client.Connect(t.Context(), addr)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := c.CreateStream(t.Context(), client.StreamConfig{Name: "s"}); err != nil {
		t.Fatal(err)
	}
	for _, subject := range []string{"s.a", "s.b", "s.b", "s.a", "s.a", "s.b", "s.b"} {
		if _, err := c.Publish(t.Context(), client.Message{Subject: subject}); err != nil {
			t.Fatal(err)
		}
	}
	r, err := Replay(t.Context(), ReplayConfig{Server: addr, Filter: "s.a"})
	if err != nil || r.Gaps != 2 || r.Records != 3 {
		t.Errorf("%+v, %v", r, err)
	}
	if _, err := Replay(t.Context(), ReplayConfig{Server: addr, Filter: "s.c"}); err == nil || !strings.Contains(err.Error(), "no records are stored under s.c") {
		t.Errorf("a filter that selects nothing: %v", err)
	}
}

func TestRoundTrip(t *testing.T) {
	addr := startNode(t)
	for range 2 { // the second run skips the records of the first
		r, err := RoundTrip(t.Context(), RoundTripConfig{Server: addr, Rate: 2000, Warmup: 25 * time.Millisecond, Duration: 100 * time.Millisecond})
		if err != nil {
			t.Fatal(err)
		}
		if r.Records != 200 || r.Latency.Count != 200 || r.Latency.P50 <= 0 || r.Quorum != 1 {
			t.Errorf("%+v, latency %+v", r, r.Latency)
		}
	}
}

func TestRefused(t *testing.T) {
	addr := startNode(t)
	for _, x := range []struct {
		cfg  PublishConfig
		want string
	}{
		{PublishConfig{Connections: -1}, "connections -1"},
		{PublishConfig{InFlight: 1 << 21}, "in flight 2097152"},
		{PublishConfig{Batch: 65536, Size: -1}, "size -1"},
		{PublishConfig{Rate: -1}, "rate -1"},
		{PublishConfig{Subject: "a b", Records: 1}, "space"},
		{PublishConfig{Size: 1 << 20, Records: 10, Warmup: -1}, "max_record_bytes"},
		{PublishConfig{Size: 16<<20 + 1}, "size 16777217"},
	} {
		x.cfg.Server = addr
		if _, err := Publish(t.Context(), x.cfg); err == nil || !strings.Contains(err.Error(), x.want) {
			t.Errorf("%+v: %v", x.cfg, err)
		}
	}
	if _, err := Replay(t.Context(), ReplayConfig{Server: addr, Filter: "nothing.here"}); err == nil || !strings.Contains(err.Error(), "no records") {
		t.Errorf("replay of nothing: %v", err)
	}
	if _, err := Replay(t.Context(), ReplayConfig{Server: addr, Filter: "a..b"}); err == nil {
		t.Error("replay of a bad filter")
	}
	for _, cfg := range []RoundTripConfig{{Size: 8}, {Rate: -1}, {Rate: 2e6}, {Duration: -1}, {Duration: time.Nanosecond}} {
		cfg.Server, cfg.Warmup = addr, -1
		if _, err := RoundTrip(t.Context(), cfg); err == nil {
			t.Errorf("%+v is taken", cfg)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := Publish(ctx, PublishConfig{Server: addr}); !errors.Is(err, context.Canceled) {
		t.Errorf("after cancel: %v", err)
	}
}

func TestMeasureDisk(t *testing.T) {
	dir := t.TempDir()
	d, err := MeasureDisk(dir, 4<<10)
	if err != nil || d.Latency.Count < 10 || d.Latency.P50 <= 0 || d.Bytes != 4096 {
		t.Errorf("%+v, %v", d, err)
	}
	if _, err := MeasureDisk(dir+"/missing", 4<<10); err == nil {
		t.Error("a missing directory was measured")
	}
}

func BenchmarkWindow(b *testing.B) {
	w := newWindow(1024)
	b.ReportAllocs()
	for b.Loop() {
		w.release(w.acquire(b.Context()))
	}
}

func BenchmarkHistogram(b *testing.B) {
	h := NewHistogram()
	b.ReportAllocs()
	d := time.Duration(0)
	for b.Loop() {
		h.Record(d)
		if d += 977; d > time.Second {
			d = 0
		}
	}
}

// untilProgress returns a counter for a workload, and a context that ends after the workload has counted a record.
func untilProgress(t *testing.T) (context.Context, *atomic.Uint64) {
	ctx, cancel := context.WithCancel(t.Context())
	progress := new(atomic.Uint64)
	go func() {
		defer cancel()
		tick := time.NewTicker(time.Millisecond)
		defer tick.Stop()
		for progress.Load() == 0 && ctx.Err() == nil {
			<-tick.C
		}
	}()
	return ctx, progress
}

// A workload that ends early, for example after Ctrl-C, returns what it has measured.
func TestInterrupted(t *testing.T) {
	address := startNode(t)
	ctx, progress := untilProgress(t)
	r, err := Publish(ctx, PublishConfig{Server: address, Warmup: -1, Duration: time.Minute, Progress: progress})
	if !errors.Is(err, context.Canceled) || r == nil || r.Records == 0 || r.Took <= 0 || r.Latency == nil || r.Stream != "bench" {
		t.Errorf("pub: %+v, %v", r, err)
	}
	ctx, progress = untilProgress(t)
	r, err = RoundTrip(ctx, RoundTripConfig{Server: address, Warmup: -1, Duration: time.Minute, Progress: progress})
	if !errors.Is(err, context.Canceled) || r == nil || r.Records == 0 || r.Took <= 0 || r.Latency == nil {
		t.Errorf("rtt: %+v, %v", r, err)
	}
}

// steadyBroker acknowledges one record each millisecond, however many are in flight.
type steadyBroker struct {
	Publisher
	queue chan func(client.Ack, error)
	done  sync.WaitGroup
}

func (s *steadyBroker) PublishAsync(_ context.Context, _ client.Message, done func(client.Ack, error)) error {
	s.done.Add(1)
	s.queue <- done
	return nil
}

func (s *steadyBroker) Flush(context.Context) error { s.done.Wait(); return nil }
func (s *steadyBroker) Close() error                { close(s.queue); return nil }

func (s *steadyBroker) run() {
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for done := range s.queue {
		<-tick.C
		done(client.Ack{}, nil)
		s.done.Done()
	}
}

// The measured rate is that of the broker. It does not depend on how much of the warm-up the broker still has to store, or on how
// much is in flight at the end.
func TestRateOfBroker(t *testing.T) {
	for _, cfg := range []PublishConfig{
		{Duration: time.Second},
		{Records: 1000},
		{Duration: time.Second, Connections: 2}, // each with a broker of its own
	} {
		synctest.Test(t, func(t *testing.T) {
			cfg.InFlight, cfg.Warmup = 500, 100*time.Millisecond
			cfg.Dial = func(context.Context) (Publisher, error) {
				s := &steadyBroker{queue: make(chan func(client.Ack, error), cfg.InFlight)}
				go s.run()
				return s, nil
			}
			r, err := Publish(t.Context(), cfg)
			if err != nil {
				t.Fatal(err)
			}
			if want := 1000 * float64(max(1, cfg.Connections)); math.Abs(r.PerSecond()-want) > 2*want/1000 {
				t.Errorf("%d records in %v: %.0f a second, not %.0f", r.Records, r.Took, r.PerSecond(), want)
			}
		})
	}
}

func TestLowRateIsNotOverstated(t *testing.T) {
	s := newSender(nil, &PublishConfig{Rate: 1, Connections: 1}, 0)
	s.measured, s.lastAckAt = 2, int64(time.Second+time.Millisecond)
	r := &Result{Rate: 1}
	if collect(r, []*sender{s}); r.PerSecond() != 1 {
		t.Errorf("%d records in %v", r.Records, r.Took)
	}
}

func TestNoWaitForARecordAfterTheEnd(t *testing.T) {
	s := newSender(nil, &PublishConfig{Rate: 1e-12, Connections: 1, Duration: time.Second}, 0)
	s.clock = clock{time.Now()} // s has no timer, so it cannot wait
	if _, _, over := s.next(t.Context(), 1, 1); !over {
		t.Error("the run continues")
	}
}
