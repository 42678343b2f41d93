// Package admin implements the gRPC services of a node: streams, the node itself, its cluster, its configuration,
// health and reflection (proto/admin/v1, docs/reference/admin-api.md).
//
// Every call passes the gate of package calls (intercept.go). The caller's permission is checked (access.go), and an
// error becomes a status (errors.go).
package admin

import (
	"context"
	"net"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/reflection"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/telemetry"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/disk"
	"github.com/tidewire/tidewire/broker/internal/engine"
	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/broker/internal/frontend/h2flow"
	"github.com/tidewire/tidewire/broker/internal/observe/outlook"
	"github.com/tidewire/tidewire/broker/internal/observe/recorder"
	"github.com/tidewire/tidewire/broker/internal/observe/steps"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/placement"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

// Limits of the API.
const (
	connWindow       = 32 << 20        // bytes that a client may send in all calls; gRPC renews it as they arrive
	handshakeTimeout = 5 * time.Second // from accept to the client's settings
)

// Observer has what the node learns by watching the cluster. Package manage implements it. Its methods do not
// authorize, and are safe for concurrent use.
type Observer interface {
	// Cluster describes every node, also those that do not answer before ctx ends.
	Cluster(context.Context) ClusterInfo
	// Forecast returns the latest forecast of this node, or nil. The caller must not change it.
	Forecast() *adminv1.Forecast
	// Outlook asks all nodes for their forecasts.
	Outlook(context.Context) *outlook.Cluster
	// Steps returns the lasting changes that the node has found in the cluster's time series.
	Steps(context.Context) []steps.Step
}

// Parts are the parts of a node that the API calls.
type Parts struct {
	Env       *env.Env
	Disk      *disk.Disk
	Guard     *access.Guard
	Peers     *peer.Peers
	Replicas  *replica.Replicas
	Consumers *consume.Consumers
	Recorder  *recorder.Recorder
	Placer    *placement.Placer
	Engine    *engine.Engine
	Gate      *calls.Gate
	Log       logv1.LogServiceServer // it is served on the same connections
	Observer  Observer
}

// Server serves gRPC. New makes one, Serve runs it, Stop ends it.
type Server struct {
	// With these, a server that lacks a method does not compile. Otherwise the generated stubs would answer for it.
	adminv1.UnsafeStreamServiceServer
	adminv1.UnsafeNodeServiceServer
	adminv1.UnsafeConfigServiceServer
	adminv1.UnsafeClusterServiceServer
	adminv1.UnsafeAutopilotServiceServer
	adminv1.UnsafePartitionServiceServer
	adminv1.UnsafeConsumerServiceServer
	adminv1.UnsafeQueueServiceServer
	adminv1.UnsafeConsumerAdminServiceServer
	adminv1.UnsafeFindingServiceServer
	adminv1.UnsafeClientServiceServer
	adminv1.UnsafeForecastServiceServer
	adminv1.UnsafeUpgradeServiceServer
	adminv1.UnsafeEventServiceServer
	adminv1.UnsafeAccessServiceServer
	adminv1.UnsafeQuotaServiceServer
	adminv1.UnsafeBackupServiceServer
	adminv1.UnsafeSourceServiceServer
	adminv1.UnsafeMirrorServiceServer

	env       *env.Env
	disk      *disk.Disk
	guard     *access.Guard
	peers     *peer.Peers
	replicas  *replica.Replicas
	consumers *consume.Consumers
	recorder  *recorder.Recorder
	placer    *placement.Placer
	engine    *engine.Engine
	gate      *calls.Gate
	observer  Observer

	began    time.Time
	grpc     *grpc.Server
	health   *health.Server
	draining atomic.Bool
	reading  atomic.Int32 // goroutines that read the disk for a snapshot of the cluster (clusterview.go)
}

// New makes a server, which Serve starts.
func New(p Parts) *Server {
	s := &Server{
		env:       p.Env,
		disk:      p.Disk,
		guard:     p.Guard,
		peers:     p.Peers,
		replicas:  p.Replicas,
		consumers: p.Consumers,
		recorder:  p.Recorder,
		placer:    p.Placer,
		engine:    p.Engine,
		gate:      p.Gate,
		observer:  p.Observer,
		began:     time.Now(),
		health:    health.NewServer(),
	}
	s.grpc = grpc.NewServer(
		grpc.Creds(callerCredentials{s.env.Memory}),
		grpc.InTapHandle(s.admit),
		grpc.ReadBufferSize(0), // h2flow.Meter already buffers reads
		grpc.ChainUnaryInterceptor(s.interceptUnary),
		grpc.ChainStreamInterceptor(s.interceptStream),
		grpc.StatsHandler(cancelOnClose{h2flow.StatsHandler{Handler: telemetry.ServerHandler()}}),
		grpc.ForceServerCodecV2(h2flow.NewCodec()),
		//lint:ignore SA1019 the replacement is global, and cannot tell which call a message belongs to
		grpc.RPCDecompressor(h2flow.KeepGzip{}),
		grpc.MaxRecvMsgSize(h2flow.MaxReceive),
		grpc.StaticStreamWindowSize(h2flow.GRPCWindow),
		grpc.StaticConnWindowSize(connWindow),
		grpc.MaxHeaderListSize(16<<10+creds.MaxJWT),
		grpc.ConnectionTimeout(handshakeTimeout),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: 10 * time.Second, PermitWithoutStream: true}),
		grpc.KeepaliveParams(keepalive.ServerParameters{
			Time:              time.Minute,
			Timeout:           20 * time.Second,
			MaxConnectionIdle: 15 * time.Minute,
		}),
	)
	adminServices := []grpc.ServiceDesc{
		adminv1.StreamService_ServiceDesc,
		adminv1.NodeService_ServiceDesc,
		adminv1.ConfigService_ServiceDesc,
		adminv1.ClusterService_ServiceDesc,
		adminv1.ConsumerService_ServiceDesc,
		adminv1.QueueService_ServiceDesc,
		adminv1.ClientService_ServiceDesc,
		adminv1.FindingService_ServiceDesc,
		adminv1.ForecastService_ServiceDesc,
		adminv1.AutopilotService_ServiceDesc,
		adminv1.PartitionService_ServiceDesc,
		adminv1.ConsumerAdminService_ServiceDesc,
		adminv1.UpgradeService_ServiceDesc,
		adminv1.EventService_ServiceDesc,
		adminv1.AccessService_ServiceDesc,
		adminv1.QuotaService_ServiceDesc,
		adminv1.BackupService_ServiceDesc,
		adminv1.SourceService_ServiceDesc,
		adminv1.MirrorService_ServiceDesc,
	}
	for _, service := range adminServices {
		s.grpc.RegisterService(s.withAuthenticatedDecode(service), s)
	}
	s.grpc.RegisterService(s.withAuthenticatedDecode(logv1.LogService_ServiceDesc), p.Log)
	s.grpc.RegisterService(s.withAuthenticatedDecode(healthpb.Health_ServiceDesc), s.health)
	reflection.Register(s.grpc)
	s.SetCutOff(false)
	return s
}

