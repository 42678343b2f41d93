package records_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/client/go/grpcbalance"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/catalog"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

func valuesOf(records []*logv1.Record) (out []string) {
	for _, r := range records {
		out = append(out, string(r.Value))
	}
	return out
}

// Records published with one method are read with all others.
func TestLogService(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	c := LogClient(t, n)
	sent := &logv1.Message{Subject: "orders.new", Key: []byte("ann"), Value: []byte("0"), Headers: []*logv1.Header{{Name: "a", Value: []byte{0xff}}, {Name: "b"}}}
	r, err := c.Produce(Short(t), &logv1.ProduceRequest{Message: sent})
	if err != nil {
		t.Fatal(err)
	}
	if a := r.Ack; a.Stream != "orders" || a.Offset != 0 || a.Epoch == 0 || a.Quorum != 1 || a.Voters != 1 {
		t.Errorf("ack %v", a)
	}
	live := ConsumeStream(t, c, &logv1.ConsumeStreamRequest{Filter: "orders.>"})

	s, err := c.ProduceStream(Short(t))
	if err != nil {
		t.Fatal(err)
	}
	const count = 5000
	for i := 1; i < count; i += 2 {
		var r logv1.ProduceStreamRequest
		for j := i; j < min(i+2, count); j++ {
			r.Messages = append(r.Messages, &logv1.Message{Subject: "orders.new", Value: fmt.Append(nil, j)})
		}
		if err := s.Send(&r); err != nil {
			t.Fatal(err)
		}
	}
	if err := s.CloseSend(); err != nil {
		t.Fatal(err)
	}
	acked := 0
	for {
		r, err := s.Recv()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		for _, a := range r.Acks {
			if acked++; a.Offset != a.Message+1 {
				t.Fatalf("message %d has offset %d", a.Message, a.Offset)
			}
		}
	}
	if acked != count-1 {
		t.Errorf("%d acknowledgements", acked)
	}

	if got := Next(t, live, count-1); string(got[0].Value) != "1" || string(got[count-2].Value) != fmt.Sprint(count-1) {
		t.Errorf("the live subscription begins with %s and ends with %s", got[0].Value, got[len(got)-1].Value)
	}
	all := Next(t, ConsumeStream(t, c, &logv1.ConsumeStreamRequest{Filter: "orders.>", Start: FromFirst()}), count)
	first := all[0]
	if first.Stream != "orders" || first.Subject != sent.Subject || string(first.Key) != "ann" || len(first.Headers) != 2 ||
		!bytes.Equal(first.Headers[0].Value, []byte{0xff}) || first.StoredTime.AsTime().IsZero() {
		t.Errorf("record %v", first)
	}
	var pulled []*logv1.Record
	for from := uint64(0); len(pulled) < count; {
		r, err := c.Consume(Short(t), &logv1.ConsumeRequest{Stream: "orders", Start: &logv1.Start{From: &logv1.Start_Offset{Offset: from}}, MaxBytes: 20_000})
		if err != nil {
			t.Fatal(err)
		}
		if from = r.NextOffset; r.HighWatermark != count || len(r.Records) == 0 {
			t.Fatalf("%d records, high watermark %d", len(r.Records), r.HighWatermark)
		}
		pulled = append(pulled, r.Records...)
	}
	if !slices.Equal(valuesOf(pulled), valuesOf(all)) {
		t.Error("Consume and ConsumeStream differ")
	}
}

// The client decides how many records come, and continues after a position.
func TestLogServiceCreditAndPositions(t *testing.T) {
	n := StartNode(t, t.TempDir())
	c := LogClient(t, n)
	for i := range 10 {
		ProduceTo(t, c, "orders.new", fmt.Sprint(i))
	}
	s := ConsumeStream(t, c, &logv1.ConsumeStreamRequest{Filter: "orders.>", Start: FromFirst(), Credit: 3})
	got := Next(t, s, 3)
	if err := s.Send(&logv1.ConsumeStreamRequest{Credit: 2}); err != nil {
		t.Fatal(err)
	}
	if got = append(got, Next(t, s, 2)...); len(got) != 5 {
		t.Fatalf("%d records with credit for 5", len(got))
	}
	s = ConsumeStream(t, c, &logv1.ConsumeStreamRequest{Filter: "orders.>", Positions: []*logv1.Position{{Stream: "orders", Offset: got[4].Offset + 1}}})
	if got := valuesOf(Next(t, s, 5)); !slices.Equal(got, []string{"5", "6", "7", "8", "9"}) {
		t.Errorf("after position 5: %v", got)
	}
}

