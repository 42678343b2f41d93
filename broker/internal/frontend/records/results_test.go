package records_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/client/go/grpcbalance"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/sources"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// books is a node with the streams jobs and ledger, and a clock that the test advances.
type books struct {
	logv1.LogServiceClient
	t      *testing.T
	node   *node.Node
	ledger *catalog.Stream
	ahead  atomic.Int64
}

func startBooks(t *testing.T, partitions int, change ...func(*env.Config)) *books {
	b := &books{t: t}
	b.node = StartNode(t, t.TempDir(), append(change, func(c *env.Config) {
		c.Clock = func() time.Time { return time.Now().Add(time.Duration(b.ahead.Load())) }
	})...)
	CreateOn(t, b.node, catalog.StreamSpec{Name: "jobs"})
	b.ledger = CreateOn(t, b.node, catalog.StreamSpec{Name: "ledger", Partitions: uint32(partitions)})
	b.LogServiceClient = LogClient(t, b.node)
	return b
}

func produce(t *testing.T, c logv1.LogServiceClient, m *logv1.Message) (*logv1.Ack, error) {
	r, err := c.Produce(Short(t), &logv1.ProduceRequest{Message: m})
	return r.GetAck(), err
}

// produceAll publishes in one ProduceStream, and returns the acks in the order of the messages.
func produceAll(t *testing.T, c logv1.LogServiceClient, messages ...*logv1.Message) (acks []*logv1.Ack, _ error) {
	call, err := c.ProduceStream(Short(t))
	if err != nil {
		t.Fatal(err)
	}
	_ = call.Send(&logv1.ProduceStreamRequest{Messages: messages}) // Recv has the error
	_ = call.CloseSend()
	for err == nil {
		var r *logv1.ProduceStreamResponse
		r, err = call.Recv()
		acks = append(acks, r.GetAcks()...)
	}
	slices.SortFunc(acks, func(a, b *logv1.Ack) int { return int(a.Message) - int(b.Message) })
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return acks, err
}

// store publishes messages, and checks which of them are duplicates.
func (b *books) store(duplicates []bool, messages ...*logv1.Message) {
	b.t.Helper()
	acks, err := produceAll(b.t, b, messages...)
	var got []bool
	for _, a := range acks {
		got = append(got, a.Duplicate)
	}
	if err != nil || !slices.Equal(got, duplicates) {
		b.t.Fatalf("the duplicates are %v, want %v: %v", got, duplicates, err)
	}
}

// passWindow makes the partition of the ledger that gets records without a key forget all ids.
func (b *books) passWindow() {
	b.t.Helper()
	probe := &logv1.Message{Subject: "ledger", Id: "probe"}
	b.store([]bool{false}, probe)
	for range 130 {
		b.ahead.Add(int64(time.Second))
		ProduceTo(b.t, b, "ledger", "")
	}
	b.store([]bool{false}, probe)
}

// want checks the values in the first partition of the ledger.
func (b *books) want(values ...string) {
	b.t.Helper()
	got := slices.DeleteFunc(FetchAll(b.t, b.node, b.ledger), func(v string) bool { return v == "" })
	if !slices.Equal(got, values) {
		b.t.Errorf("the ledger has %q, want %q", got, values)
	}
}

func wantRefusal(t *testing.T, err error, code codes.Code, reason wire.Code) {
	t.Helper()
	if gotCode, gotReason, _ := Refusal(err); gotCode != code || gotReason != reason.String() {
		t.Errorf("got %v, want %s with the reason %s", err, code, reason)
	}
}

func resultOf(r *logv1.Record, number uint32, value string) *logv1.Message {
	return &logv1.Message{Subject: "ledger", Value: []byte(value), Input: r.Input, Result: number}
}

// A worker leaves after the first of two results. The next one comes after the id window, and stores only the second.
// When it has finished the record, a result of the first worker is late.
func TestResultsAreStoredOnce(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		first  *logv1.ConsumeStreamRequest
		finish *logv1.ConsumeStreamRequest
	}{
		"queue": {&logv1.ConsumeStreamRequest{Queue: "workers", Filter: "jobs"}, done(1)},
		"group": {&logv1.ConsumeStreamRequest{Consumer: "workers", Filter: "jobs"},
			&logv1.ConsumeStreamRequest{Positions: []*logv1.Position{{Stream: "jobs", Offset: 1}}}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := startBooks(t, 1)
			ProduceTo(t, b, "jobs", "transfer")
			stalled := b.takeAndLeave(c.first)
			b.store([]bool{false}, resultOf(stalled, 1, "debit"))
			b.passWindow()

			call := ConsumeStream(t, b, c.first)
			job := Next(t, call, 1)[0]
			b.store([]bool{true, false}, resultOf(job, 1, "debit again"), resultOf(job, 2, "credit"))
			if err := call.Send(c.finish); err != nil {
				t.Fatal(err)
			}
			b.awaitRelease()
			_, err := produce(t, b, resultOf(stalled, 1, "late"))
			wantRefusal(t, err, codes.FailedPrecondition, wire.CodeSourceFinished)
			b.want("debit", "credit")
		})
	}
}

