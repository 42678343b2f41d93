package admin

import (
	"context"
	"math"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/broker/internal/api"
	"github.com/tidewire/tidewire/broker/internal/failures"
	"github.com/tidewire/tidewire/broker/internal/frontend/admin"
	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/broker/internal/memory"
	"github.com/tidewire/tidewire/broker/internal/outlook"
	"github.com/tidewire/tidewire/broker/internal/quota"
	"github.com/tidewire/tidewire/broker/internal/roster"
	"github.com/tidewire/tidewire/broker/internal/scope"
	"github.com/tidewire/tidewire/cluster"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// adapter implements admin.Node with a Config. It has the fallbacks for what the Config leaves out.
type adapter struct {
	calls.Inside
	admin.StreamNode
	Access
	cfg Config
}

// byNode is the Access of a server without Config.Callers.
type byNode struct{ node Node }

func (byNode) Identify(context.Context, *auth.Identity, string) error { return nil }

func (b byNode) Authorize(id *auth.Identity, action auth.Action, stream string, _ ...string) error {
	return b.node.Authorize(id, action, stream)
}

func (byNode) Sees(*auth.Identity) func(*cluster.Stream) bool {
	return func(*cluster.Stream) bool { return true }
}

func (byNode) Acted(*auth.Identity, string, string, string, error) {}

var errNoCluster = admin.Lacks("NO_CLUSTER", "this node cannot tell about a cluster")

// part returns have as a T, or refusal.
func part[T any](have any, refusal error) (T, error) {
	p, ok := have.(T)
	if ok {
		return p, nil
	}
	return p, refusal
}

func (a *adapter) Cluster() (Cluster, error)                  { return part[Cluster](a.cfg.Cluster, errNoCluster) }
func (a *adapter) Recoverer() (Recoverer, error)              { return part[Recoverer](a.cfg.Cluster, errNoCluster) }
func (a *adapter) WireError(err error) *wire.Error            { return a.cfg.Node.WireError(err) }
func (*adapter) SeesClients(*auth.Identity) bool              { return false }
func (*adapter) Claimed(auth.Identity, string) (string, bool) { return "", false }

func (a *adapter) Consumers() (Consumers, error) {
	return part[Consumers](a.cfg.Consumers, admin.Lacks("NO_CONSUMERS", "this node cannot tell about consumers"))
}

var errNoDeclare = admin.Lacks("NO_CONSUMERS", "this node cannot create, update or pause consumers")

func (*adapter) DeclaresConsumers() error { return errNoDeclare }

func (*adapter) DeclareConsumer(context.Context, []*cluster.Stream, *wire.Consume, scope.Intent) error {
	return errNoDeclare
}

func (a *adapter) ConsumerPage(ctx context.Context, r api.ConsumerRange) (page api.ConsumerPage) {
	page.States, page.Silent = a.cfg.Consumers.Consumers(ctx, r.Name)
	page.Catalog = a.State()
	return page
}

func (a *adapter) PartitionsOf(streams []*cluster.Stream) map[uint64][]api.Partition {
	all := make(map[uint64][]api.Partition)
	for _, st := range streams {
		for _, info := range a.Partitions(st) {
			all[st.ID] = append(all[st.ID], api.Partition{PartitionInfo: info})
		}
	}
	return all
}

func (a *adapter) Eraser() (Erasures, error) {
	return part[Erasures](a.cfg.Erasures, admin.Lacks("NO_ERASURES", "this node cannot erase records"))
}

func (*adapter) Shared() (*memory.Memory, *roster.Roster, *quota.Book, *failures.Book) {
	return memory.New(math.MaxInt64), new(roster.Roster), new(quota.Book), new(failures.Book)
}

func (*adapter) AskClients(context.Context, *roster.Query) (roster.Answer, error) {
	return roster.Answer{}, admin.Lacks("NO_CLUSTER", "this node cannot tell which clients are connected")
}

func (a *adapter) MayList(id *auth.Identity, filters []string) bool {
	return a.cfg.MayRead == nil || a.cfg.MayRead(id, filters)
}

func (a *adapter) MayRead(id *auth.Identity, filters []string) bool {
	return a.cfg.MayRead != nil && a.cfg.MayRead(id, filters)
}

func (a *adapter) Confirm(ctx context.Context) error {
	if a.cfg.Confirm == nil {
		return nil
	}
	return a.cfg.Confirm(ctx)
}

func (a *adapter) Forecast() *adminv1.Forecast {
	if a.cfg.Forecast == nil {
		return nil
	}
	return a.cfg.Forecast()
}

func (a *adapter) Outlook(ctx context.Context) (*outlook.Cluster, error) {
	if a.cfg.Outlook == nil {
		return nil, status.Error(codes.Unimplemented, "this server has no forecast of the cluster")
	}
	return a.cfg.Outlook(ctx), nil
}

func (a *adapter) Removals(ctx context.Context, st *cluster.Stream) (uint64, error) {
	if a.cfg.Removals == nil {
		return 0, nil
	}
	return a.cfg.Removals(ctx, st)
}

func (a *adapter) ArchivedBytes(st *cluster.Stream) []uint64 {
	if a.cfg.ArchivedBytes == nil {
		return nil
	}
	return a.cfg.ArchivedBytes(st)
}

func (a *adapter) Restore(ctx context.Context, r Restore) (uint64, error) {
	if a.cfg.Restore == nil {
		return 0, admin.Lacks("NO_RESTORE", "this node cannot restore records")
	}
	return a.cfg.Restore(ctx, r)
}

func (*adapter) Upgrade(context.Context, bool) (int, error) { return 0, errNoCluster }

func (*adapter) SetThrottling(context.Context, bool, bool) error { return errNoCluster }

func (a *adapter) SetAutopilot(ctx context.Context, mode cluster.Mode, check bool) (cluster.Mode, error) {
	if a.cfg.SetAutopilot == nil {
		return "", errNoCluster
	}
	return a.cfg.SetAutopilot(ctx, mode, check)
}
