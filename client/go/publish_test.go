package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

func message(value string) Message { return Message{Subject: "orders.new", Value: []byte(value)} }

// publishing returns a client that has a session for partition 0 of orders. Record 0 is acknowledged at offset 40.
func publishing(t *testing.T, opts ...Option) (*network, *Client, *peer, uint32) {
	t.Helper()
	n := newNetwork(t, "a:1", "b:1")
	c := n.connect("a:1", opts...)
	p := n.accept("a:1")
	first := async(func() (Ack, error) { return c.Publish(t.Context(), message("0")) })
	m := p.metadata(orders(1))
	if m.Select != wire.SelectSubject || m.Name != "orders.new" || !m.Create {
		t.Fatalf("METADATA %+v", m)
	}
	corr, _ := p.open(0)
	p.publish().want(t, 0, "0")
	p.ack(corr, 0, 1, 40)
	r := wait(t, first)
	if r.err != nil || r.value != (Ack{Stream: "orders", Offset: 40, Epoch: 1, Quorum: 1, Voters: 1}) {
		t.Fatalf("%+v, %v", r.value, r.err)
	}
	return n, c, p, corr
}

func TestPublish(t *testing.T) {
	_, c, p, corr := publishing(t)
	r := async(func() (Ack, error) { return c.Publish(t.Context(), message("one")) })
	p.publish().want(t, 1, "one")
	p.ack(corr, 1, 1, 41)
	got := wait(t, r)
	if got.err != nil {
		t.Fatal(got.err)
	}
	if s := got.value.String(); s != "orders/0 offset 41, epoch 1, durable on 1 of 1" {
		t.Error(s)
	}
}