// takeAndLeave returns the first record of a call, which it then cancels.
func (b *books) takeAndLeave(first *logv1.ConsumeStreamRequest) *logv1.Record {
	ctx, leave := context.WithCancel(Short(b.t))
	defer leave()
	call, err := b.ConsumeStream(ctx)
	if err != nil {
		b.t.Fatal(err)
	}
	_ = call.Send(first) // Recv has the error
	return Next(b.t, call, 1)[0]
}

// awaitRelease waits until the ledger knows that all records with results are finished.
func (b *books) awaitRelease() {
	Eventually(b.t, "the ledger has released its pins", func() bool {
		pins := 0
		ReplicaOn(b.t, b.node, b.ledger).Raft.ReadSources(func(table *sources.Table) {
			for s := range table.Consumers {
				pins += s.Unfinished
			}
		})
		return pins == 0
	})
}

// A Go worker continues the work of a gRPC worker. That one uses grpcbalance, whose ids must not replace the source.
func TestResultsAreThoseOfForward(t *testing.T) {
	t.Parallel()
	b := startBooks(t, 1)
	ProduceTo(t, b, "jobs", "transfer")
	job := b.takeAndLeave(&logv1.ConsumeStreamRequest{Queue: "workers", Filter: "jobs"})
	conn, err := grpcbalance.NewClient("tidewire:///"+b.node.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := produce(t, logv1.NewLogServiceClient(conn), resultOf(job, 1, "debit")); err != nil {
		t.Fatal(err)
	}
	b.passWindow()

	c, err := client.Connect(Short(t), b.node.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	queue, err := c.Queue(Short(t), "workers", "jobs")
	if err != nil {
		t.Fatal(err)
	}
	defer queue.Close()
	for d, err := range queue.All(Short(t)) {
		if err == nil {
			err = d.Forward(Short(t), client.Message{Subject: "ledger", Value: []byte("debit again")},
				client.Message{Subject: "ledger", Value: []byte("credit")})
		}
		if err != nil {
			t.Fatal(err)
		}
		break
	}
	b.want("debit", "credit")
}

// While the cluster holds the data format of 0.3.0, ids deduplicate results and imports, and the calls for imports say so.
func TestSourcesInHeldFormat(t *testing.T) {
	t.Parallel()
	b := startBooks(t, 1, func(c *env.Config) { c.MaxFormat = catalog.FloorFormat })
	ProduceTo(t, b, "jobs", "transfer")
	job := b.takeAndLeave(&logv1.ConsumeStreamRequest{Queue: "workers", Filter: "jobs"})
	b.store([]bool{false, false}, resultOf(job, 1, "debit"), line(0, "a"))
	b.store([]bool{true, true, false}, resultOf(job, 1, "debit"), line(0, "a"), line(0, "another input"))
	_, err := b.getImport(nightly)
	wantRefusal(t, err, codes.FailedPrecondition, wire.CodeUnsupported)
}

func TestBadSourcesAreRefused(t *testing.T) {
	t.Parallel()
	b := startBooks(t, 1)
	other := startBooks(t, 1)
	first := &logv1.ConsumeStreamRequest{Queue: "workers", Filter: "jobs"}
	ProduceTo(t, b, "jobs", "transfer")
	ProduceTo(t, other, "jobs", "transfer")
	input := b.takeAndLeave(first).Input
	tag := make([]byte, 8)
	for name, c := range map[string]struct {
		field   string
		message *logv1.Message
	}{
		"corrupt":           {"message.input", &logv1.Message{Input: input[1:], Result: 1}},
		"another cluster":   {"message.input", &logv1.Message{Input: other.takeAndLeave(first).Input, Result: 1}},
		"no input":          {"message.input", &logv1.Message{Result: 1}},
		"no number":         {"message.result", &logv1.Message{Input: input}},
		"input and id":      {"message", &logv1.Message{Input: input, Result: 1, Id: "a"}},
		"input and origin":  {"message", &logv1.Message{Input: input, Result: 1, Origin: line(0, "a").Origin}},
		"origin and id":     {"message", &logv1.Message{Origin: line(0, "a").Origin, Id: "a"}},
		"no import":         {"message.origin.source.name", &logv1.Message{Origin: &logv1.Origin{Tag: tag}}},
		"no import subject": {"message.origin.source.subject", &logv1.Message{Origin: &logv1.Origin{Source: &logv1.Import{Name: "a"}, Tag: tag}}},
		"no tag":            {"message.origin.tag", &logv1.Message{Origin: &logv1.Origin{Source: nightly}}},
		"large sequence":    {"message.origin.sequence", &logv1.Message{Origin: &logv1.Origin{Source: nightly, Sequence: 1 << 63, Tag: tag}}},
	} {
		c.message.Subject = "ledger"
		c.message.Value = []byte(name)
		_, unary := produce(t, b, c.message)
		_, streamed := produceAll(t, b, c.message)
		for _, err := range []error{unary, streamed} {
			if status.Code(err) != codes.InvalidArgument || fieldOf(err) != c.field {
				t.Errorf("%s: %v, about the field %q", name, err, fieldOf(err))
			}
		}
	}
	b.want()
}

// fieldOf returns the field of the request that an error names.
func fieldOf(err error) string {
	for _, d := range status.Convert(err).Details() {
		if bad, ok := d.(*errdetails.BadRequest); ok {
			return bad.FieldViolations[0].Field
		}
	}
	return ""
}

// An input works at any node, but only for a client that may use its consumer. The refusals do not fail the other calls
// of that client, whose records share batches with the refused ones.
func TestInputNeedsPermission(t *testing.T) {
	t.Parallel()
	ca := NewCA(t)
	nodes := StartSecureCluster(t, ca, 3)
	CreateOn(t, nodes[0], catalog.StreamSpec{Name: "jobs"})
	CreateOn(t, nodes[0], catalog.StreamSpec{Name: "ledger"})
	AddRules(t, nodes[0], Allow("worker", auth.RightRead, "jobs"), Allow("worker", auth.RightPublish, "ledger"),
		Allow("shop", auth.RightPublish, "jobs"), Allow("shop", auth.RightPublish, "ledger"),
		Allow("shop", auth.RightRead, "ledger"), Allow("shop", auth.RightRead, "ledger.>"))
	as := func(who string, n *node.Node) logv1.LogServiceClient {
		Eventually(t, "the node knows the rules", func() bool { return n.Catalog.Confirm(Short(t)) == nil })
		certs, err := creds.Open(ca.Client(who), creds.Client)
		if err != nil {
			t.Fatal(err)
		}
		return LogClient(t, n, grpc.WithTransportCredentials(credentials.NewTLS(certs.ClientConfig("127.0.0.1", "h2"))))
	}
	shop := as("shop", nodes[1])
	ProduceTo(t, shop, "jobs", "transfer")
	job := Next(t, ConsumeStream(t, as("worker", nodes[0]), &logv1.ConsumeStreamRequest{Queue: "workers", Filter: "jobs"}), 1)[0]

	const pairs = 20
	var calls sync.WaitGroup
	for i := range uint32(pairs) {
		calls.Go(func() {
			_, err := produce(t, shop, resultOf(job, i+1, "forged"))
			wantRefusal(t, err, codes.PermissionDenied, wire.CodeDenied)
		})
		calls.Go(func() {
			if _, err := produce(t, shop, &logv1.Message{Subject: "ledger", Value: fmt.Append(nil, i)}); err != nil {
				t.Errorf("beside a refused call: %v", err)
			}
		})
	}
	calls.Wait()
	// A ProduceStream waits for the refusal before it takes the next record.
	acks, err := produceAll(t, shop, resultOf(job, 1, "forged"), &logv1.Message{Subject: "ledger"})
	wantRefusal(t, err, codes.PermissionDenied, wire.CodeDenied)
	if len(acks) > 0 {
		t.Errorf("after the refused record: %v", acks)
	}

	for i, n := range nodes {
		if ack, err := produce(t, as("worker", n), resultOf(job, 1, "debit")); err != nil || ack.Duplicate != (i > 0) {
			t.Errorf("at node %d: %v, %v", i, ack, err)
		}
	}
	ledger, err := shop.Consume(Short(t), &logv1.ConsumeRequest{Stream: "ledger", Linearizable: true})
	if got := valuesOf(ledger.GetRecords()); len(got) != pairs+1 || slices.Contains(got, "forged") {
		t.Errorf("the ledger has %q, %v", got, err)
	}
}
