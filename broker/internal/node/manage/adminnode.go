package manage

import (
	"context"
	"path"
	"time"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/failures"
	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/base/quota"
	"github.com/tidewire/tidewire/broker/internal/base/roster"
	"github.com/tidewire/tidewire/broker/internal/disk"
	"github.com/tidewire/tidewire/broker/internal/engine"
	"github.com/tidewire/tidewire/broker/internal/frontend/admin"
	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/broker/internal/observe/outlook"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// adminNode is the node as the admin API sees it.
type adminNode struct {
	manager *Manager
	began   time.Time
}

func (a *adminNode) State() *catalog.State               { return a.manager.Catalog.State() }
func (a *adminNode) Recoverer() (admin.Recoverer, error) { return a.manager.placer, nil }
func (a *adminNode) Consumers() (admin.Consumers, error) {
	return adminConsumers{a.manager.consumers, a.manager.engine.Redriver, a.manager.engine}, nil
}
func (a *adminNode) Eraser() (admin.Erasures, error)   { return a, nil }
func (a *adminNode) Confirm(ctx context.Context) error { return a.manager.engine.ConfirmCatalog(ctx) }
func (a *adminNode) Forecast() *adminv1.Forecast       { return a.manager.latestForecast() }

func (a *adminNode) Cluster() (admin.Cluster, error) {
	return adminCluster{a.manager.placer, a.manager}, nil
}

func (a *adminNode) Shared() (*memory.Memory, *roster.Roster, *quota.Book, *failures.Book) {
	return a.manager.Memory, &a.manager.Clients, &a.manager.Usage, &a.manager.Failures
}

func (a *adminNode) Outlook(ctx context.Context) (*outlook.Cluster, error) {
	return a.manager.outlook(ctx), nil
}

func (a *adminNode) Removals(ctx context.Context, st *catalog.Stream) (uint64, error) {
	return a.manager.engine.Jobs().Removals(ctx, st)
}

func (a *adminNode) Upgrade(ctx context.Context, check bool) (int, error) {
	return a.manager.peers.Upgrade(ctx, check)
}

func (a *adminNode) SetAutopilot(ctx context.Context, mode catalog.Mode, check bool) (catalog.Mode, error) {
	return a.manager.placer.SetAutopilot(ctx, mode, check)
}

func (a *adminNode) SetThrottling(ctx context.Context, on, check bool) error {
	return a.manager.placer.SetThrottling(ctx, on, check)
}

// caller returns the engine as the client of a call.
func (a *adminNode) caller(ctx context.Context) *engine.Caller {
	return a.manager.engine.As(*calls.Caller(ctx)).Unaudited()
}

func (a *adminNode) Replay(id, digest string) (*catalog.Stream, bool, error) {
	return a.manager.engine.Replay(id, digest)
}

func (a *adminNode) CreateStream(ctx context.Context, spec catalog.StreamSpec, check bool, options ...catalog.Option) (*catalog.Stream, error) {
	return a.caller(ctx).CreateStream(ctx, spec, check, options...)
}

func (a *adminNode) UpdateStream(ctx context.Context, name string, update catalog.StreamUpdate, check bool, options ...catalog.Option) (*catalog.Stream, error) {
	return a.caller(ctx).UpdateStream(ctx, name, update, check, options...)
}

func (a *adminNode) DeleteStream(ctx context.Context, name string, check bool, options ...catalog.Option) (*catalog.Stream, error) {
	return a.caller(ctx).DeleteStream(ctx, name, check, options...)
}

func (a *adminNode) UndeleteStream(ctx context.Context, id uint64, check bool, options ...catalog.Option) (*catalog.Stream, error) {
	return a.caller(ctx).UndeleteStream(ctx, id, check, options...)
}

func (a *adminNode) PurgeStream(ctx context.Context, id uint64, check bool, options ...catalog.Option) (*catalog.Stream, error) {
	return a.caller(ctx).PurgeStream(ctx, id, check, options...)
}

// Restore adds records from a backup to a partition.
func (a *adminNode) Restore(ctx context.Context, r api.Restore) (uint64, error) {
	return a.caller(ctx).Restore(ctx, r)
}

// Erase implements admin.Erasures.
func (a *adminNode) Erase(ctx context.Context, e api.Erase) ([]api.Erasure, error) {
	return a.caller(ctx).Erase(ctx, e)
}

// Erasures implements admin.Erasures.
func (a *adminNode) Erasures(ctx context.Context, st *catalog.Stream) ([]api.Erasure, []uint32) {
	return a.manager.engine.Erasures(ctx, st)
}

func (a *adminNode) Partitions(st *catalog.Stream) (all []wire.PartitionInfo) {
	for _, p := range a.PartitionsOf([]*catalog.Stream{st})[st.ID] {
		all = append(all, p.PartitionInfo)
	}
	return all
}

// PartitionsOf implements admin.Node.
func (a *adminNode) PartitionsOf(streams []*catalog.Stream) map[uint64][]api.Partition {
	ctx, cancel := context.WithTimeout(a.manager.Ctx, peer.StatusTime)
	defer cancel()
	replicas := a.manager.replicas
	looked := replicas.LookAt(ctx, streams, false)
	all := make(map[uint64][]api.Partition)
	for _, st := range streams {
		for i, info := range replicas.Describe(st, looked).Partitions {
			if info.Epoch == 0 { // no replica has answered: the leader is only the node that a client should ask
				info.Leader = 0
			}
			group := st.Partitions[i].Group
			state, asked := looked[group]
			if p := replicas.Partitions.Group(group); !asked && p != nil && info.Epoch != 0 {
				state.Gapless = p.Gapless()
			}
			all[st.ID] = append(all[st.ID], api.Partition{PartitionInfo: info, Gapless: state.Gapless})
		}
	}
	return all
}

// ArchivedBytes returns what each partition of a stream has in the object store.
func (a *adminNode) ArchivedBytes(st *catalog.Stream) []uint64 {
	ctx, cancel := context.WithTimeout(a.manager.Ctx, peer.StatusTime)
	defer cancel()
	if st.Deleted != 0 { // its partitions do not run
		return a.manager.replicas.ListedBytes(ctx, st)
	}
	looked := a.manager.replicas.LookAt(ctx, []*catalog.Stream{st}, false)
	all := a.manager.replicas.Partitions.All()
	sizes := make([]uint64, len(st.Partitions))
	for i := range st.Partitions {
		sizes[i] = looked[st.Partitions[i].Group].Moved
		if p := all[replica.Key{Stream: st.ID, Number: uint32(i)}]; p != nil {
			sizes[i] = uint64(p.Tier.State().Bytes())
		}
	}
	return sizes
}

// DeletedBytes counts a file as 0 if it is removed meanwhile, for example by a purge.
func (a *adminNode) DeletedBytes(st *catalog.Stream) (total uint64) {
	for _, p := range st.Partitions {
		dir := disk.PartitionDir(p.Group)
		names, _ := a.manager.disk.Data.Fs.List(dir)
		for _, name := range names {
			if size, err := a.manager.disk.Data.Fs.Size(path.Join(dir, name)); err == nil {
				total += uint64(size)
			}
		}
	}
	return total
}

func (a *adminNode) DeleteGrace() time.Duration { return a.manager.Config().DeleteGrace }

func (a *adminNode) WireError(err error) *wire.Error { return a.manager.WireError(err) }

func (a *adminNode) Info() admin.Info {
	mg := a.manager
	cfg := a.manager.Config()
	disk := mg.disk.State()
	return admin.Info{
		ID: mg.Identity.Node, Incarnation: mg.Identity.Incarnation, Cluster: mg.Identity.ClusterHex, Version: mg.Built,
		Began: a.began, Addresses: []string{mg.Bound.String()}, Connections: mg.Connections.Load(),
		Streams: len(mg.Catalog.State().Living()), Partitions: len(mg.replicas.Partitions.All()), DiskTotal: uint64(disk.Total), DiskFree: uint64(disk.Free),
		Limits: []admin.Limit{
			{Name: "max_connections", Value: int64(cfg.MaxConnections), Unit: "count"},
			{Name: "max_partitions", Value: int64(env.MaxPartitions(cfg)), Unit: "count"},
			{Name: "max_requests", Value: int64(cfg.MaxRequests), Unit: "count"},
			{Name: "max_conversations", Value: int64(cfg.MaxConversations), Unit: "count"},
			{Name: "max_cursors", Value: int64(cfg.MaxCursors), Unit: "count"},
			{Name: "publish_memory", Value: cfg.PublishMemory, Unit: "bytes"},
			{Name: "hot_memory", Value: cfg.HotMemory, Unit: "bytes"},
			{Name: "outbound_memory", Value: cfg.OutboundMemory, Unit: "bytes"},
			{Name: "inbound_memory", Value: cfg.InboundMemory, Unit: "bytes"},
			{Name: "in_flight_bytes", Value: cfg.InFlightBytes, Unit: "bytes"},
			{Name: "credit", Value: cfg.Credit, Unit: "bytes"},
			{Name: "idle_timeout", Value: cfg.IdleTimeout.Milliseconds(), Unit: "ms"},
			{Name: "delete_grace", Value: cfg.DeleteGrace.Milliseconds(), Unit: "ms"},
		},
	}
}

func (a *adminNode) Authorize(id *auth.Identity, action auth.Action, stream string, subjects ...string) error {
	return a.manager.engine.As(*id).MayIndirectly(action, stream, subjects...) // the admin API publishes only through consumers
}

func (a *adminNode) Identify(ctx context.Context, id *auth.Identity, header string) error {
	return a.manager.guard.Bearer(ctx, id, header)
}

// Claimed returns the name that a call proves, or "". needed says that the node serves only callers with a name.
func (a *adminNode) Claimed(id auth.Identity, header string) (name string, needed bool) {
	if a.manager.Certs == nil {
		return "", false
	}
	return a.manager.guard.Claimed(id, header), true
}

func (a *adminNode) Sees(id *auth.Identity) func(*catalog.Stream) bool {
	return a.manager.guard.Sees(id)
}

func (a *adminNode) Acted(id *auth.Identity, action, stream, request string, err error) {
	a.manager.guard.Audit.Acted(id, action, stream, request, err)
}

func (a *adminNode) MayRead(id *auth.Identity, filters []string) bool {
	return a.manager.guard.Decide(new(access.Answers), id, auth.Read, "", filters) == nil
}

func (a *adminNode) MayList(id *auth.Identity, filters []string) bool { return a.MayRead(id, filters) }
