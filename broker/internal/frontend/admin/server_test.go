package admin_test

import (
	"context"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest/observer"
	"golang.org/x/time/rate"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/telemetry"
	"github.com/tidewire/tidewire/broker/internal/frontend/admin"
	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

// server is a second server on a node. It has its own memory, log, metrics and rate limits.
type server struct {
	*admin.Server
	parts admin.Parts
	conn  *grpc.ClientConn
	logs  *observer.ObservedLogs
}

// serve starts a node, and runs a second server for it on a port of its own.
func serve(t *testing.T, change ...func(*admin.Parts)) *server {
	t.Helper()
	n := StartNode(t, t.TempDir())
	core, logs := observer.New(zapcore.DebugLevel)
	own := env.New(t.Context(), n.Host, *n.Config(), n.Built)
	own.Log = zap.New(core)
	own.Metrics = telemetry.New(telemetry.Config{State: func() telemetry.State { return telemetry.State{} }})
	own.Catalog = n.Catalog
	own.Identity = n.Identity
	own.Bound = n.Bound
	parts := admin.Parts{Env: own, Disk: n.Disk, Guard: n.Guard, Peers: n.Peers, Replicas: n.Replicas, Consumers: n.Consumers,
		Recorder: n.Recorder, Placer: n.Placer, Engine: n.Engine, Gate: calls.NewGate(own, n.Guard), Log: n.Manager.LogAPI,
		Observer: n.Manager}
	for _, f := range change {
		f(&parts)
	}
	s := admin.New(parts)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() { done <- s.Serve(l) }()
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		s.Stop(ctx)
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	// With a window that grows, the client would take large answers that the test leaves unread.
	conn, err := grpc.NewClient(l.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithStaticStreamWindowSize(64<<10))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return &server{s, parts, conn, logs}
}

// panicsOnce is an Observer whose first Forecast panics.
type panicsOnce struct {
	admin.Observer
	called atomic.Bool
}

func (p *panicsOnce) Forecast() *adminv1.Forecast {
	if !p.called.Swap(true) {
		panic("the secret is melon")
	}
	return &adminv1.Forecast{Node: 7}
}

// A panic fails only its own call. The log has the details, and the caller gets a plain error.
func TestPanicIsContained(t *testing.T) {
	s := serve(t, func(p *admin.Parts) { p.Observer = new(panicsOnce) })
	client := adminv1.NewNodeServiceClient(s.conn)
	_, err := client.GetForecast(t.Context(), &adminv1.GetForecastRequest{})
	if status.Code(err) != codes.Internal || strings.Contains(err.Error(), "melon") {
		t.Fatal(err)
	}
	said := s.logs.FilterMessage("panic in an admin call").All()
	if len(said) != 1 {
		t.Fatal(s.logs.All())
	}
	fields := said[0].ContextMap()
	if !strings.Contains(err.Error(), fields["reference"].(string)) || !strings.Contains(fields["stack"].(string), "server_test.go") {
		t.Errorf("%v: %v", err, fields)
	}
	if r, err := client.GetForecast(t.Context(), &adminv1.GetForecastRequest{}); err != nil || r.Forecast.Node != 7 {
		t.Errorf("after it: %v, %v", r, err)
	}
	want := `
		# HELP tidewire_rpc_calls_total Calls of the gRPC services that have ended, by method and code. unknown: the method does not exist.
		# TYPE tidewire_rpc_calls_total counter
		tidewire_rpc_calls_total{code="Internal",method="/tidewire.admin.v1.NodeService/GetForecast"} 1
		tidewire_rpc_calls_total{code="OK",method="/tidewire.admin.v1.NodeService/GetForecast"} 1
		# HELP tidewire_rpc_panics_total Calls of the gRPC services that failed with a panic. Each panic is a bug.
		# TYPE tidewire_rpc_panics_total counter
		tidewire_rpc_panics_total 1
	`
	if err := testutil.GatherAndCompare(s.parts.Env.Metrics.Gatherer(), strings.NewReader(want), "tidewire_rpc_calls_total", "tidewire_rpc_panics_total"); err != nil {
		t.Error(err)
	}
}

// Calls above the rate wait for their turn. A call that would wait too long is refused.
func TestCallRate(t *testing.T) {
	s := serve(t, func(p *admin.Parts) { p.Gate.Calls = rate.NewLimiter(rate.Every(time.Hour), 2) })
	client := adminv1.NewNodeServiceClient(s.conn)
	for range 2 {
		if _, err := client.GetNode(t.Context(), &adminv1.GetNodeRequest{}); err != nil {
			t.Fatal(err)
		}
	}
	_, err := client.GetNode(t.Context(), &adminv1.GetNodeRequest{})
	info, retry := new(errdetails.ErrorInfo), false
	for _, d := range status.Convert(err).Details() {
		switch d := d.(type) {
		case *errdetails.ErrorInfo:
			info = d
		case *errdetails.RetryInfo:
			retry = d.RetryDelay.AsDuration() > 0
		}
	}
	if status.Code(err) != codes.ResourceExhausted || info.Reason != "OVERLOADED" || !retry {
		t.Errorf("%v %v, retry: %t", err, info, retry)
	}
	counted := `
		# HELP tidewire_rpc_calls_total Calls of the gRPC services that have ended, by method and code. unknown: the method does not exist.
		# TYPE tidewire_rpc_calls_total counter
		tidewire_rpc_calls_total{code="OK",method="/tidewire.admin.v1.NodeService/GetNode"} 2
		tidewire_rpc_calls_total{code="ResourceExhausted",method="/tidewire.admin.v1.NodeService/GetNode"} 1
	`
	if err := testutil.GatherAndCompare(s.parts.Env.Metrics.Gatherer(), strings.NewReader(counted), "tidewire_rpc_calls_total"); err != nil {
		t.Error(err)
	}

	s = serve(t, func(p *admin.Parts) { p.Gate.Calls = rate.NewLimiter(rate.Every(time.Millisecond), 1) })
	client = adminv1.NewNodeServiceClient(s.conn)
	for range 20 {
		if _, err := client.GetNode(t.Context(), &adminv1.GetNodeRequest{}); err != nil {
			t.Fatal(err)
		}
	}
}

// Refusing costs time as well, so a connection on which only refused calls come is closed.
func TestRefusedIsClosed(t *testing.T) {
	s := serve(t)
	conn := s.conn
	limiter := s.parts.Gate.Calls
	client := adminv1.NewNodeServiceClient(conn)
	call := func(limit rate.Limit, want ...codes.Code) {
		t.Helper()
		limiter.SetLimit(limit)
		if _, err := client.GetNode(t.Context(), &adminv1.GetNodeRequest{}); !slices.Contains(want, status.Code(err)) {
			t.Fatalf("%v, want %v", err, want)
		}
	}
	limiter.SetBurst(0)
	for range 8 { // these allow for one more refusal
		call(rate.Inf, codes.OK)
	}
	for range admin.CallRefusals {
		call(0, codes.ResourceExhausted)
	}
	if now := conn.GetState(); now != connectivity.Ready {
		t.Fatalf("the connection is %s", now)
	}
	call(0, codes.ResourceExhausted, codes.Unavailable) // the client may not see the answer
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if !conn.WaitForStateChange(ctx, connectivity.Ready) {
		t.Error("the connection is still open")
	}
	call(rate.Inf, codes.OK) // on a new connection
}

// Clients that only watch do not delay the end, and are told that the node stops.
func TestStopEndsWatchers(t *testing.T) {
	s := serve(t)
	var watches []grpc.ServerStreamingClient[healthpb.HealthCheckResponse]
	for range 3 {
		w, err := healthpb.NewHealthClient(s.conn).Watch(t.Context(), &healthpb.HealthCheckRequest{})
		if err != nil {
			t.Fatal(err)
		}
		if r, err := w.Recv(); err != nil || r.Status != healthpb.HealthCheckResponse_SERVING {
			t.Fatal(r, err)
		}
		watches = append(watches, w)
	}
	s.Stop(context.Background()) // no deadline: Stop would wait as long as they watch
	for _, w := range watches {
		var err error
		for err == nil { // NOT_SERVING may come first
			_, err = w.Recv()
		}
		if st := status.Convert(err); st.Code() != codes.Unavailable || len(st.Details()) == 0 || st.Details()[0].(*errdetails.ErrorInfo).Reason != "SHUTDOWN" {
			t.Error(err)
		}
	}
}

// A call without a deadline gets one. A call with a shorter one keeps it.
func TestDeadlines(t *testing.T) {
	s := serve(t)
	from, other := net.Pipe()
	defer other.Close()
	short, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	for _, tc := range []struct {
		ctx   context.Context
		limit time.Duration
	}{{t.Context(), calls.Deadline}, {short, time.Second}} {
		_, err := s.Intercept(tc.ctx, from, "", "/grpc.health.v1.Health/Check", nil, func(ctx context.Context, _ any) (any, error) {
			if at, ok := ctx.Deadline(); !ok || time.Until(at) > tc.limit {
				t.Errorf("deadline %v, %v", at, ok)
			}
			return nil, nil
		})
		if err != nil {
			t.Error(err)
		}
	}
}

func TestLogServiceNamesItsRate(t *testing.T) {
	s := serve(t, func(p *admin.Parts) { p.Gate.Records = rate.NewLimiter(0, 0) })
	_, err := logv1.NewLogServiceClient(s.conn).Consume(t.Context(), &logv1.ConsumeRequest{})
	if status.Code(err) != codes.ResourceExhausted || !strings.Contains(err.Error(), "more than 10000 calls a second") {
		t.Errorf("got %v, want a refusal that names 10000 calls", err)
	}
}

func TestRestoreRecordsLeavesTheRateToOperators(t *testing.T) {
	s := serve(t, func(p *admin.Parts) { p.Gate.Records = rate.NewLimiter(0, 0) })
	_, err := adminv1.NewStreamServiceClient(s.conn).RestoreRecords(t.Context(), &adminv1.RestoreRecordsRequest{})
	if !strings.Contains(err.Error(), "more than 10000 calls a second") {
		t.Errorf("got %v, want a refusal that names the rate for records", err)
	}
}
