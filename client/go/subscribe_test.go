package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// subscription returns a client with a subscription to orders.> from the first record. corr is its conversation.
func subscription(t *testing.T, opts ...SubscribeOption) (n *network, s *Subscription, p *peer, corr uint32) {
	t.Helper()
	n = newNetwork(t, "a:1")
	c := n.connect("a:1")
	p = n.accept("a:1")
	s, corr = subscribed(t, c, p, opts...)
	return n, s, p, corr
}

func subscribed(t *testing.T, c *Client, p *peer, opts ...SubscribeOption) (*Subscription, uint32) {
	t.Helper()
	r := async(func() (*Subscription, error) {
		return c.Subscribe(t.Context(), "orders.>", append([]SubscribeOption{FromFirst()}, opts...)...)
	})
	p.metadata(orders(2))
	corr, _ := p.subscribe()
	got := wait(t, r)
	if got.err != nil {
		t.Fatal(got.err)
	}
	return got.value, corr
}

// read iterates until it has n records or errors. It returns them as text.
func read(t *testing.T, s *Subscription, n int) []string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var got []string
	for rec, err := range s.All(ctx) {
		var e *Error
		switch {
		case errors.As(err, &e):
			got = append(got, fmt.Sprintf("%s %d", e.Code, e.Value))
		case err != nil:
			got = append(got, err.Error())
		default:
			got = append(got, fmt.Sprintf("%d/%d=%s", rec.Partition, rec.Offset, rec.Value))
		}
		if len(got) == n {
			break
		}
	}
	return got
}

func wantRecords(t *testing.T, got []string, want ...string) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Fatalf("got  %v\nwant %v", got, want)
	}
}

func positionsOf(s *Subscription) string {
	var b strings.Builder
	for _, p := range s.Positions() {
		fmt.Fprintf(&b, "%s/%d@%d ", p.Stream, p.Partition, p.Offset)
	}
	return b.String()
}

func TestSubscribe(t *testing.T) {
	_, s, p, corr := subscription(t)
	var b wire.Builder
	b.Reset(nil, wire.MaxBatch)
	b.Append("orders.new", []byte("k"), []byte("v"), []wire.Header{{Name: []byte("a"), Value: []byte("1")}, {Name: []byte("b"), Value: []byte("2")}}, 1234)
	p.send(recordsFrame(corr, 1, 40, 41, b.Finish(0, false)))
	for rec, err := range s.All(t.Context()) {
		if err != nil {
			t.Fatal(err)
		}
		if rec.Stream != "orders" || rec.StreamID() != 7 || rec.Subject != "orders.new" || rec.Partition != 1 || rec.Offset != 40 || rec.Epoch != 3 ||
			string(rec.Key) != "k" || string(rec.Value) != "v" || rec.Time().UnixMilli() != 1234 || rec.Stored().UnixMilli() != 5000 {
			t.Errorf("%+v", rec)
		}
		if list := rec.HeaderList(); len(list) != 2 || list[1].Name != "b" || string(list[1].Value) != "2" {
			t.Errorf("headers %v", list)
		}
		clone := rec.Clone()
		overwrite(rec)
		for _, r := range []Record{clone, clone.Clone()} {
			var headers []string
			for name, value := range r.Headers() {
				headers = append(headers, name+"="+string(value))
			}
			v, ok := r.Header("b")
			_, none := r.Header("c")
			if fmt.Sprint(headers) != "[a=1 b=2]" || r.HeaderCount() != 2 || string(v) != "2" || !ok || none || string(r.Key) != "k" || string(r.Value) != "v" {
				t.Errorf("%v %s", headers, v)
			}
		}
		break
	}
}

// overwrite does to a record what the client does when a lent record ends.
func overwrite(r Record) {
	for _, b := range [][]byte{r.Key, r.Value} {
		for i := range b {
			b[i] = 0
		}
	}
	for _, value := range r.Headers() {
		for i := range value {
			value[i] = 0
		}
	}
}

