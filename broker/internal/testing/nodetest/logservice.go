package nodetest

import (
	"context"
	"testing"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/broker/internal/node"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

// LogClient is a client of LogService, connected to one node.
func LogClient(t testing.TB, n *node.Node, options ...grpc.DialOption) logv1.LogServiceClient {
	t.Helper()
	if len(options) == 0 {
		options = []grpc.DialOption{grpc.WithTransportCredentials(insecure.NewCredentials())}
	}
	conn, err := grpc.NewClient(n.Addr().String(), options...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return logv1.NewLogServiceClient(conn)
}

// Short returns a context for calls that must end soon.
func Short(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	t.Cleanup(cancel)
	return ctx
}

// ProduceTo publishes one record, or fails the test.
func ProduceTo(t testing.TB, c logv1.LogServiceClient, subject, value string) *logv1.Ack {
	t.Helper()
	r, err := c.Produce(Short(t), &logv1.ProduceRequest{Message: &logv1.Message{Subject: subject, Value: []byte(value)}})
	if err != nil {
		t.Fatal(err)
	}
	return r.Ack
}

// Refusal returns the status code and the reason of an error.
func Refusal(err error) (codes.Code, string, map[string]string) {
	for _, d := range status.Convert(err).Details() {
		if info, ok := d.(*errdetails.ErrorInfo); ok {
			return status.Code(err), info.Reason, info.Metadata
		}
	}
	return status.Code(err), "", nil
}

// Next receives responses until it has n records.
func Next(
	t testing.TB, s grpc.BidiStreamingClient[logv1.ConsumeStreamRequest, logv1.ConsumeStreamResponse], n int,
) (out []*logv1.Record) {
	t.Helper()
	for len(out) < n {
		r, err := s.Recv()
		if err != nil {
			t.Fatalf("after %d of %d records: %v", len(out), n, err)
		}
		if r.Problem != nil {
			t.Fatal(r.Problem)
		}
		out = append(out, r.Records...)
	}
	return out
}

// ConsumeStream starts a ConsumeStream call, and returns when the subscription has begun.
func ConsumeStream(
	t testing.TB, c logv1.LogServiceClient, first *logv1.ConsumeStreamRequest,
) grpc.BidiStreamingClient[logv1.ConsumeStreamRequest, logv1.ConsumeStreamResponse] {
	t.Helper()
	s, err := c.ConsumeStream(Short(t))
	if err == nil {
		err = s.Send(first)
	}
	if err == nil {
		_, err = s.Header() // the subscription has begun
	}
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// FromFirst returns the start position at the first record.
func FromFirst() *logv1.Start { return &logv1.Start{From: &logv1.Start_First{First: true}} }