// The cluster remembers the positions of a consumer.
func TestLogServiceConsumer(t *testing.T) {
	n := StartNode(t, t.TempDir())
	c := LogClient(t, n)
	for i := range 10 {
		ProduceTo(t, c, "orders.new", fmt.Sprint(i))
	}
	ctx, leave := context.WithCancel(Short(t))
	s, err := c.ConsumeStream(ctx)
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Send(&logv1.ConsumeStreamRequest{Filter: "orders.>", Consumer: "billing"}); err != nil {
		t.Fatal(err)
	}
	got := Next(t, s, 10)
	if err := s.Send(&logv1.ConsumeStreamRequest{Positions: []*logv1.Position{{Stream: "orders", Offset: got[3].Offset + 1}}}); err != nil {
		t.Fatal(err)
	}
	r, err := s.Recv()
	if err != nil || len(r.Committed) != 1 || r.Committed[0].Offset != 4 {
		t.Fatalf("%v, %v", r, err)
	}
	leave()
	s = ConsumeStream(t, c, &logv1.ConsumeStreamRequest{Filter: "orders.>", Consumer: "billing"})
	if got := valuesOf(Next(t, s, 6)); got[0] != "4" {
		t.Errorf("the consumer continues with %v", got)
	}
}

func TestLogServiceErrors(t *testing.T) {
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.Dev = false })
	c := LogClient(t, n)
	if _, err := Operator(n).CreateStream(t.Context(), catalog.StreamSpec{Name: "orders"}, false); err != nil {
		t.Fatal(err)
	}
	ProduceTo(t, c, "orders.new", "0")
	unary := func(m *logv1.Message) error {
		_, err := c.Produce(Short(t), &logv1.ProduceRequest{Message: m})
		return err
	}
	consume := func(r *logv1.ConsumeRequest) error {
		_, err := c.Consume(Short(t), r)
		return err
	}
	stream := func(requests ...*logv1.ConsumeStreamRequest) error {
		s, err := c.ConsumeStream(Short(t))
		for _, r := range requests {
			if err == nil {
				err = s.Send(r)
			}
		}
		for err == nil {
			_, err = s.Recv()
		}
		return err
	}
	for _, test := range []struct {
		what   string
		err    error
		code   codes.Code
		reason string
	}{
		{"no message", unary(nil), codes.InvalidArgument, "BAD_NAME"},
		{"a wildcard", unary(&logv1.Message{Subject: "orders.*"}), codes.InvalidArgument, "BAD_NAME"},
		{"a record that is too large", unary(&logv1.Message{Subject: "orders.new", Value: make([]byte, 1<<20)}), codes.InvalidArgument, "TOO_LARGE"},
		{"a subject without a stream", unary(&logv1.Message{Subject: "nothing"}), codes.NotFound, "UNKNOWN_STREAM"},
		{"an unknown stream", consume(&logv1.ConsumeRequest{Stream: "nothing"}), codes.NotFound, "UNKNOWN_STREAM"},
		{"an unknown partition", consume(&logv1.ConsumeRequest{Stream: "orders", Partition: 7}), codes.NotFound, "UNKNOWN_PARTITION"},
		{"an offset above the end", consume(&logv1.ConsumeRequest{Stream: "orders", Start: &logv1.Start{From: &logv1.Start_Offset{Offset: 9}}}), codes.OutOfRange, "OFFSET_RANGE"},
		{"a long wait", consume(&logv1.ConsumeRequest{Stream: "orders", MaxWait: durationpb.New(Patience * 10)}), codes.InvalidArgument, "MALFORMED"},
		{"no filter", stream(&logv1.ConsumeStreamRequest{}), codes.InvalidArgument, "BAD_NAME"},
		{"two filters", stream(&logv1.ConsumeStreamRequest{Filter: "orders.>"}, &logv1.ConsumeStreamRequest{Filter: "a"}), codes.InvalidArgument, "MALFORMED"},
		{"positions without a consumer", stream(&logv1.ConsumeStreamRequest{Filter: "orders.>"}, &logv1.ConsumeStreamRequest{Positions: []*logv1.Position{{}}}), codes.InvalidArgument, "MALFORMED"},
	} {
		if code, reason, _ := Refusal(test.err); code != test.code || reason != test.reason {
			t.Errorf("%s: %v %s, want %v %s: %v", test.what, code, reason, test.code, test.reason, test.err)
		}
	}
}

// What comes before a record that fails is stored and acknowledged, and the error names the record.
func TestLogServiceStreamFails(t *testing.T) {
	n := StartNode(t, t.TempDir())
	s, err := LogClient(t, n).ProduceStream(Short(t))
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Send(&logv1.ProduceStreamRequest{Messages: []*logv1.Message{{Subject: "orders.a"}, {Subject: "orders.b"}, {Subject: ""}, {Subject: "orders.c"}}}); err != nil {
		t.Fatal(err)
	}
	acked := 0
	for err == nil {
		var r *logv1.ProduceStreamResponse
		r, err = s.Recv()
		acked += len(r.GetAcks())
	}
	if code, reason, details := Refusal(err); code != codes.InvalidArgument || reason != "BAD_NAME" || details["message"] != "2" || acked != 2 {
		t.Errorf("%d acknowledgements, then %v %v", acked, err, details)
	}
}