// Records that a program keeps do not change, whatever arrives later. With LentRecords, this holds for their clones.
func TestRecordsAreKept(t *testing.T) {
	for _, lent := range []bool{false, true} {
		t.Run(fmt.Sprintf("lent=%t", lent), func(t *testing.T) {
			var opts []SubscribeOption
			if lent {
				opts = append(opts, LentRecords())
			}
			_, s, p, corr := subscription(t, opts...)
			const records = 400
			long := strings.Repeat("x", 300)
			value := func(i int) string { return fmt.Sprintf("%d %s", i, long) }
			go func() {
				for base := 0; base < records; base += 100 {
					var b wire.Builder
					b.Reset(nil, wire.MaxBatch)
					for i := range 100 {
						v := []byte(value(base + i))
						b.Append("orders.new", v, v, []wire.Header{{Name: []byte("h"), Value: v}}, 1)
					}
					p.send(recordsFrame(corr, 0, uint64(base), uint64(base+100), b.Finish(0, base%200 == 0)))
				}
			}()
			var kept []Record
			for rec, err := range s.All(t.Context()) {
				if err != nil {
					t.Fatal(err)
				}
				if lent {
					rec = rec.Clone()
				}
				if kept = append(kept, rec); len(kept) == records {
					break
				}
			}
			for range s.All(canceled(t)) { // go past the last record
			}
			for i, rec := range kept {
				header, _ := rec.Header("h")
				if want := value(i); string(rec.Key) != want || string(rec.Value) != want || string(header) != want {
					t.Fatalf("record %d is %.20q, %.20q, %.20q", i, rec.Key, rec.Value, header)
				}
			}
		})
	}
}

func canceled(t *testing.T) context.Context {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	return ctx
}

// One subscription reads batches of every kind: plain, mixed, compressed and filtered ones,
// several in a run, and several runs in a frame. One frame has no records, but moves the position.
func TestBatchShapes(t *testing.T) {
	_, s, p, corr := subscription(t)
	mixed := func(zstd bool, values ...string) []byte {
		var b wire.Builder
		b.Reset(nil, wire.MaxBatch)
		for i, v := range values {
			b.Append(fmt.Sprintf("orders.%d", i), nil, []byte(v), nil, 1)
		}
		return b.Finish(0, zstd)
	}
	long := strings.Repeat("z", 1000)
	filtered := func(keep ...string) []byte {
		b, err := wire.ParseBatch(newBatch("a", "b", "c", "d", "e"))
		if err != nil {
			t.Fatal(err)
		}
		raw, _ := b.Raw(nil)
		out, err := wire.AppendFiltered(nil, &b, raw, func(r *wire.Record) bool { return slices.Contains(keep, string(r.Value)) })
		if err != nil {
			t.Fatal(err)
		}
		return out
	}
	p.send(recordsFrame(corr, 0, 0, 7, newBatch("0", "1"), mixed(false, "2", "3"), mixed(true, long, long), newBatch("6")))
	p.send(recordsFrame(corr, 0, 7, 13, filtered("b", "d"), newBatch("12")))
	p.send(recordsFrame(corr, 0, 0, 20))
	p.send(recordsFrame(corr, 1, 5, 6, newBatch("x")))
	wantRecords(t, read(t, s, 11), "0/0=0", "0/1=1", "0/2=2", "0/3=3", "0/4="+long, "0/5="+long, "0/6=6", "0/8=b", "0/10=d", "0/12=12", "1/5=x")
	if got := positionsOf(s); got != "orders/0@20 orders/1@6 " {
		t.Error(got)
	}
}

