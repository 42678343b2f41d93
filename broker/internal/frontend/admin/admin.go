// Package admin implements the gRPC services of a node: streams, the node itself, its cluster, its configuration, health and reflection
// (proto/admin/v1, docs/reference/admin-api.md).
//
// Every call passes the gate of package calls (intercept.go). The caller's permission is checked (access.go), and an
// error becomes a status (errors.go).
package admin

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/reflection"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/roster"
	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/broker/internal/base/telemetry"
	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/broker/internal/frontend/h2flow"
	"github.com/tidewire/tidewire/broker/internal/observe/outlook"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// Limits of the API.
const (
	connWindow       = 32 << 20        // bytes that a client may send in all calls; gRPC renews it as they arrive
	handshakeTimeout = 5 * time.Second // from accept to the client's settings
)

// Node is all that the API needs of its node. Its methods are safe for concurrent use.
type Node interface {
	calls.Node
	StreamNode
	// Sees returns a function that reports whether the client may know of a stream. Only one goroutine at a time may call it.
	Sees(id *auth.Identity) func(*catalog.Stream) bool
	// PartitionsOf returns the partitions of streams that are not deleted, by the id of the stream. It asks each other node once.
	PartitionsOf(streams []*catalog.Stream) map[uint64][]api.Partition
	// MayList and MayRead report whether a client may see a consumer of these filters, and the keys of its records. That
	// it may not is no refusal.
	MayList(id *auth.Identity, filters []string) bool
	MayRead(id *auth.Identity, filters []string) bool
	SeesClients(*auth.Identity) bool
	// Acted notes an administrative act in the audit log. request has its details.
	Acted(id *auth.Identity, action, stream, request string, err error)

	// The error of these methods refuses a call that needs the part.
	Cluster() (Cluster, error)
	Recoverer() (Recoverer, error)
	Consumers() (Consumers, error)
	Eraser() (Erasures, error)

	// Confirm waits until State has all that was acknowledged anywhere before the call.
	Confirm(context.Context) error
	// Forecast returns the latest forecast of the node, or nil. The server must not change it.
	Forecast() *adminv1.Forecast
	// Outlook and AskClients ask all nodes.
	Outlook(context.Context) (*outlook.Cluster, error)
	AskClients(context.Context, *roster.Query) (roster.Answer, error)
	// Removals returns a number that changes when single records of a stream are removed by their offsets.
	Removals(context.Context, *catalog.Stream) (uint64, error)
	// ArchivedBytes returns what each partition of a stream has in object storage.
	ArchivedBytes(*catalog.Stream) []uint64
	// Restore adds records from a backup to a partition, and returns where the partition ends then.
	Restore(context.Context, api.Restore) (end uint64, err error)
	// DeclareConsumer creates a consumer of the streams, with the caller's permissions. Only
	// with ToUpdate may it change an existing one.
	DeclareConsumer(ctx context.Context, streams []*catalog.Stream, q *wire.Consume, intent scope.Intent) error
	// DeclaresConsumers fails if the node lacks DeclareConsumer. Its Consumers would then take a pause for a seek.
	DeclaresConsumers() error
	// ConsumerPage returns the first consumers of a range. It needs a node for which Consumers succeeds.
	ConsumerPage(context.Context, api.ConsumerRange) api.ConsumerPage
	// SetAutopilot sets the mode of the autopilot, and returns the mode before. With check it changes nothing.
	SetAutopilot(ctx context.Context, mode catalog.Mode, check bool) (before catalog.Mode, err error)
	// SetThrottling says whether the autopilot gives streams rate limits. With check it changes nothing.
	SetThrottling(ctx context.Context, on, check bool) error
	// Upgrade begins the newest data format, and returns the format before. With check it changes nothing.
	Upgrade(ctx context.Context, check bool) (before int, err error)
}

// StreamNode is also part of the released Node of broker/admin, so it cannot change. The methods that change a
// stream return when this node serves the change. With check they change nothing.
type StreamNode interface {
	State() *catalog.State
	// Replay returns the result of an earlier request with that id, when this node serves it. err can also say that this node does not
	// serve it.
	Replay(id, digest string) (st *catalog.Stream, found bool, err error)
	CreateStream(ctx context.Context, spec catalog.StreamSpec, check bool, options ...catalog.Option) (*catalog.Stream, error)
	UpdateStream(ctx context.Context, name string, update catalog.StreamUpdate, check bool, options ...catalog.Option) (*catalog.Stream, error)
	DeleteStream(ctx context.Context, name string, check bool, options ...catalog.Option) (*catalog.Stream, error)
	UndeleteStream(ctx context.Context, id uint64, check bool, options ...catalog.Option) (*catalog.Stream, error)
	PurgeStream(ctx context.Context, id uint64, check bool, options ...catalog.Option) (*catalog.Stream, error)
	Partitions(st *catalog.Stream) []wire.PartitionInfo
	DeletedBytes(st *catalog.Stream) uint64 // what the files of a deleted stream take on this node; reads the disk
	DeleteGrace() time.Duration
	Info() Info
}

// Info is what the node tells about itself.
type Info struct {
	ID, Incarnation     uint64
	Cluster, Version    string
	Began               time.Time
	Addresses           []string
	Connections         int64
	Streams, Partitions int
	Limits              []Limit
	DiskTotal, DiskFree uint64 // bytes; 0: not known
}

