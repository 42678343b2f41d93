package admin

import (
	"cmp"
	"context"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/broker/internal/frontend/admin"
	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/broker/internal/outlook"
	"github.com/tidewire/tidewire/cluster"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// Node is what the API needs of its node. Its methods are safe for concurrent use.
type Node interface {
	admin.StreamNode
	// Authorize returns an error if a client may not do something. The server asks it only if Config.Callers is nil.
	Authorize(id *auth.Identity, action auth.Action, resource string) error
	WireError(err error) *wire.Error // logs internal errors in full
}

// Access decides about callers. Its methods are safe for concurrent use.
type Access interface {
	// Identify makes id that of the holder of the token in the header, if there is one. id is what the connection says.
	Identify(ctx context.Context, id *auth.Identity, header string) error
	// Authorize returns an error if a client may not do something. stream is a name, or "". subjects are those that the request concerns.
	Authorize(id *auth.Identity, action auth.Action, stream string, subjects ...string) error
	// Sees returns a function that reports whether the client may know of a stream. Only one goroutine at a time may call it.
	Sees(id *auth.Identity) func(*cluster.Stream) bool
	// Acted notes an administrative act in the audit log. request has its details.
	Acted(id *auth.Identity, action, stream, request string, err error)
}

// Config is what a Server needs.
type Config struct {
	Logger   *zap.Logger
	Node     Node
	Settings Settings                    // nil: the node was not started from a configuration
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
	// Outlook asks all nodes for their forecasts. nil: ForecastService refuses its calls.
	Outlook func(context.Context) *outlook.Cluster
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
	Restore func(context.Context, Restore) (end uint64, err error)
	// SetAutopilot sets the mode of the autopilot, and returns the mode before. With check it changes nothing. nil: the mode cannot be set.
	SetAutopilot func(ctx context.Context, mode cluster.Mode, check bool) (before cluster.Mode, err error)

	Log logv1.LogServiceServer // nil: there is no LogService
}

// Caller returns who makes a call. ctx is the one that the method gets.
func Caller(ctx context.Context) *auth.Identity { return calls.Caller(ctx) }

// Metrics counts calls. telemetry.Metrics implements it.
type Metrics interface{ calls.Metrics }

// New makes a server, which Serve starts.
func New(cfg Config) *Server {
	cfg.Access = cmp.Or[adminv1.AccessServiceServer](cfg.Access, adminv1.UnimplementedAccessServiceServer{})
	cfg.Quotas = cmp.Or[adminv1.QuotaServiceServer](cfg.Quotas, adminv1.UnimplementedQuotaServiceServer{})
	cfg.Backups = cmp.Or[adminv1.BackupServiceServer](cfg.Backups, adminv1.UnimplementedBackupServiceServer{})
	node := &adapter{StreamNode: cfg.Node, Access: cmp.Or[Access](cfg.Callers, byNode{cfg.Node}), cfg: cfg}
	return NewInside(node, calls.NewGate(node, cfg.Logger, cfg.Metrics), cfg)
}

// NewInside is for this module. Other programs call New.
func NewInside(node admin.Node, gate *calls.Gate, cfg Config) *Server {
	return admin.New(node, gate, admin.Services{Access: cfg.Access, Quotas: cfg.Quotas, Backups: cfg.Backups, Log: cfg.Log,
		Settings: cfg.Settings, Activity: cfg.Activity})
}