// If a batch begins before the requested position, the subscription skips its first records.
func TestMidBatch(t *testing.T) {
	n := newNetwork(t, "a:1")
	c := n.connect("a:1")
	p := n.accept("a:1")
	for _, tc := range []struct {
		name string
		opt  SubscribeOption
	}{
		{"offset", FromOffset(2)},
		{"positions", FromPositions([]Position{{StreamID: 7, Partition: 0, Offset: 2}})},
	} {
		t.Run(tc.name, func(t *testing.T) {
			r := async(func() (*Subscription, error) { return c.Subscribe(t.Context(), "orders.>", tc.opt) })
			p.metadata(orders(1))
			corr, m := p.subscribe()
			s := wait(t, r).value
			if m.Start.From != wire.FromFirst || fmt.Sprint(m.Positions) != "[{7 0 2}]" {
				t.Errorf("SUBSCRIBE %+v", m)
			}
			p.send(recordsFrame(corr, 0, 0, 4, newBatch("0", "1", "2", "3")))
			wantRecords(t, read(t, s, 2), "0/2=2", "0/3=3")
			s.Close()
			p.next(wire.OpUnsub)
		})
	}
}

// If a program leaves an iteration in the middle of a batch or frame,
// the next iteration continues without losing or repeating a record.
func TestIterateAgain(t *testing.T) {
	_, s, p, corr := subscription(t)
	p.send(recordsFrame(corr, 0, 0, 4, newBatch("0", "1", "2"), newBatch("3")))
	for i := range 4 {
		wantRecords(t, read(t, s, 1), fmt.Sprintf("0/%d=%d", i, i))
		if got, want := positionsOf(s), fmt.Sprintf("orders/0@%d orders/1@0 ", i+1); got != want {
			t.Fatalf("%s, want %s", got, want)
		}
	}
}

// A connection is lost when some frames are delivered, some wait, and one is half read. The new
// subscription continues after the last record that arrived, and the iteration yields every record once.
func TestResume(t *testing.T) {
	n, s, p, corr := subscription(t)
	p.send(recordsFrame(corr, 0, 0, 3, newBatch("0", "1", "2")))
	p.send(recordsFrame(corr, 1, 0, 2, newBatch("0", "1")))
	wantRecords(t, read(t, s, 2), "0/0=0", "0/1=1")
	arrived(t, s, 1, 2)
	p.hangUp()
	p = n.accept("a:1")
	corr, m := p.subscribe()
	slices.SortFunc(m.Positions, func(a, b wire.Position) int { return int(a.Partition) - int(b.Partition) })
	if fmt.Sprint(m.Positions) != "[{7 0 3} {7 1 2}]" {
		t.Fatalf("SUBSCRIBE %+v", m)
	}
	if m.Credit >= defaultWindow {
		t.Errorf("credit %d does not count the records that wait in the client", m.Credit)
	}
	p.send(recordsFrame(corr, 0, 2, 5, newBatch("2", "3", "4"))) // a batch that begins before the position
	wantRecords(t, read(t, s, 5), "0/2=2", "1/0=0", "1/1=1", "0/3=3", "0/4=4")
}

// arrived waits until all records below next have arrived from a partition.
func arrived(t *testing.T, s *Subscription, partition uint32, next uint64) {
	t.Helper()
	deadline := time.Now().Add(10 * time.Second)
	for {
		s.mu.Lock()
		have := s.received[partitionKey{7, partition}]
		s.mu.Unlock()
		if have >= next {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("records below %d arrived, want %d", have, next)
		}
		runtime.Gosched()
	}
}