// Any node takes a call, and finds the leader. This is a secure cluster, where each caller has only its own rights on every node.
func TestLogServiceAnyNode(t *testing.T) {
	t.Parallel()
	ca := NewCA(t)
	nodes := StartSecureCluster(t, ca, 3)
	if _, err := Operator(nodes[0]).CreateStream(t.Context(), catalog.StreamSpec{Name: "orders", Replicas: 1, Partitions: 3}, false); err != nil {
		t.Fatal(err)
	}
	AddRules(t, nodes[0], Allow("shop", auth.RightPublish, "orders.>"), Allow("report", auth.RightRead, "orders.>"))
	as := func(who string, n *node.Node) logv1.LogServiceClient {
		certs, err := creds.Open(ca.Client(who), creds.Client)
		if err != nil {
			t.Fatal(err)
		}
		return LogClient(t, n, grpc.WithTransportCredentials(credentials.NewTLS(certs.ClientConfig("127.0.0.1", "h2"))))
	}
	certs, err := creds.Open(ca.Client("shop"), creds.Client)
	if err != nil {
		t.Fatal(err)
	}
	balanced, err := grpcbalance.NewClient("tidewire:///"+nodes[1].Addr().String(), grpc.WithTransportCredentials(credentials.NewTLS(certs.ClientConfig("", "h2"))))
	if err != nil {
		t.Fatal(err)
	}
	defer balanced.Close()
	var want []string
	for i, n := range nodes {
		Eventually(t, "the node knows the rules", func() bool {
			return n.Guard.Authorize(new(access.Answers), &auth.Identity{Name: "shop", Method: "certificate"}, auth.Publish, "", "orders.x") == nil &&
				n.Guard.Authorize(new(access.Answers), &auth.Identity{Name: "report", Method: "certificate"}, auth.Read, "", "orders.x") == nil
		})
		for j := range 10 { // the keys choose all partitions, and each has its only replica on another node
			value := fmt.Sprint(i, " ", j)
			want = append(want, value)
			if _, err := as("shop", n).Produce(Short(t), &logv1.ProduceRequest{Message: &logv1.Message{Subject: "orders.new", Key: []byte(value), Value: []byte(value)}}); err != nil {
				t.Fatal(err)
			}
		}
	}
	want = append(want, "balanced")
	if _, err := logv1.NewLogServiceClient(balanced).Produce(Short(t), &logv1.ProduceRequest{Message: &logv1.Message{Subject: "orders.new", Value: []byte("balanced")}}); err != nil {
		t.Fatal(err)
	}
	for _, n := range nodes {
		got := valuesOf(Next(t, ConsumeStream(t, as("report", n), &logv1.ConsumeStreamRequest{Filter: "orders.>", Start: FromFirst()}), len(want)))
		if slices.Sort(got); !slices.Equal(got, want) {
			t.Errorf("node %s has %v", n.Addr(), got)
		}
		_, err := as("report", n).Produce(Short(t), &logv1.ProduceRequest{Message: &logv1.Message{Subject: "orders.new"}})
		if code, reason, _ := Refusal(err); code != codes.PermissionDenied || reason != wire.CodeDenied.String() {
			t.Errorf("a reader publishes: %v", err)
		}
	}
}

// When the node stops, streams end with an error that sends the client elsewhere, and what they have taken is answered.
func TestLogServiceStops(t *testing.T) {
	n := StartNode(t, t.TempDir())
	c := LogClient(t, n)
	ProduceTo(t, c, "orders.new", "0")
	reading := ConsumeStream(t, c, &logv1.ConsumeStreamRequest{Filter: "orders.>"})
	publishing, err := c.ProduceStream(Short(t))
	if err == nil {
		err = publishing.Send(&logv1.ProduceStreamRequest{Messages: []*logv1.Message{{Subject: "orders.new"}}})
	}
	if err != nil {
		t.Fatal(err)
	}
	if r, err := publishing.Recv(); err != nil || len(r.Acks) != 1 {
		t.Fatal(r, err)
	}
	Next(t, reading, 1)
	StopNode(t, n)
	_, readErr := reading.Recv()
	_, publishErr := publishing.Recv()
	for _, err := range []error{readErr, publishErr} {
		if code, reason, _ := Refusal(err); code != codes.Unavailable || reason != wire.CodeShutdown.String() {
			t.Errorf("%v %s", err, reason)
		}
	}
}

// A stream ends when its caller loses the right to read.
func TestLogServiceLosesRights(t *testing.T) {
	t.Parallel()
	ca := NewCA(t)
	n := StartSecure(t, ca)
	if _, err := Operator(n).CreateStream(t.Context(), catalog.StreamSpec{Name: "orders"}, false); err != nil {
		t.Fatal(err)
	}
	given := AddRules(t, n, Allow("report", auth.RightRead, "orders.>"))
	certs, err := creds.Open(ca.Client("report"), creds.Client)
	if err != nil {
		t.Fatal(err)
	}
	s := ConsumeStream(t, LogClient(t, n, grpc.WithTransportCredentials(credentials.NewTLS(certs.ClientConfig("127.0.0.1", "h2")))),
		&logv1.ConsumeStreamRequest{Filter: "orders.new"})
	if _, err := n.Catalog.RemoveRules(t.Context(), []uint64{given[0].ID}); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Recv(); status.Code(err) != codes.PermissionDenied {
		t.Error(err)
	}
}
