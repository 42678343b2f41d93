package admin_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"io"
	"net/http"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding/gzip"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/frontend/admin"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// serveSmall runs a server with little memory, whose description of the node has a MiB.
func serveSmall(t *testing.T) (context.Context, *grpc.ClientConn, *memory.Memory) {
	budgets := memory.New(32 << 20)
	s := serve(t, func(p *admin.Parts) {
		p.Env.Memory = budgets
		p.Env.Built = strings.Repeat("v", 1<<20)
	})
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	return ctx, s.conn, budgets
}

// awaitUsed waits until a budget has at most so many bytes.
func awaitUsed(ctx context.Context, t *testing.T, b *memory.Budget, most int64) {
	t.Helper()
	for ; b.Used() > most || b.Used() < 0; runtime.Gosched() {
		if ctx.Err() != nil {
			t.Fatalf("%s has %d bytes, want at most %d", b.Name(), b.Used(), most)
		}
	}
}

func wantFull(t *testing.T, err error) {
	t.Helper()
	if status.Code(err) != codes.ResourceExhausted || !strings.Contains(err.Error(), "memory.limit") {
		t.Fatalf("got %v, want a refusal for lack of memory", err)
	}
}

// A connection has as many calls as there is memory for. The next one is refused, and another connection is still served.
func TestCallsAreRefusedWithoutMemory(t *testing.T) {
	ctx, conn, budgets := serveSmall(t)
	watching, cancel := context.WithCancel(ctx)
	defer cancel()
	calls := 0
	for ; calls < 1000; calls++ {
		w, err := healthpb.NewHealthClient(conn).Watch(watching, &healthpb.HealthCheckRequest{})
		if err == nil {
			_, err = w.Recv()
		}
		if err != nil {
			wantFull(t, err)
			break
		}
	}
	if want := int(budgets.State.Limit() / 4 * 3 / memory.CallBytes); calls > want || calls < want*9/10 {
		t.Errorf("%d calls were admitted, want about %d", calls, want)
	}
	cancel()
	awaitUsed(ctx, t, &budgets.State, 0)
	budgets.State.Add(budgets.State.Limit())
	if _, err := healthpb.NewHealthClient(conn).Check(ctx, &healthpb.HealthCheckRequest{}); err != nil {
		t.Errorf("the only call of a connection: %v", err)
	}
}

func TestUnfinishedRequestsAreRefused(t *testing.T) {
	ctx, conn, budgets := serveSmall(t)
	transport := &http.Transport{Protocols: new(http.Protocols)}
	transport.Protocols.SetUnencryptedHTTP2(true)
	defer transport.CloseIdleConnections()
	sending, cancel := context.WithCancel(ctx)
	defer cancel()
	const calls = 12 // only 6 have room
	ended := make(chan string, calls)
	for range calls {
		rest, never := io.Pipe()
		defer never.Close()
		body := io.MultiReader(bytes.NewReader(append(binary.BigEndian.AppendUint32([]byte{0}, 1<<20), make([]byte, 1000<<10)...)), rest)
		r, _ := http.NewRequestWithContext(sending, http.MethodPost, "http://"+conn.Target()+adminv1.NodeService_GetNode_FullMethodName, body)
		r.Header.Set("Content-Type", "application/grpc")
		go func() {
			answer, err := transport.RoundTrip(r)
			if err != nil {
				ended <- err.Error()
				return
			}
			ended <- answer.Header.Get("Grpc-Status")
		}()
	}
	for range calls - 6 {
		if got := <-ended; got != strconv.Itoa(int(codes.ResourceExhausted)) {
			t.Fatalf("a call ends with %s", got)
		}
	}
	if used := budgets.Transit.Used(); used > budgets.Transit.Limit() {
		t.Errorf("%d bytes are in use", used)
	}
}

// A request counts with its size after decoding.
func TestRequestOfManyElements(t *testing.T) {
	ctx, conn, budgets := serveSmall(t)
	_, err := adminv1.NewStreamServiceClient(conn).CreateStream(ctx, &adminv1.CreateStreamRequest{Stream: &adminv1.Stream{Subjects: make([]string, 100_000)}})
	if status.Code(err) != codes.InvalidArgument || !strings.Contains(err.Error(), "memory.limit") {
		t.Errorf("got %v, want a final refusal for lack of memory", err)
	}
	awaitUsed(ctx, t, &budgets.Transit, 0)
}

// An answer counts until the client has taken it.
func TestUnreadAnswers(t *testing.T) {
	ctx, conn, budgets := serveSmall(t)
	node := adminv1.NewNodeServiceClient(conn)
	for range 10 {
		if _, err := node.GetNode(ctx, &adminv1.GetNodeRequest{}, grpc.UseCompressor(gzip.Name)); err != nil {
			t.Fatal(err)
		}
	}
	awaitUsed(ctx, t, &budgets.Transit, 0)
	for calls := 0; ; calls++ {
		s, err := conn.NewStream(ctx, &grpc.StreamDesc{}, adminv1.NodeService_GetNode_FullMethodName)
		if err == nil {
			err = s.SendMsg(&adminv1.GetNodeRequest{})
		}
		if err != nil || calls > 100 {
			t.Fatalf("after %d unread answers: %v", calls, err)
		}
		if header, _ := s.Header(); header == nil { // the call has ended without an answer
			wantFull(t, s.RecvMsg(new(adminv1.GetNodeResponse)))
			break
		}
	}
	conn.Close()
	awaitUsed(ctx, t, &budgets.Transit, 0)
}