func TestCredit(t *testing.T) {
	frame := recordsFrame(0, 0, 0, 2, newBatch("0", "1"))
	size := len(frame)
	n := newNetwork(t, "a:1")
	c := n.connect("a:1")
	p := n.accept("a:1")
	r := async(func() (*Subscription, error) {
		return c.Subscribe(t.Context(), "orders.>", FromFirst(), Window(4*size))
	})
	p.metadata(orders(1))
	corr, m := p.subscribe()
	if m.Credit != uint64(4*size) {
		t.Fatalf("credit %d, want %d", m.Credit, 4*size)
	}
	s := wait(t, r).value
	for i := range uint64(4) {
		p.send(recordsFrame(corr, 0, 2*i, 2*i+2, newBatch("0", "1")))
	}
	// A frame is consumed when the iteration goes past its last record.
	read(t, s, 5)
	credit := func() uint64 {
		var m wire.Credit
		if err := m.Decode(p.next(wire.OpCredit).Body); err != nil {
			t.Fatal(err)
		}
		return m.Bytes
	}
	if got := credit(); got != uint64(2*size) {
		t.Fatalf("CREDIT %d, want %d", got, 2*size)
	}
	read(t, s, 3)
	p.send(recordsFrame(corr, 0, 8, 10, newBatch("0", "1")))
	read(t, s, 1)
	if got := credit(); got != uint64(2*size) {
		t.Fatalf("CREDIT %d, want %d", got, 2*size)
	}
	// A node that sends without credit breaks the protocol, so the client closes the connection.
	for i := range uint64(5) {
		p.send(recordsFrame(corr, 0, 10+2*i, 12+2*i, newBatch("0", "1")))
	}
	<-p.gone
}

// All subscriptions on a connection share the node's limit.
func TestCreditLimit(t *testing.T) {
	n := newNetwork(t, "a:1")
	n.nodes["a:1"].welcome.CreditLimit = 1000
	c := n.connect("a:1")
	p := n.accept("a:1")
	r := async(func() (*Subscription, error) { return c.Subscribe(t.Context(), "a", FromFirst(), Window(600)) })
	p.metadata()
	if _, m := p.subscribe(); m.Credit != 600 {
		t.Error(m.Credit)
	}
	first := wait(t, r).value
	r = async(func() (*Subscription, error) { return c.Subscribe(t.Context(), "b", FromFirst(), Window(600)) })
	p.metadata()
	if _, m := p.subscribe(); m.Credit != 400 {
		t.Error(m.Credit)
	}
	wait(t, r)
	r = async(func() (*Subscription, error) { return c.Subscribe(t.Context(), "c", FromFirst()) })
	p.metadata() // where to begin
	p.metadata() // at which node
	if got := wait(t, r); !errors.Is(got.err, ErrLimit) || !strings.Contains(got.err.Error(), "1000 bytes") {
		t.Fatal(got.err)
	}
	first.Close()
	p.next(wire.OpUnsub)
	r = async(func() (*Subscription, error) { return c.Subscribe(t.Context(), "c", FromFirst()) })
	p.metadata()
	if _, m := p.subscribe(); m.Credit != 600 {
		t.Error(m.Credit)
	}
	wait(t, r)
}

// An error that does not end the subscription comes in its place between the records.
func TestErrorsBetweenRecords(t *testing.T) {
	_, s, p, corr := subscription(t)
	p.send(recordsFrame(corr, 0, 0, 1, newBatch("0")))
	p.fail(corr, wire.Error{Code: wire.CodeOffsetRange, Value: 5})
	p.send(recordsFrame(corr, 0, 5, 6, newBatch("5")))
	p.fail(corr, wire.Error{Code: wire.CodeDataLoss, Value: 9})
	p.send(recordsFrame(corr, 0, 9, 10, newBatch("9")))
	wantRecords(t, read(t, s, 5), "0/0=0", "OFFSET_RANGE 5", "0/5=5", "DATA_LOSS 9", "0/9=9")
	p.fail(corr, wire.Error{Code: wire.CodeOffsetRange, Value: 3, Bits: wire.ErrorEndsCorr})
	wantRecords(t, read(t, s, 2), "OFFSET_RANGE 3")
	wantRecords(t, read(t, s, 2), "OFFSET_RANGE 3")
}

