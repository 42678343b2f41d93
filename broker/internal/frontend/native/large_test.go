package native_test

import (
	"bytes"
	"errors"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

const largeLimit = 3 << 20

func largeClient(t *testing.T, n *node.Node) *client.Client {
	c, err := client.Connect(t.Context(), n.Address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// startLarge returns a node whose bucket a has a small record, a large one with the key k, and a small one.
func startLarge(t *testing.T, size int) (*node.Node, *client.Client, wire.StreamInfo) {
	n := StartNode(t, t.TempDir())
	CreateOn(t, n, catalog.StreamSpec{Name: "a", RecordLimit: largeLimit, KeepLatest: 2})
	c := largeClient(t, n)
	for _, m := range []client.Message{{Key: []byte("before")}, {Key: []byte("k"), Value: make([]byte, size)}, {Key: []byte("after")}} {
		m.Subject = "a"
		if _, err := c.Publish(Short(t), m); err != nil {
			t.Fatal(err)
		}
	}
	return n, c, Connect(t, n).StreamOf("a")
}

func connectWith(t *testing.T, n *node.Node, features wire.Features) *WireClient {
	p, h := Dial(t, n), Hello()
	h.Features = features
	p.Send(h.AppendTo([]byte(wire.Magic), 0))
	p.Recv(wire.OpWelcome)
	return p
}

func wantTooOld(t *testing.T, e wire.Error) {
	t.Helper()
	if e.Retriable() || e.Bits&wire.ErrorEndsCorr == 0 || !strings.Contains(e.Message, "offset 1 is larger than 1 MiB") {
		t.Errorf("got %+v, want the end of the conversation at offset 1", e)
	}
}

// The smaller size needs no memory of its own, and would fit into the client's frames.
func TestOldClientsStopAtALargeRecord(t *testing.T) {
	t.Parallel()
	for _, size := range []int{wire.MaxBatch, largeLimit - 1} {
		n, c, st := startLarge(t, size)
		p := connectWith(t, n, wire.FeatureLatest|wire.FeatureNewest)
		p.Receive(p.Subscribe(wire.Subscribe{Filter: "a", Credit: 64 << 20}), 1)
		wantTooOld(t, p.RecvError(wire.CodeTooLarge))
		for _, q := range []wire.Fetch{{Start: wire.Start{From: wire.FromOffset, Value: 1}, MaxBytes: 1 << 20}, {Latest: 1, Key: "k"}} {
			q.Stream = st.ID
			p.Send(q.AppendTo(nil, p.Next()))
			wantTooOld(t, p.RecvError(wire.CodeTooLarge))
		}

		member := ConnectConsumer(t, n)
		corr := member.Consume(st, 0, "group", "old", Positions("a"))
		member.Reads(corr, 1)
		wantTooOld(t, member.Refused(wire.CodeTooLarge))

		// The worker may finish what it has. The large job then waits for another one, as if it had not been offered.
		worker := ConnectConsumer(t, n)
		corr = worker.Consume(st, 0, "jobs", "old", wire.ConsumerConfig{Kind: wire.KindQueue, Filters: []string{"a"}})
		worker.Delivered(corr, 1)
		worker.Answer(corr, st, 0, 0, 1, wire.OutcomeDone)
		wantTooOld(t, worker.Refused(wire.CodeTooLarge))
		q, err := c.Queue(Short(t), "jobs", "a")
		if err != nil {
			t.Fatal(err)
		}
		for d, err := range q.All(Short(t)) {
			if err != nil || d.Offset != 1 || d.Deliveries != 1 || len(d.Value) != size {
				t.Fatalf("a new worker gets %v, %v", d, err)
			}
			break
		}
	}
}

func TestLargeBatchNeedsAnAnnouncement(t *testing.T) {
	t.Parallel()
	n, _, st := startLarge(t, 1)
	var b wire.Builder
	b.Reset(nil, wire.MaxBatch)
	b.AllowLarge()
	if err := b.Append("a", nil, make([]byte, wire.MaxBatch), nil, 0); err != nil {
		t.Fatal(err)
	}
	batch := b.Finish(0, false)
	announce := func(p *WireClient, corr uint32, record, body int) {
		p.Send(wire.Announce{RecordBytes: uint32(record), BodyBytes: uint32(body)}.AppendTo(nil, corr))
	}
	for _, features := range []wire.Features{0, wire.FeatureLarge} {
		p := connectWith(t, n, features)
		corr, _ := p.Open(st, wire.Open{})
		p.Send(wire.AppendPublish(nil, corr, batch))
		p.RecvError(wire.CodeTooLarge)
		p.RecvEnd()
	}

	p := connectWith(t, n, wire.FeatureLarge)
	corr, _ := p.Open(st, wire.Open{})
	announce(p, corr, largeLimit+1, largeLimit+50)
	if e := p.RecvError(wire.CodeTooLarge); !strings.Contains(e.Message, "max_record_bytes") || n.Memory.LargeIn.Used() > 0 {
		t.Errorf("got %+v, with %d bytes of memory", e, n.Memory.LargeIn.Used())
	}
	announce(p, corr, wire.MaxBatch, len(batch))
	p.Recv(wire.OpContinue)
	p.Send(wire.AppendPublish(nil, corr, batch))
	if acks := p.Acks(corr, 0, 1); acks[0].Offset != 3 {
		t.Errorf("got %+v", acks)
	}

	// The node drops a batch whose producer has ended meanwhile, and keeps the connection.
	announce(p, corr, wire.MaxBatch, len(batch))
	p.Recv(wire.OpContinue)
	p.Send(wire.AppendPublish(wire.AppendEmpty(nil, wire.OpClose, corr), corr, batch))
	p.RecvError(wire.CodeState)
	p.Recv(wire.OpOK)
	p.RecvError(wire.CodeState)
	if Alive(t, p); n.Memory.LargeIn.Used() > 0 {
		t.Errorf("%d bytes stay reserved", n.Memory.LargeIn.Used())
	}
}

func TestGoClientFollowsTheRecordLimit(t *testing.T) {
	t.Parallel()
	n, c, _ := startLarge(t, 1)
	limit := func(bytes wire.RecordLimit) {
		t.Helper()
		if _, err := Operator(n).UpdateStream(t.Context(), "a", catalog.StreamUpdate{RecordLimit: &bytes}, false); err != nil {
			t.Fatal(err)
		}
	}
	value := bytes.Repeat([]byte("large"), 800_000)
	if err := c.PublishAsync(Short(t), client.Message{Subject: "a", Value: value}, nil); !errors.Is(err, client.ErrTooLarge) {
		t.Fatalf("got %v, want a refusal at once", err)
	}
	limit(wire.RecordLimit(len(value) + 1))
	kv := c.KV("a")
	for range 2 {
		if _, err := kv.Put(Short(t), "k", value); err != nil {
			t.Fatal(err)
		}
	}
	if all, err := kv.History(Short(t), "k"); err != nil || len(all) != 2 || !bytes.Equal(all[0].Value, value) || !bytes.Equal(all[1].Value, value) {
		t.Fatalf("the history has %d values, %v", len(all), err)
	}
	if keys, err := kv.Keys(Short(t)); err != nil || len(keys) != 3 {
		t.Fatalf("got the keys %q, %v", keys, err)
	}

	// The client does not know of the lower limit. Only the records above it fail, also from one batch.
	limit(100)
	sizes, results := []int{10, 101, 100, len(value), 10}, make([]error, 5)
	for i, size := range sizes {
		if err := c.PublishAsync(Short(t), client.Message{Subject: "a", Value: value[:size]}, func(_ client.Ack, err error) { results[i] = err }); err != nil {
			results[i] = err
		}
	}
	_ = c.Flush(Short(t)) // the results have its error
	for i, err := range results {
		if errors.Is(err, client.ErrTooLarge) != (sizes[i] > 100) || err != nil && !strings.Contains(err.Error(), "max_record_bytes") {
			t.Errorf("a record of %d bytes: %v", sizes[i], err)
		}
	}
	if got, err := kv.Get(Short(t), "k"); err != nil || !bytes.Equal(got.Value, value) {
		t.Errorf("the stored value has %d bytes, %v", len(got.Value), err)
	}
}
