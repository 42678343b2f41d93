package test

import (
	"context"
	"io"
	"net/http"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/internal/testing/harness"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

// nodeWithMemory starts a node with the stream orders, and connects to it over gRPC.
func nodeWithMemory(t *testing.T, limit string) (*harness.Server, *grpc.ClientConn) {
	s := harness.NewServer(t, harness.Config{Flags: []string{"--memory-limit", limit}})
	conn, err := grpc.NewClient(s.Address(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	_, err = adminv1.NewStreamServiceClient(conn).CreateStream(harness.Context(t), &adminv1.CreateStreamRequest{Stream: &adminv1.Stream{Name: "orders"}})
	if err != nil {
		t.Fatal(err)
	}
	return s, conn
}

// openReader returns when the node has admitted or refused a ConsumeStream.
func openReader(ctx context.Context, conn *grpc.ClientConn) error {
	s, err := logv1.NewLogServiceClient(conn).ConsumeStream(ctx)
	if err != nil {
		return err
	}
	_ = s.Send(&logv1.ConsumeStreamRequest{Filter: "orders.>"}) // Recv tells the error
	if header, _ := s.Header(); header == nil {
		_, err = s.Recv()
	}
	return err
}

func TestMemoryOfReaders(t *testing.T) {
	t.Parallel()
	_, conn := nodeWithMemory(t, "96MiB") // an eighth of what 5,000 readers need
	ctx := harness.Context(t)
	var err error
	readers := -1
	for ; err == nil && readers < 1000; readers++ {
		err = openReader(ctx, conn)
	}
	if status.Code(err) != codes.ResourceExhausted || !strings.Contains(err.Error(), "memory.limit") || readers < 625 || readers > 768 {
		t.Errorf("after %d readers: %v", readers, err)
	}
}

// A ProduceStream that sends more than the node has room for is slowed down, and loses nothing.
func TestMemoryOfProduceStream(t *testing.T) {
	t.Parallel()
	_, conn := nodeWithMemory(t, "32MiB")
	s, err := logv1.NewLogServiceClient(conn).ProduceStream(harness.Context(t))
	if err != nil {
		t.Fatal(err)
	}
	const count = 40
	go func() {
		for range count {
			_ = s.Send(&logv1.ProduceStreamRequest{Messages: []*logv1.Message{{Subject: "orders.new", Value: make([]byte, 1000<<10)}}}) // Recv tells the error
		}
	}()
	for acks := 0; acks < count; {
		r, err := s.Recv()
		if err != nil {
			t.Fatalf("after %d records: %v", acks, err)
		}
		acks += len(r.Acks)
	}
}

// A call of the console counts with its size after decoding.
func TestMemoryOfConsole(t *testing.T) {
	t.Parallel()
	s, _ := nodeWithMemory(t, "32MiB")
	web := &http.Client{Transport: new(http.Transport)}
	defer web.CloseIdleConnections()
	body := `{"message":{"headers":[` + strings.Repeat("{},", 50_000) + `{}]}}`
	answer, err := web.Post("http://"+s.Address()+"/console/api/Produce", "application/json", strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	if said, _ := io.ReadAll(answer.Body); answer.StatusCode != http.StatusTooManyRequests || !strings.Contains(string(said), "memory.limit") {
		t.Errorf("%s: %s", answer.Status, said)
	}
}

// The audit log has neither the key of a record, nor all of a long name.
func TestAuditLinesAreShortAndWithoutKeys(t *testing.T) {
	t.Parallel()
	s, conn := nodeWithMemory(t, "128MiB")
	for _, name := range []string{"orders", strings.Repeat("n", 100_000)} {
		_, _ = adminv1.NewStreamServiceClient(conn).EraseRecords(harness.Context(t), &adminv1.EraseRecordsRequest{Name: name, Key: []byte("customer7")})
	}
	s.Stop()
	log := s.Log()
	if strings.Count(log, "EraseRecords") < 2 || strings.Contains(log, "customer7") || strings.Contains(log, "Y3VzdG9tZXI3") || strings.Contains(log, strings.Repeat("n", 2000)) {
		t.Errorf("the log has:\n%.10000s", log)
	}
}
