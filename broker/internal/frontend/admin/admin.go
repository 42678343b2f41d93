// Package admin implements the gRPC services of a node: streams, the node itself, its cluster, its configuration, health and reflection
// (proto/admin/v1, docs/reference/admin-api.md).
//
// Every call goes through the same steps (intercept.go). It is counted and logged, a panic in it is recovered, it gets a deadline, the
// caller's permission is checked (access.go), and an error becomes a status (errors.go).
package admin

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/reflection"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/broker/internal/api"
	"github.com/tidewire/tidewire/broker/internal/memory"
	"github.com/tidewire/tidewire/broker/internal/roster"
	"github.com/tidewire/tidewire/broker/telemetry"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/internal/capacity"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// Limits of the API.
const (
	maxReceive       = wire.MaxFilteredBatch + 64<<10 // bytes of one message to the node: the largest batch, or record with its subject and headers
	streamWindow     = 256 << 10                      // bytes that the client of a call may send before the handler wants them, at first
	grpcWindow       = 256 << 20                      // what gRPC takes that to be; see window
	connWindow       = 32 << 20                       // the same for all calls of a connection; gRPC renews it as the bytes arrive
	handshakeTimeout = 5 * time.Second                // from accept to the client's settings
	defaultDeadline  = 30 * time.Second               // for calls without one
	readBuffer       = 4 << 10                        // bytes read ahead of one connection: calls are small
)

