package oteltrace_test

import (
	"context"
	"fmt"
	"iter"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"go.opentelemetry.io/otel/propagation"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/tidewire/tidewire/broker/brokertest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/client/go/oteltrace"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

var tracer = sdktrace.NewTracerProvider().Tracer("test")

const (
	otherTrace  = "4bf92f3577b34da6a3ce929d0e0e4736"
	otherParent = "00-" + otherTrace + "-00f067aa0ba902b7-01"
)

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func first[T any](t *testing.T, all iter.Seq2[T, error]) (v T) {
	t.Helper()
	for v, err := range all {
		check(t, err)
		return v
	}
	t.Fatal("nothing came")
	return v
}

// continues checks that the span of a reader is a child of the span in publisher.
func continues(t *testing.T, what string, publisher context.Context, rec client.Record) {
	t.Helper()
	want := trace.SpanContextFromContext(publisher).WithRemote(true)
	_, span := tracer.Start(oteltrace.Context(context.Background(), rec), "read")
	if got := span.(sdktrace.ReadOnlySpan).Parent(); !want.IsValid() || !got.Equal(want) || span.SpanContext().TraceID() != want.TraceID() {
		t.Errorf("%s: the headers are %s; want the span %s of trace %s", what, text(rec), want.SpanID(), want.TraceID())
	}
}

func text(rec client.Record) string {
	var all []string
	for name, value := range rec.Headers() {
		all = append(all, name+"="+string(value))
	}
	return strings.Join(all, " ")
}

func headers(pairs ...string) (all []client.Header) {
	for pair := range slices.Chunk(pairs, 2) {
		all = append(all, client.Header{Name: pair[0], Value: []byte(pair[1])})
	}
	return all
}

// stored publishes a record with headers, and reads it.
func stored(ctx context.Context, t testing.TB, c *client.Client, headers []client.Header) client.Record {
	t.Helper()
	ack, err := c.Publish(ctx, client.Message{Subject: "stored", Headers: headers})
	check(t, err)
	got, err := c.Fetch(ctx, ack.Stream, 0, client.FromOffset(ack.Offset))
	check(t, err)
	return got.Records[0]
}

func TestTraces(t *testing.T) {
	nodes := brokertest.Start(t, brokertest.WithNATS(), brokertest.WithClient(oteltrace.Propagate()))
	c := nodes.Client()
	plain, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	traced := func() context.Context {
		ctx, _ := tracer.Start(plain, "publish")
		return ctx
	}

	t.Run("each way to publish", func(t *testing.T) {
		nodes.CreateStream(t, client.StreamConfig{Name: "ways", KeepLatest: 64})
		var publishers []context.Context // one for each record
		next := func(records int) context.Context {
			ctx := traced()
			publishers = append(publishers, slices.Repeat([]context.Context{ctx}, records)...)
			return ctx
		}
		m, kv := client.Message{Subject: "ways", TTL: time.Hour}, c.KV("ways")
		_, err := c.PublishAt(next(1), m, 0)
		check(t, err)
		_, err = c.Publish(next(1), m)
		check(t, err)
		check(t, c.PublishAsync(next(1), m, nil))
		check(t, c.PublishIf(next(1), m, client.AtOffset(3), nil))
		both := []client.Message{m, {Subject: "ways"}}
		check(t, c.PublishAllAsync(next(2), both, client.Condition{}, nil))
		if both[0].Headers != nil || both[1].Headers != nil {
			t.Errorf("PublishAll changes the messages: %v", both)
		}
		check(t, c.Flush(plain))
		revision, err := kv.Create(next(1), "key", []byte("1"))
		check(t, err)
		_, err = kv.Update(next(1), "key", []byte("2"), revision)
		check(t, err)
		_, err = kv.Put(next(1), "key", []byte("3"))
		check(t, err)
		check(t, kv.Delete(next(1), "key"))
		_, err = kv.Create(next(1), "key", []byte("4")) // so the deletion counts as one
		check(t, err)

		reader, err := c.Consumer(plain, "reader", "ways")
		check(t, err)
		defer reader.Close()
		for i, publisher := range publishers {
			continues(t, fmt.Sprint("record ", i), publisher, first(t, reader.All(plain)))
			check(t, reader.CommitAll(plain))
		}
	})

	t.Run("dead letter and redrive", func(t *testing.T) {
		nodes.CreateStream(t, client.StreamConfig{Name: "dead"})
		publisher := traced()
		_, err := c.Publish(publisher, client.Message{Subject: "jobs.new"})
		check(t, err)
		jobs, err := c.Queue(plain, "workers", "jobs.>", client.DeadLetter("dead.jobs"))
		check(t, err)
		defer jobs.Close()
		job := first(t, jobs.All(plain))
		continues(t, "the job", publisher, job.Record)
		job.Reject("no")

		letters, err := c.Subscribe(plain, "dead.>", client.FromFirst())
		check(t, err)
		defer letters.Close()
		continues(t, "the dead letter", publisher, first(t, letters.All(plain)))

		conn, err := grpc.NewClient(nodes.Address(), grpc.WithTransportCredentials(insecure.NewCredentials()))
		check(t, err)
		defer conn.Close()
		_, err = adminv1.NewConsumerServiceClient(conn).RedriveConsumer(plain, &adminv1.RedriveConsumerRequest{Consumer: "workers"})
		check(t, err)
		if job = first(t, jobs.All(plain)); job.Offset != 0 {
			t.Errorf("after the redrive comes offset %d", job.Offset)
		}
		continues(t, "the job after the redrive", publisher, job.Record)
	})

	t.Run("NATS", func(t *testing.T) {
		nodes.CreateStream(t, client.StreamConfig{Name: "door"})
		nc, err := nats.Connect(nodes.NATSAddress())
		check(t, err)
		defer nc.Close()
		in, err := c.Subscribe(plain, "door.in")
		check(t, err)
		defer in.Close()
		for _, name := range []string{"traceparent", "Traceparent"} {
			publisher, h := traced(), http.Header{}
			propagation.TraceContext{}.Inject(publisher, propagation.HeaderCarrier(h))
			check(t, nc.PublishMsg(&nats.Msg{Subject: "door.in", Header: nats.Header{name: h["Traceparent"]}}))
			continues(t, name, publisher, first(t, in.All(plain)))
		}

		out, err := nc.SubscribeSync("door.out")
		check(t, err)
		check(t, nc.Flush())
		publisher := traced()
		_, err = c.Publish(publisher, client.Message{Subject: "door.out"})
		check(t, err)
		msg, err := out.NextMsgWithContext(plain)
		check(t, err)
		got := propagation.TraceContext{}.Extract(plain, propagation.MapCarrier{"traceparent": msg.Header.Get("traceparent")})
		if !trace.SpanContextFromContext(got).Equal(trace.SpanContextFromContext(publisher).WithRemote(true)) {
			t.Errorf("the NATS client gets %v", msg.Header)
		}
	})

	t.Run("a message with a trace", func(t *testing.T) {
		given := func() []client.Header {
			return headers("a", "1", "Traceparent", otherParent, "TraceState", "old=1", "b", "", "spare", "capacity")
		}
		own, publisher := given(), traced()
		rec := stored(publisher, t, c, own[:4])
		continues(t, "replaced", publisher, rec)
		if got := text(rec); !strings.HasPrefix(got, "a=1 b= traceparent=") || rec.HeaderCount() != 3 {
			t.Errorf("the headers are %s", got)
		}
		if !reflect.DeepEqual(own, given()) {
			t.Errorf("the caller's headers are now %q", own)
		}

		if rec = stored(plain, t, c, own[:4]); text(rec) != "a=1 Traceparent="+otherParent+" TraceState=old=1 b=" {
			t.Errorf("without a span, the headers are %s", text(rec))
		}
		worker, span := tracer.Start(oteltrace.Context(plain, rec), "work")
		continues(t, "passed on", worker, stored(worker, t, c, rec.HeaderList()))
		if got := span.SpanContext(); got.TraceID().String() != otherTrace || got.TraceState().String() != "old=1" {
			t.Errorf("the worker has trace %s and state %s", got.TraceID(), got.TraceState())
		}
	})

	t.Run("malformed", func(t *testing.T) {
		for _, parent := range []string{"", "x", "\xff\x00", otherParent[:54], otherParent + "-more", "ff" + otherParent[2:], strings.ToUpper(otherParent),
			"00-" + strings.Repeat("0", 32) + otherParent[35:], strings.Repeat("-", 100_000)} {
			if rec := stored(plain, t, c, headers("traceparent", parent, "tracestate", "a=1")); oteltrace.Context(plain, rec) != plain {
				t.Errorf("%.60q is taken for a parent", parent)
			}
		}
		for _, tc := range []struct {
			more  []string
			state string
		}{
			{[]string{"tracestate", "\xff=,="}, ""},
			{[]string{"tracestate", strings.Repeat("a=1,", 20_000)}, ""},
			{[]string{"tracestate", "a=1", "Tracestate", "b=2"}, "a=1,b=2"},
			{[]string{"Traceparent", "x"}, ""},
		} {
			rec := stored(plain, t, c, append(headers("traceparent", otherParent), headers(tc.more...)...))
			if got := trace.SpanContextFromContext(oteltrace.Context(plain, rec)); got.TraceID().String() != otherTrace || got.TraceState().String() != tc.state {
				t.Errorf("with %.40q: trace %s, state %q", tc.more, got.TraceID(), got.TraceState())
			}
		}
	})

	t.Run("only when asked", func(t *testing.T) {
		other, err := client.Connect(plain, nodes.Address())
		check(t, err)
		defer other.Close()
		if rec := stored(traced(), t, other, nil); rec.HeaderCount() > 0 {
			t.Errorf("the headers are %s", text(rec))
		}
	})
}