// After a retriable error that ends the subscription, the client subscribes again.
func TestSubscriptionEndedForNow(t *testing.T) {
	_, s, p, corr := subscription(t)
	p.send(recordsFrame(corr, 0, 0, 1, newBatch("0")))
	p.fail(corr, wire.Error{Code: wire.CodeOverloaded, Bits: wire.ErrorEndsCorr | wire.ErrorRetriable, RetryAfter: time.Millisecond})
	corr, m := p.subscribe()
	if fmt.Sprint(m.Positions) != "[{7 0 1}]" {
		t.Fatalf("SUBSCRIBE %+v", m)
	}
	p.send(recordsFrame(corr, 0, 1, 2, newBatch("1")))
	wantRecords(t, read(t, s, 2), "0/0=0", "0/1=1")
}

// The client notices a flipped bit in a batch, and requests damaged
// records again. From the second time on, the iteration also yields an error.
func TestDamage(t *testing.T) {
	_, s, p, corr := subscription(t)
	good := newBatch("2", "3")
	bad := slices.Clone(good)
	bad[len(bad)-1] ^= 1
	p.send(recordsFrame(corr, 0, 0, 4, newBatch("0", "1"), bad))
	p.send(recordsFrame(corr, 0, 4, 5, newBatch("4")))
	got := async(func() ([]string, error) { return read(t, s, 6), nil })
	for i := range 3 {
		p.next(wire.OpUnsub)
		var m wire.Subscribe
		corr, m = p.subscribe()
		if fmt.Sprint(m.Positions) != "[{7 0 2}]" {
			t.Fatalf("SUBSCRIBE %+v", m)
		}
		if i < 2 {
			p.send(recordsFrame(corr, 0, 0, 4, newBatch("0", "1"), bad))
		} else {
			p.send(recordsFrame(corr, 0, 0, 4, newBatch("0", "1"), good))
		}
	}
	p.send(recordsFrame(corr, 0, 4, 5, newBatch("4")))
	wantRecords(t, wait(t, got).value, "0/0=0", "0/1=1", "BAD_CHECKSUM 0", "BAD_CHECKSUM 0", "0/2=2", "0/3=3")
	wantRecords(t, read(t, s, 1), "0/4=4")
}

// If the checksum of a batch is right but its records do not decode, the iteration yields an error and skips the batch.
func TestUnreadableBatch(t *testing.T) {
	_, s, p, corr := subscription(t)
	b := &batch{buf: append(make([]byte, wire.HeaderBytes), newBatch("1", "2", "3")...)}
	b.buf[len(b.buf)-5] = 0x7f // the length of the last record
	b.renumber(1)              // writes the checksum again
	p.send(recordsFrame(corr, 0, 0, 5, newBatch("0"), b.buf[wire.HeaderBytes:], newBatch("4")))
	wantRecords(t, read(t, s, 5), "0/0=0", "0/1=1", "0/2=2", "MALFORMED 0", "0/4=4")
}

func TestSubscriptionEnds(t *testing.T) {
	_, s, p, corr := subscription(t)
	p.send(recordsFrame(corr, 0, 0, 3, newBatch("0", "1", "2")))
	ctx, cancel := context.WithCancelCause(t.Context())
	defer cancel(nil)
	var got []string
	for rec, err := range s.All(ctx) {
		if err != nil {
			got = append(got, err.Error())
			continue
		}
		got = append(got, string(rec.Value))
		if rec.Offset == 1 {
			for _, err := range s.All(ctx) {
				got = append(got, err.Error())
			}
		}
		if rec.Offset == 2 {
			cancel(errors.New("enough"))
		}
	}
	wantRecords(t, got, "0", "1", errIterating.Error(), "2", "enough")
	stop := errors.New("stop")
	p.send(recordsFrame(corr, 0, 3, 5, newBatch("3", "4")))
	if err := s.Each(t.Context(), func(Record) error { return stop }); err != stop {
		t.Fatal(err)
	}
	for _, err := range s.All(t.Context()) {
		if s.Close(); err != nil && !errors.Is(err, ErrSubscriptionClosed) {
			t.Fatal(err)
		}
	}
	p.next(wire.OpUnsub)
	if err := s.Each(t.Context(), func(Record) error { return nil }); !errors.Is(err, ErrSubscriptionClosed) {
		t.Fatal(err)
	}
	if got := positionsOf(s); got != "orders/0@5 orders/1@0 " {
		t.Error(got)
	}
}