// Node is what the API needs of its node. Its methods are safe for concurrent use. Those that change a stream return when this node serves
// the change. With check they change nothing.
type Node interface {
	State() *cluster.State
	// Replay returns the result of an earlier request with that id, when this node serves it. err can also say that this node does not
	// serve it.
	Replay(id, digest string) (st *cluster.Stream, found bool, err error)
	CreateStream(ctx context.Context, spec cluster.StreamSpec, check bool, options ...cluster.Option) (*cluster.Stream, error)
	UpdateStream(ctx context.Context, name string, update cluster.StreamUpdate, check bool, options ...cluster.Option) (*cluster.Stream, error)
	DeleteStream(ctx context.Context, name string, check bool, options ...cluster.Option) (*cluster.Stream, error)
	UndeleteStream(ctx context.Context, id uint64, check bool, options ...cluster.Option) (*cluster.Stream, error)
	PurgeStream(ctx context.Context, id uint64, check bool, options ...cluster.Option) (*cluster.Stream, error)
	Partitions(st *cluster.Stream) []wire.PartitionInfo
	DeletedBytes(st *cluster.Stream) uint64 // what the files of a deleted stream take on this node; reads the disk
	DeleteGrace() time.Duration
	Info() Info
	// Authorize returns an error if a client may not do something. The server asks it only if Config.Callers is nil.
	Authorize(id *auth.Identity, action auth.Action, resource string) error
	WireError(err error) *wire.Error // logs internal errors in full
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

// Config is what a Server needs.
type Config struct {
	Logger   *zap.Logger
	Node     Node
	Settings api.Settings                // nil: the node was not started from a configuration
	Cluster  Cluster                     // nil: ClusterService refuses its calls, and streams come without replicas
	Access   adminv1.AccessServiceServer // nil: AccessService refuses its calls
	Quotas   adminv1.QuotaServiceServer  // nil: QuotaService refuses its calls
	Backups  adminv1.BackupServiceServer // nil: BackupService refuses its calls
	Callers  Access                      // nil: Node.Authorize decides, tokens are ignored, and there is no audit log
	Metrics  Metrics

	Consumers Consumers // nil: ConsumerService refuses its calls
	// Confirm waits until Node.State has all that was acknowledged anywhere before the call. nil: it always has.
	Confirm func(context.Context) error
	// Forecast returns the latest forecast of the node, which the server must not change. nil: there is none yet.
	Forecast func() *adminv1.Forecast
	// Outlook asks all nodes what they foretell. nil: ForecastService refuses its calls.
	Outlook func(context.Context) *capacity.Cluster
	// Activity asks all nodes what they do. The server may change the result. nil: ClusterInfo.Survey tells.
	Activity func(context.Context) *adminv1.GetActivityResponse
	// MayRead reports whether a client may read all that filters match. That it may not is no refusal. nil: findings show no keys, and lists show all consumers.
	MayRead func(id *auth.Identity, filters []string) bool
	// Removals returns a number that changes when single records of a stream are removed by their offsets. nil: none are.
	Removals func(context.Context, *cluster.Stream) (uint64, error)
	// ArchivedBytes returns what each partition of a stream has in the object store. nil: nothing.
	ArchivedBytes func(*cluster.Stream) []uint64
	Erasures      Erasures // nil: StreamService erases no records
	// Restore adds records from a backup to a partition, and returns where the partition ends then. nil: StreamService restores no records.
	Restore func(context.Context, api.Restore) (end uint64, err error)
	// SetAutopilot sets the mode of the autopilot, and returns the mode before. With check it changes nothing. nil: the mode cannot be set.
	SetAutopilot func(ctx context.Context, mode cluster.Mode, check bool) (before cluster.Mode, err error)

	Log logv1.LogServiceServer // nil: there is no LogService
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
	adminv1.UnsafeFindingServiceServer
	adminv1.UnsafeClientServiceServer
	adminv1.UnsafeForecastServiceServer

	cfg       Config
	clusterID func() string
	roster    *roster.Roster
	grpc      *grpc.Server
	health    *health.Server
	draining  atomic.Bool
	cutOff    cutOff
	reading   atomic.Int32    // goroutines that read the disk for a look at the cluster
	ending    context.Context // ends streams that only watch
	end       context.CancelFunc
	lane               // of the callers that have none of their own
	lanes     sync.Map // of the others, see laneOf
}

// New makes a server, which Serve starts.
func New(cfg Config) *Server {
	if cfg.Access == nil {
		cfg.Access = adminv1.UnimplementedAccessServiceServer{}
	}
	if cfg.Quotas == nil {
		cfg.Quotas = adminv1.UnimplementedQuotaServiceServer{}
	}
	if cfg.Backups == nil {
		cfg.Backups = adminv1.UnimplementedBackupServiceServer{}
	}
	if cfg.Callers == nil {
		cfg.Callers = byNode{cfg.Node}
	}
	s := &Server{cfg: cfg, roster: roster.Of(cfg.Node), health: health.NewServer(), lane: newLane()}
	s.clusterID = sync.OnceValue(func() string { return cfg.Node.Info().Cluster })
	s.ending, s.end = context.WithCancel(context.Background())
	s.grpc = grpc.NewServer(
		grpc.Creds(callers{memory.Of(cfg.Node)}),
		grpc.InTapHandle(s.admit),
		grpc.ReadBufferSize(0), // the meter has the buffer
		grpc.ChainUnaryInterceptor(s.unary),
		grpc.ChainStreamInterceptor(s.stream),
		grpc.StatsHandler(connEnds{telemetry.ServerHandler()}),
		grpc.ForceServerCodecV2(newCodec()),
		grpc.MaxRecvMsgSize(maxReceive),
		grpc.StaticStreamWindowSize(grpcWindow),
		grpc.StaticConnWindowSize(connWindow),
		grpc.MaxHeaderListSize(16<<10),
		grpc.ConnectionTimeout(handshakeTimeout),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: 10 * time.Second, PermitWithoutStream: true}),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: time.Minute, Timeout: 20 * time.Second, MaxConnectionIdle: 15 * time.Minute}),
	)
	for _, service := range []grpc.ServiceDesc{adminv1.StreamService_ServiceDesc, adminv1.NodeService_ServiceDesc, adminv1.ConfigService_ServiceDesc,
		adminv1.ClusterService_ServiceDesc, adminv1.ConsumerService_ServiceDesc, adminv1.QueueService_ServiceDesc, adminv1.ClientService_ServiceDesc} {
		s.grpc.RegisterService(s.reads(service), s)
	}
	s.grpc.RegisterService(s.reads(adminv1.FindingService_ServiceDesc), s)
	s.grpc.RegisterService(s.reads(adminv1.ForecastService_ServiceDesc), s)
	s.grpc.RegisterService(s.reads(adminv1.AccessService_ServiceDesc), cfg.Access)
	s.grpc.RegisterService(s.reads(adminv1.QuotaService_ServiceDesc), cfg.Quotas)
	s.grpc.RegisterService(s.reads(adminv1.BackupService_ServiceDesc), cfg.Backups)
	s.grpc.RegisterService(s.reads(adminv1.AutopilotService_ServiceDesc), s)
	s.grpc.RegisterService(s.reads(adminv1.PartitionService_ServiceDesc), s)
	if cfg.Log != nil {
		s.grpc.RegisterService(s.reads(logv1.LogService_ServiceDesc), cfg.Log)
	}
	s.grpc.RegisterService(s.reads(healthpb.Health_ServiceDesc), s.health)
	reflection.Register(s.grpc)
	s.setHealth(healthpb.HealthCheckResponse_SERVING)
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
	s.end()
	stop := context.AfterFunc(ctx, s.grpc.Stop)
	defer stop()
	s.grpc.GracefulStop()
}

// confirm waits until this node knows all streams that were created before the call; see Config.Confirm.
func (s *Server) confirm(ctx context.Context) error {
	if s.cfg.Confirm == nil {
		return nil
	}
	return s.cfg.Confirm(ctx)
}