// Records that are published while a batch is in flight travel together in the next batch.
func TestBatchesGrowWithoutTimer(t *testing.T) {
	_, c, p, corr := publishing(t)
	var acks []Ack
	for i := range 5 {
		err := c.PublishAsync(t.Context(), message(fmt.Sprint(i)), func(a Ack, err error) {
			if err != nil {
				t.Error(err)
			}
			acks = append(acks, a)
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	p.publish().want(t, 1, "0")
	p.ack(corr, 1, 1, 41)
	p.publish().want(t, 2, "1", "2", "3", "4")
	flushed := async(func() (int, error) { return 0, c.Flush(t.Context()) })
	p.ack(corr, 2, 4, 50)
	if r := wait(t, flushed); r.err != nil {
		t.Fatal(r.err)
	}
	var offsets []uint64
	for _, a := range acks {
		offsets = append(offsets, a.Offset)
	}
	if fmt.Sprint(offsets) != "[41 50 51 52 53]" {
		t.Error(offsets)
	}
}

// A batch that is large and old does not wait for the answer to the one before.
func TestOverdueBatch(t *testing.T) {
	large := strings.Repeat("x", overdueBytes)
	for name, tc := range map[string]struct {
		value   string
		age     int64
		options []Option
		early   bool
	}{
		"large and old": {large, overdueMillis, nil, true},
		"small":         {"x", overdueMillis, nil, false},
		"young":         {large, -time.Hour.Milliseconds(), nil, false},
		"compressed":    {large, overdueMillis, []Option{WithCompression()}, false},
		"one at a time": {large, overdueMillis, []Option{WithMaxInFlightBatches(1)}, false},
	} {
		t.Run(name, func(t *testing.T) {
			_, c, p, corr := publishing(t, tc.options...)
			publish := func(value string) {
				if err := c.PublishAsync(t.Context(), message(value), nil); err != nil {
					t.Fatal(err)
				}
			}
			publish("1")
			p.publish().want(t, 1, "1")
			publish("2")
			producer := (*c.topology.byName("orders").producers.Load())[0]
			producer.mu.Lock()
			producer.began -= tc.age
			producer.mu.Unlock()
			publish(tc.value)
			publish("4")
			p.ack(corr, 1, 1, 41)
			if tc.early {
				p.publish().want(t, 2, "2", tc.value)
				p.ack(corr, 2, 2, 42)
				p.publish().want(t, 4, "4")
				p.ack(corr, 4, 1, 44)
			} else {
				p.publish().want(t, 2, "2", tc.value, "4")
				p.ack(corr, 2, 3, 42)
			}
		})
	}
}

// A callback may publish.
func TestPublishFromCallback(t *testing.T) {
	_, c, p, corr := publishing(t, WithMaxInFlight(1))
	told := make(chan Ack)
	err := c.PublishAsync(t.Context(), message("1"), func(Ack, error) {
		c.PublishAsync(t.Context(), message("2"), func(a Ack, _ error) { told <- a })
	})
	if err != nil {
		t.Fatal(err)
	}
	p.publish().want(t, 1, "1")
	p.ack(corr, 1, 1, 41)
	p.publish().want(t, 2, "2")
	p.ack(corr, 2, 1, 42)
	if a := wait(t, told); a.Offset != 42 {
		t.Error(a)
	}
}

func TestFullBatchesPipelineAndRangedAcks(t *testing.T) {
	_, c, p, corr := publishing(t, WithMaxBatchRecords(2))
	for i := range 7 {
		if err := c.PublishAsync(t.Context(), message(fmt.Sprint(i)), nil); err != nil {
			t.Fatal(err)
		}
	}
	p.publish().want(t, 1, "0")
	p.publish().want(t, 2, "1", "2")
	p.publish().want(t, 4, "3", "4")
	p.publish().want(t, 6, "5", "6")
	p.ack(corr, 1, 5, 41) // three batches in one range
	p.ack(corr, 6, 2, 90) // split where offsets jump
	if err := c.Flush(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// Flush sends the open batch without waiting for the ack of the batch in flight.
func TestFlushSendsOpenBatch(t *testing.T) {
	_, c, p, corr := publishing(t)
	c.PublishAsync(t.Context(), message("1"), nil)
	c.PublishAsync(t.Context(), message("2"), nil)
	p.publish().want(t, 1, "1")
	flushed := async(func() (int, error) { return 0, c.Flush(t.Context()) })
	p.publish().want(t, 2, "2")
	p.ack(corr, 1, 2, 41)
	if r := wait(t, flushed); r.err != nil {
		t.Fatal(r.err)
	}
}

func TestNodeBoundsInFlight(t *testing.T) {
	n := newNetwork(t, "a:1")
	n.nodes["a:1"].welcome.InFlightBatches = 2
	c := n.connect("a:1", WithMaxBatchRecords(1))
	p := n.accept("a:1")
	go func() {
		for i := range 4 {
			c.PublishAsync(t.Context(), message(fmt.Sprint(i)), nil)
		}
	}()
	p.metadata(orders(1))
	corr, _ := p.open(0)
	p.publish().want(t, 0, "0")
	p.publish().want(t, 1, "1")
	p.ack(corr, 0, 1, 0)
	p.publish().want(t, 2, "2")
	p.ack(corr, 1, 2, 1)
	p.publish().want(t, 3, "3")
	p.ack(corr, 3, 1, 3)
	if err := c.Flush(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// Two partitions share the node's limit for bytes in flight. The second one sends when the first one has its answer.
func TestNodeBoundsBytes(t *testing.T) {
	n := newNetwork(t, "a:1")
	n.nodes["a:1"].welcome.InFlightBytes = wire.MaxBatch
	c := n.connect("a:1")
	p := n.accept("a:1")
	keys := [2][]byte{}
	for i := 0; keys[0] == nil || keys[1] == nil; i++ {
		k := []byte(fmt.Sprint(i))
		keys[wire.PartitionOf("orders.new", k, 2)] = k
	}
	done := async(func() (int, error) {
		for _, k := range keys {
			if err := c.PublishAsync(t.Context(), Message{Subject: "orders.new", Key: k, Value: make([]byte, 700<<10)}, nil); err != nil {
				return 0, err
			}
		}
		return 0, c.Flush(t.Context())
	})
	p.metadata(orders(2))
	p.open(0)
	opened := 1
	for range 2 { // one batch at a time, although both partitions have one
		for {
			f := <-p.in
			if f.Op == wire.OpOpen {
				opened++
				p.send((&wire.Opened{Producer: 99, Epoch: 1}).AppendTo(nil, f.Corr))
				continue
			}
			s := decodeBatch(t, f)
			p.ack(s.corr, 0, 1, 0)
			break
		}
	}
	if r := wait(t, done); r.err != nil || opened != 2 {
		t.Fatal(r.err, opened)
	}
}

func TestRefusedByClient(t *testing.T) {
	_, c, p, _ := publishing(t)
	for _, tc := range []struct {
		name string
		m    Message
		want error
		says string
	}{
		{"empty subject", Message{}, ErrBadName, "is empty"},
		{"wildcard", Message{Subject: "orders.*"}, ErrBadName, "only filters may"},
		{"long subject", Message{Subject: strings.Repeat("x", 256)}, ErrBadName, "limit 255"},
		{"large value", Message{Subject: "orders.new", Value: make([]byte, 1<<20)}, ErrTooLarge, "max_record_bytes"},
		{"header without name", Message{Subject: "orders.new", Headers: []Header{{}}}, ErrMalformed, "1 to 255"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			r := async(func() (Ack, error) { return c.Publish(t.Context(), tc.m) })
			if tc.want == ErrTooLarge { // the limit may have risen
				p.metadata(orders(1))
			}
			err := wait(t, r).err
			if !errors.Is(err, tc.want) || !strings.Contains(err.Error(), tc.says) {
				t.Fatal(err)
			}
			var e *Error
			if tc.want == ErrTooLarge && (!errors.As(err, &e) || e.Value != wire.MaxBatch) {
				t.Fatal(err)
			}
		})
	}
	if err := c.Flush(t.Context()); err != nil {
		t.Fatal("Flush returned an error that Publish had already returned:", err)
	}
}

// A large record gets a batch of its own, whatever WithMaxBatchBytes says.
func TestLargeRecord(t *testing.T) {
	_, c, p, corr := publishing(t, WithMaxBatchBytes(1000))
	large := strings.Repeat("x", 5000)
	c.PublishAsync(t.Context(), message("small"), nil)
	c.PublishAsync(t.Context(), message(large), nil)
	c.PublishAsync(t.Context(), message("after"), nil)
	p.publish().want(t, 1, "small")
	p.publish().want(t, 2, large)
	p.ack(corr, 1, 2, 41)
	p.publish().want(t, 3, "after")
	p.ack(corr, 3, 1, 43)
	if err := c.Flush(t.Context()); err != nil {
		t.Fatal(err)
	}
}

func TestUnknownStream(t *testing.T) {
	n := newNetwork(t, "a:1")
	c := n.connect("a:1")
	p := n.accept("a:1")
	r := async(func() (Ack, error) { return c.Publish(t.Context(), message("x")) })
	f := p.next(wire.OpMetadata)
	p.fail(f.Corr, wire.Error{Code: wire.CodeUnknownStream, Bits: wire.ErrorEndsCorr, Message: "no stream"})
	got := wait(t, r)
	if !errors.Is(got.err, ErrUnknownStream) || errors.Is(got.err, ErrStreamExists) {
		t.Fatal(got.err)
	}
}

// A callback with an error gets an empty Ack.
func TestNoAckWithError(t *testing.T) {
	_, c, p, corr := publishing(t)
	var acks []Ack
	var errs []error
	for range 3 {
		err := c.PublishAsync(t.Context(), message("x"), func(a Ack, err error) { acks, errs = append(acks, a), append(errs, err) })
		if err != nil {
			t.Fatal(err)
		}
	}
	p.publish()
	p.ack(corr, 1, 1, 41)
	p.publish().want(t, 2, "x", "x")
	p.fail(corr, wire.Error{Code: wire.CodeBadBatch, Bits: wire.ErrorOneBatch, Sequence: 2, Message: "no"})
	if err := c.Flush(t.Context()); err == nil {
		t.Error("Flush does not say that two records were refused")
	}
	if len(errs) != 3 || errs[0] != nil || errs[1] == nil || errs[2] == nil || acks[1] != (Ack{}) || acks[2] != (Ack{}) {
		t.Errorf("%+v, %v", acks, errs)
	}
}

// countingConn embeds a socket and has its own Write.
type countingConn struct {
	*net.TCPConn
	written atomic.Int64
}

func (s *countingConn) Write(b []byte) (int, error) {
	s.written.Add(int64(len(b)))
	return s.TCPConn.Write(b)
}

// If a dialer returns a type that embeds a socket, the client uses the Write of this type for everything.
func TestWrappedSocket(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	nc, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	theirs, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer theirs.Close()
	_ = theirs.SetReadDeadline(time.Now().Add(10 * time.Second))
	s := &countingConn{TCPConn: nc.(*net.TCPConn)}
	var o outbox
	o.init(s)
	done := make(chan struct{})
	ran := async(func() (int, error) { return 0, o.run(done) })
	frames := [][]byte{make([]byte, 10), make([]byte, 2*smallFrame), make([]byte, 20), make([]byte, 3*smallFrame)}
	want := int64(0)
	for _, f := range frames {
		o.add(f)
		want += int64(len(f))
	}
	o.writeNow()
	if _, err := io.CopyN(io.Discard, theirs, want); err != nil {
		t.Fatal(err)
	}
	o.add(frames[0]) // a single frame, which writeNow could write by itself
	o.writeNow()
	if _, err := io.CopyN(io.Discard, theirs, int64(len(frames[0]))); err != nil {
		t.Fatal(err)
	}
	if want += int64(len(frames[0])); s.written.Load() != want {
		t.Errorf("%d of %d bytes went through Write", s.written.Load(), want)
	}
	close(done)
	wait(t, ran)
	s.Close()
	o.stop()
}

// If the budget is used up, PublishAsync waits until its context ends or an ack makes room.
func TestPublishAsyncWaitsForRoom(t *testing.T) {
	_, c, p, corr := publishing(t, WithMaxInFlight(100))
	if err := c.PublishAsync(t.Context(), message(strings.Repeat("x", 60)), nil); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancelCause(t.Context())
	reason := errors.New("enough")
	blocked := async(func() (int, error) { return 0, c.PublishAsync(ctx, message("y"), nil) })
	for c.budget.waiterCount.Load() == 0 {
		runtime.Gosched()
	}
	cancel(reason)
	if r := wait(t, blocked); !errors.Is(r.err, reason) {
		t.Fatal(r.err)
	}
	blocked = async(func() (int, error) { return 0, c.PublishAsync(t.Context(), message("z"), nil) })
	for c.budget.waiterCount.Load() == 0 {
		runtime.Gosched()
	}
	p.publish()
	p.ack(corr, 1, 1, 41)
	if r := wait(t, blocked); r.err != nil {
		t.Fatal(r.err)
	}
	p.publish().want(t, 2, "z")
	p.ack(corr, 2, 1, 42)
	if err := c.Flush(t.Context()); err != nil {
		t.Fatal(err)
	}
	if used := c.budget.used.Load(); used != 0 {
		t.Errorf("the budget counts %d bytes, but nothing is in flight", used)
	}
}

func TestCompressionAndMixedSubjects(t *testing.T) {
	_, c, p, corr := publishing(t, WithCompression())
	long := strings.Repeat("to be or not to be ", 100)
	c.PublishAsync(t.Context(), message("0"), nil)
	c.PublishAsync(t.Context(), Message{Subject: "orders.a", Value: []byte(long)}, nil)
	c.PublishAsync(t.Context(), Message{Subject: "orders.b", Value: []byte(long)}, nil)
	p.publish().want(t, 1, "0")
	p.ack(corr, 1, 1, 41)
	s := p.publish().want(t, 2, long, long)
	if len(s.bytes) > len(long) {
		t.Errorf("%d bytes: not compressed", len(s.bytes))
	}
	if fmt.Sprint(s.subject) != "[orders.a orders.b]" {
		t.Error(s.subject)
	}
	p.ack(corr, 2, 2, 42)
	if err := c.Flush(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// If the context ends while the record is in flight, the record may still be stored. The error says both.
func TestPublishContext(t *testing.T) {
	_, c, p, corr := publishing(t)
	ctx, cancel := context.WithCancel(t.Context())
	r := async(func() (Ack, error) { return c.Publish(ctx, message("x")) })
	p.publish().want(t, 1, "x")
	cancel()
	got := wait(t, r)
	if !errors.Is(got.err, context.Canceled) || !errors.Is(got.err, ErrUnknownOutcome) {
		t.Fatal(got.err)
	}
	p.ack(corr, 1, 1, 41)
	if err := c.Flush(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, err := c.Publish(ctx, message("y")); !errors.Is(err, context.Canceled) {
		t.Fatal(err)
	}
}
