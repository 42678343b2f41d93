package port_test

import (
	"context"
	"io"
	"net/http"
	"runtime"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
)

// Clients of HTTP and gRPC use the same port as Tidewire's. Their first bytes may arrive one at a time.
func TestHTTPOnThePort(t *testing.T) {
	n := StartNode(t, t.TempDir())
	resp, err := http.Get("http://" + n.Addr().String() + "/version")
	if err != nil {
		t.Fatal(err)
	}
	body, _ := io.ReadAll(resp.Body)
	resp.Body.Close()
	if resp.StatusCode != 200 || !strings.Contains(string(body), env.Version) {
		t.Errorf("/version: %d %q", resp.StatusCode, body)
	}

	slow := Dial(t, n)
	for _, b := range []byte("GET /version HTTP/1.0\r\n\r\n") {
		if _, err := slow.Conn.Write([]byte{b}); err != nil {
			t.Fatal(err)
		}
	}
	if body, _ := io.ReadAll(slow.Conn); !strings.HasPrefix(string(body), "HTTP/1.0 200 OK") || !strings.Contains(string(body), env.Version) {
		t.Errorf("a byte at a time: %q", body)
	}

	cc, err := grpc.NewClient(n.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	defer cancel()
	if got, err := healthpb.NewHealthClient(cc).Check(ctx, &healthpb.HealthCheckRequest{}); err != nil || got.Status != healthpb.HealthCheckResponse_SERVING {
		t.Errorf("health over gRPC: %v, %v", got, err)
	}
	if got := n.Connections.Load(); got < 1 {
		t.Errorf("%d connections counted while one is open", got)
	}
	cc.Close()
	http.DefaultClient.CloseIdleConnections()
	for n.Connections.Load() != 0 { // detached connections are counted until they close
		if ctx.Err() != nil {
			t.Fatalf("%d connections counted, none is open", n.Connections.Load())
		}
		runtime.Gosched()
	}
}