func TestSubscribeRefused(t *testing.T) {
	n := newNetwork(t, "a:1")
	c := n.connect("a:1")
	p := n.accept("a:1")
	for _, filter := range []string{"", "a..b", "a.>.b", "a b"} {
		if _, err := c.Subscribe(t.Context(), filter); !errors.Is(err, ErrBadName) {
			t.Errorf("%q: %v", filter, err)
		}
	}
	if _, err := c.Subscribe(t.Context(), "a", Window(0)); err == nil {
		t.Error("a window of 0")
	}
	r := async(func() (*Subscription, error) { return c.Subscribe(t.Context(), "a", FromFirst()) })
	p.metadata()
	f := p.nextSubscribe()
	p.fail(f.Corr, wire.Error{Code: wire.CodeDenied, Bits: wire.ErrorEndsCorr})
	if got := wait(t, r); !errors.Is(got.err, ErrDenied) {
		t.Fatal(got.err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	r = async(func() (*Subscription, error) { return c.Subscribe(ctx, "a", FromFirst()) })
	p.metadata()
	p.nextSubscribe()
	cancel()
	if got := wait(t, r); !errors.Is(got.err, context.Canceled) {
		t.Fatal(got.err)
	}
	p.next(wire.OpUnsub)
}

// keeper is a handler that keeps each buffer and frees it at once.
type keeper struct {
	next chan *buffer // the buffer that the pool returns after that
}

func (k keeper) frame(cn *conn, f wire.Frame, own *buffer) error {
	cn.bufferKept = true
	size := len(own.b)
	own.free()
	k.next <- getBuffer(size)
	return nil
}

func (keeper) lost(*conn, error) {}

// A buffer has one owner at a time: the handler that keeps it, and after that the next caller of getBuffer.
func TestBuffersHaveOneOwner(t *testing.T) {
	n := newNetwork(t, "a:1")
	c := n.connect("a:1")
	p := n.accept("a:1")
	cn, err := c.main(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	k := keeper{make(chan *buffer, 64)}
	cn.mu.Lock()
	corr, err := cn.openLocked(k)
	cn.mu.Unlock()
	if err != nil {
		t.Fatal(err)
	}
	frame := recordsFrame(corr, 0, 0, 1, newBatch(strings.Repeat("x", 100_000)))
	have := map[*buffer]bool{}
	for range cap(k.next) {
		p.send(frame)
		own := wait(t, k.next)
		if have[own] {
			t.Fatal("one buffer has two owners")
		}
		have[own] = true
	}
}

func TestPositionsAsJSON(t *testing.T) {
	in := []Position{{Stream: "orders", StreamID: 7, Partition: 1, Offset: 41}}
	b, err := json.Marshal(in)
	if err != nil || string(b) != `[{"stream":"orders","stream_id":7,"partition":1,"offset":41}]` {
		t.Fatal(string(b), err)
	}
}

// If records of an unknown stream arrive, the client asks for the stream's name.
func TestStreamNameIsRequested(t *testing.T) {
	n := newNetwork(t, "a:1")
	c := n.connect("a:1")
	p := n.accept("a:1")
	r := async(func() (*Subscription, error) { return c.Subscribe(t.Context(), ">", FromFirst()) })
	p.metadata()
	corr, _ := p.subscribe()
	s := wait(t, r).value
	p.send(recordsFrame(corr, 0, 0, 1, newBatch("0")))
	got := async(func() ([]string, error) { return read(t, s, 1), nil })
	p.metadata(orders(1))
	wait(t, got)
	if got := positionsOf(s); got != "orders/0@1 " {
		t.Error(got)
	}
}