// state returns the catalog as this node knows it.
func (s *Server) state() *catalog.State { return s.env.Catalog.State() }

// engineFor returns a handle to the engine that acts with the permissions of the caller in ctx. The handle writes no
// audit log, because Server.audit does.
func (s *Server) engineFor(ctx context.Context) *engine.Caller {
	return s.engine.As(*calls.Caller(ctx)).Unaudited()
}

// Serve accepts connections from l until Stop.
func (s *Server) Serve(l net.Listener) error { return s.grpc.Serve(l) }

// Drain tells clients that watch the node's health that it stops. The server answers calls until Stop.
func (s *Server) Drain() {
	s.draining.Store(true)
	s.health.Shutdown()
}

// Disconnect closes all connections at once, without notice to the clients. Stop must follow.
func (s *Server) Disconnect() { s.grpc.Stop() }

// Stop waits for the calls in progress, until ctx ends. Streams that only watch end at once.
func (s *Server) Stop(ctx context.Context) {
	s.Drain()
	s.gate.Stop()
	stop := context.AfterFunc(ctx, s.grpc.Stop)
	defer stop()
	s.grpc.GracefulStop()
}

// SetCutOff tells the server whether its node is partitioned from the other nodes. While it is, the health service says
// NOT_SERVING, and calls of LogService fail with UNAVAILABLE within a second.
func (s *Server) SetCutOff(cutOff bool) {
	s.gate.CutOff.Store(cutOff)
	status := healthpb.HealthCheckResponse_SERVING
	if cutOff {
		status = healthpb.HealthCheckResponse_NOT_SERVING
	}
	s.health.SetServingStatus("", status) // has no effect after Drain
	for name := range s.grpc.GetServiceInfo() {
		s.health.SetServingStatus(name, status)
	}
}
