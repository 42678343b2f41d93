package admin

import (
	"context"
	"errors"
	"math"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"go.uber.org/goleak"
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
	"google.golang.org/grpc/stats"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/broker/internal/base/failures"
	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/base/quota"
	"github.com/tidewire/tidewire/broker/internal/base/roster"
	"github.com/tidewire/tidewire/broker/internal/base/telemetry"
	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/text/explain"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

func TestMain(m *testing.M) {
	goleak.VerifyTestMain(m, goleak.IgnoreTopFunction("go.opencensus.io/stats/view.(*worker).start")) // for the life of the process
}

// broken is a node with methods that fail.
type broken struct {
	Node // nil: all methods that are not below panic
	info func() Info
}

func (*broken) Shared() (*memory.Memory, *roster.Roster, *quota.Book, *failures.Book) {
	return memory.New(math.MaxInt64), new(roster.Roster), new(quota.Book), new(failures.Book)
}

func (*broken) Identify(context.Context, *auth.Identity, string) error         { return nil }
func (*broken) Claimed(auth.Identity, string) (string, bool)                   { return "", false }
func (*broken) Authorize(*auth.Identity, auth.Action, string, ...string) error { return nil }
func (b *broken) State() *catalog.State                                        { return &catalog.State{} }
func (b *broken) Info() Info                                                   { return b.info() }
func (b *broken) WireError(err error) *wire.Error {
	if we, ok := errors.AsType[*wire.Error](err); ok {
		return we
	}
	return &wire.Error{Code: wire.CodeInternal, Message: "internal"}
}

func newServer(node Node, log *zap.Logger, metrics calls.Metrics) *Server {
	return New(node, calls.NewGate(node, log, metrics), Services{Access: adminv1.UnimplementedAccessServiceServer{}, Mirrors: adminv1.UnimplementedMirrorServiceServer{},
		Quotas: adminv1.UnimplementedQuotaServiceServer{}, Backups: adminv1.UnimplementedBackupServiceServer{},
		Log: logv1.UnimplementedLogServiceServer{}})
}

// serve runs a server on a port of its own. It returns a connection to the server, and the server's log.
func serve(t *testing.T, node Node, metrics calls.Metrics, change ...func(*Server)) (*grpc.ClientConn, *observer.ObservedLogs) {
	t.Helper()
	core, logs := observer.New(zapcore.DebugLevel)
	s := newServer(node, zap.New(core), metrics)
	for _, f := range change {
		f(s)
	}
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
	return conn, logs
}

// A panic fails only its own call. The log has the details, and the caller gets a plain error.
func TestPanicIsContained(t *testing.T) {
	node := &broken{info: func() Info { panic("the secret is melon") }}
	metrics := telemetry.New(telemetry.Config{State: func() telemetry.State { return telemetry.State{} }})
	conn, logs := serve(t, node, metrics)
	client := adminv1.NewNodeServiceClient(conn)
	_, err := client.GetNode(t.Context(), &adminv1.GetNodeRequest{})
	if status.Code(err) != codes.Internal || strings.Contains(err.Error(), "melon") {
		t.Fatal(err)
	}
	said := logs.FilterMessage("panic in an admin call").All()
	if len(said) != 1 {
		t.Fatal(logs.All())
	}
	fields := said[0].ContextMap()
	if !strings.Contains(err.Error(), fields["reference"].(string)) || !strings.Contains(fields["stack"].(string), "admin_test.go") {
		t.Errorf("%v: %v", err, fields)
	}
	node.info = func() Info { return Info{ID: 7} }
	if r, err := client.GetNode(t.Context(), &adminv1.GetNodeRequest{}); err != nil || r.Node.Id != 7 {
		t.Errorf("after it: %v, %v", r, err)
	}
	want := `
		# HELP tidewire_rpc_calls_total Calls of the gRPC services that have ended, by method and code. unknown: the method does not exist.
		# TYPE tidewire_rpc_calls_total counter
		tidewire_rpc_calls_total{code="Internal",method="/tidewire.admin.v1.NodeService/GetNode"} 1
		tidewire_rpc_calls_total{code="OK",method="/tidewire.admin.v1.NodeService/GetNode"} 1
		# HELP tidewire_rpc_panics_total Calls of the gRPC services that failed with a panic. Each panic is a bug.
		# TYPE tidewire_rpc_panics_total counter
		tidewire_rpc_panics_total 1
	`
	if err := testutil.GatherAndCompare(metrics.Gatherer(), strings.NewReader(want), "tidewire_rpc_calls_total", "tidewire_rpc_panics_total"); err != nil {
		t.Error(err)
	}
}

// Calls above the rate wait for their turn. A call that would wait too long is refused.
func TestCallRate(t *testing.T) {
	node := &broken{info: func() Info { return Info{ID: 7} }}
	metrics := telemetry.New(telemetry.Config{State: func() telemetry.State { return telemetry.State{} }})
	conn, _ := serve(t, node, metrics, func(s *Server) { s.gate.Calls = rate.NewLimiter(rate.Every(time.Hour), 2) })
	client := adminv1.NewNodeServiceClient(conn)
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
	if err := testutil.GatherAndCompare(metrics.Gatherer(), strings.NewReader(counted), "tidewire_rpc_calls_total"); err != nil {
		t.Error(err)
	}

	conn, _ = serve(t, node, metrics, func(s *Server) { s.gate.Calls = rate.NewLimiter(rate.Every(time.Millisecond), 1) })
	client = adminv1.NewNodeServiceClient(conn)
	for range 20 {
		if _, err := client.GetNode(t.Context(), &adminv1.GetNodeRequest{}); err != nil {
			t.Fatal(err)
		}
	}
}

// Refusing costs time as well, so a connection on which only refused calls come is closed.
func TestRefusedIsClosed(t *testing.T) {
	node := &broken{info: func() Info { return Info{ID: 7} }}
	var limiter *rate.Limiter
	conn, _ := serve(t, node, telemetry.New(telemetry.Config{}), func(s *Server) { limiter = s.gate.Calls })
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
	for range callRefusals {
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

// All contexts of a connection end with it, also those of refused calls with a deadline far away.
func TestConnEnds(t *testing.T) {
	var h stats.Handler = connEnds{telemetry.ServerHandler()}
	ctx := h.TagConn(t.Context(), &stats.ConnTagInfo{})
	call, cancel := context.WithTimeout(h.TagRPC(ctx, &stats.RPCTagInfo{}), time.Hour)
	defer cancel()
	h.HandleConn(ctx, &stats.ConnBegin{})
	if call.Err() != nil {
		t.Fatal("a call's context has ended before its connection")
	}
	h.HandleConn(ctx, &stats.ConnEnd{})
	if call.Err() == nil {
		t.Error("a call's context outlives its connection")
	}
}

// Clients that only watch do not delay the end, and are told that the node stops.
func TestStopEndsWatchers(t *testing.T) {
	s := newServer(&broken{}, zap.NewNop(), telemetry.New(telemetry.Config{}))
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	served := make(chan error, 1)
	go func() { served <- s.Serve(l) }()
	conn, err := grpc.NewClient(l.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	var watches []grpc.ServerStreamingClient[healthpb.HealthCheckResponse]
	for range 3 {
		w, err := healthpb.NewHealthClient(conn).Watch(t.Context(), &healthpb.HealthCheckRequest{})
		if err != nil {
			t.Fatal(err)
		}
		if r, err := w.Recv(); err != nil || r.Status != healthpb.HealthCheckResponse_SERVING {
			t.Fatal(r, err)
		}
		watches = append(watches, w)
	}
	s.Stop(context.Background()) // no deadline: Stop would wait as long as they watch
	if err := <-served; err != nil {
		t.Error(err)
	}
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

// Every method has an action, and every action is for an existing method.
func TestEachMethodAsksForLeave(t *testing.T) {
	s := newServer(&broken{}, zap.NewNop(), telemetry.New(telemetry.Config{}))
	defer s.grpc.Stop()
	var there []string
	for service, info := range s.grpc.GetServiceInfo() {
		for _, m := range info.Methods {
			method := "/" + service + "/" + m.Name
			there = append(there, method)
			if access[method] == "" {
				t.Errorf("%s needs no permission: give it an action in access.go", method)
			}
		}
	}
	for method := range access {
		if !slices.Contains(there, method) {
			t.Errorf("%s is not served", method)
		}
	}
	if err := s.authorize(&auth.Identity{}, "/x.Y/Z", nil); !errors.Is(err, auth.ErrDenied) {
		t.Errorf("a method without an action: %v", err)
	}
}

// A call without a deadline gets one. A call with a shorter one keeps it.
func TestDeadlines(t *testing.T) {
	s := newServer(&broken{}, zap.NewNop(), telemetry.New(telemetry.Config{}))
	defer s.grpc.Stop()
	short, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	for _, tc := range []struct {
		ctx   context.Context
		limit time.Duration
	}{{t.Context(), calls.Deadline}, {short, time.Second}} {
		_, err := s.unary(overHTTP(tc.ctx, pausing{}, nil), nil, &grpc.UnaryServerInfo{FullMethod: "/grpc.health.v1.Health/Check"}, func(ctx context.Context, _ any) (any, error) {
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

// Internal errors are in the log only. The caller gets a reference by which the log entry is found.
func TestErrors(t *testing.T) {
	core, logs := observer.New(zapcore.DebugLevel)
	s := newServer(&broken{}, zap.New(core), telemetry.New(telemetry.Config{}))
	defer s.grpc.Stop()
	err := s.status("/m", nil, errors.New("open /var/lib/secret: no such file"))
	if status.Code(err) != codes.Internal || strings.Contains(err.Error(), "secret") {
		t.Error(err)
	}
	if said := logs.FilterField(zap.String("method", "/m")).All(); len(said) != 1 || !strings.Contains(err.Error(), said[0].ContextMap()["reference"].(string)) {
		t.Errorf("%v: %v", err, logs.All())
	}
	busy := s.status("/m", nil, &wire.Error{Code: wire.CodeOverloaded, Bits: wire.ErrorRetriable, RetryAfter: 70 * time.Millisecond, Value: 12, Message: "full"})
	if st := status.Convert(busy); st.Code() != codes.ResourceExhausted || len(st.Details()) != 3 || st.Details()[2].(*errdetails.RetryInfo).RetryDelay.AsDuration() != 70*time.Millisecond ||
		st.Details()[0].(*errdetails.ErrorInfo).Metadata["limit"] != "12" {
		t.Error(st.Proto())
	}
	for _, id := range []explain.ID{explain.BadRequest, explain.ETagMismatch, explain.RequestIDReused, explain.NotDeleted, explain.NoSettings, explain.BadSettings} {
		if _, ok := explain.Lookup(id); !ok {
			t.Errorf("%s is not explained", id)
		}
	}
}