// Limit is one limit in force.
type Limit struct {
	Name  string
	Value int64
	Unit  string // "bytes", "ms" or "count"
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

	node      Node
	gate      *calls.Gate
	services  Services
	clusterID func() string
	grpc      *grpc.Server
	health    *health.Server
	draining  atomic.Bool
	reading   atomic.Int32 // goroutines that read the disk for a look at the cluster
}

// Services are the parts of the API that other packages implement.
type Services struct {
	Access   adminv1.AccessServiceServer
	Quotas   adminv1.QuotaServiceServer
	Backups  adminv1.BackupServiceServer
	Mirrors  adminv1.MirrorServiceServer // nil: there is no MirrorService
	Log      logv1.LogServiceServer      // nil: there is no LogService
	Settings api.Settings                // nil: the node was not started from a configuration
	Past     Past                        // nil: the timeline is empty
	// Activity asks all nodes what they do. The server may change the result. nil: ClusterInfo.Survey tells.
	Activity func(context.Context) *adminv1.GetActivityResponse
}

// New makes a server, which Serve starts.
func New(node Node, gate *calls.Gate, services Services) *Server {
	s := &Server{node: node, gate: gate, services: services, health: health.NewServer()}
	s.clusterID = sync.OnceValue(func() string { return node.Info().Cluster })
	s.grpc = grpc.NewServer(
		grpc.Creds(callers{gate}),
		grpc.InTapHandle(s.admit),
		grpc.ReadBufferSize(0), // the meter has the buffer
		grpc.ChainUnaryInterceptor(s.unary),
		grpc.ChainStreamInterceptor(s.stream),
		grpc.StatsHandler(connEnds{h2flow.Sizes{Handler: telemetry.ServerHandler()}}),
		grpc.ForceServerCodecV2(h2flow.NewCodec()),
		//lint:ignore SA1019 the replacement is global, and knows no call
		grpc.RPCDecompressor(h2flow.KeepGzip{}),
		grpc.MaxRecvMsgSize(h2flow.MaxReceive),
		grpc.StaticStreamWindowSize(h2flow.GRPCWindow),
		grpc.StaticConnWindowSize(connWindow),
		grpc.MaxHeaderListSize(16<<10+creds.MaxJWT),
		grpc.ConnectionTimeout(handshakeTimeout),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: 10 * time.Second, PermitWithoutStream: true}),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: time.Minute, Timeout: 20 * time.Second, MaxConnectionIdle: 15 * time.Minute}),
	)
	for _, service := range []grpc.ServiceDesc{adminv1.StreamService_ServiceDesc, adminv1.NodeService_ServiceDesc, adminv1.ConfigService_ServiceDesc,
		adminv1.ClusterService_ServiceDesc, adminv1.ConsumerService_ServiceDesc, adminv1.QueueService_ServiceDesc, adminv1.ClientService_ServiceDesc,
		adminv1.FindingService_ServiceDesc, adminv1.ForecastService_ServiceDesc, adminv1.AutopilotService_ServiceDesc,
		adminv1.PartitionService_ServiceDesc, adminv1.ConsumerAdminService_ServiceDesc, adminv1.UpgradeService_ServiceDesc,
		adminv1.EventService_ServiceDesc} {
		s.grpc.RegisterService(s.reads(service), s)
	}
	s.grpc.RegisterService(s.reads(adminv1.AccessService_ServiceDesc), services.Access)
	s.grpc.RegisterService(s.reads(adminv1.QuotaService_ServiceDesc), services.Quotas)
	s.grpc.RegisterService(s.reads(adminv1.BackupService_ServiceDesc), services.Backups)
	if services.Mirrors != nil {
		s.grpc.RegisterService(s.reads(adminv1.MirrorService_ServiceDesc), services.Mirrors)
	}
	if services.Log != nil {
		s.grpc.RegisterService(s.reads(logv1.LogService_ServiceDesc), services.Log)
	}
	s.grpc.RegisterService(s.reads(healthpb.Health_ServiceDesc), s.health)
	reflection.Register(s.grpc)
	s.SetCutOff(false)
	return s
}

// Serve accepts connections from l until Stop.
func (s *Server) Serve(l net.Listener) error { return s.grpc.Serve(l) }

// Drain tells clients that watch the node's health that it stops. The server answers calls until Stop.
func (s *Server) Drain() {
	s.draining.Store(true)
	s.health.Shutdown()
}

// Disconnect closes all connections without a word. Stop must follow.
func (s *Server) Disconnect() { s.grpc.Stop() }

// Stop lets calls under way end, until ctx ends. Streams that only watch end at once.
func (s *Server) Stop(ctx context.Context) {
	s.Drain()
	s.gate.Stop()
	stop := context.AfterFunc(ctx, s.grpc.Stop)
	defer stop()
	s.grpc.GracefulStop()
}

// SetCutOff tells the server whether its node is partitioned from the other nodes. While it is, the health service says
// NOT_SERVING, and calls of LogService fail with UNAVAILABLE within a second.
func (s *Server) SetCutOff(is bool) {
	s.gate.CutOff.Store(is)
	status := healthpb.HealthCheckResponse_SERVING
	if is {
		status = healthpb.HealthCheckResponse_NOT_SERVING
	}
	s.health.SetServingStatus("", status) // has no effect after Drain
	for name := range s.grpc.GetServiceInfo() {
		s.health.SetServingStatus(name, status)
	}
}
