package broker

import (
	"context"
	"path"
	"time"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/broker/admin"
	"github.com/tidewire/tidewire/broker/internal/quota"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/wire"
)

// adminConfig connects the admin API with the node.
func (n *Node) adminConfig() admin.Config {
	node := &adminNode{streamChanges: &streamChanges{n}, n: n, began: time.Now()}
	return admin.Config{Logger: n.log.Named("admin"), Node: node, Settings: n.config().Settings, Metrics: n.metrics, Cluster: adminCluster{&mover{n}, &clusterView{n}},
		Access: &accessService{n: n}, Callers: &adminCallers{n}, Consumers: &adminConsumers{n}, Erasures: &adminErasures{n},
		ArchivedBytes: node.archivedBytes, Forecast: n.latestForecast, Activity: n.clusterActivity, Restore: n.restoreRecords, Log: n.logAPI, Confirm: n.confirmCatalog}
}

// confirmCatalog waits until this node knows every change of the catalog that was acknowledged before the call.
func (n *Node) confirmCatalog(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, confirmTime)
	defer cancel()
	if err := n.catalog.Confirm(ctx); err != nil {
		return &wire.Error{Code: wire.CodeNotLeader, Bits: wire.ErrorRetriable, RetryAfter: time.Second,
			Message: "no leader confirms the list of streams: is a majority of the nodes running? `tidewire cluster status` tells"}
	}
	return nil
}

// adminNode is the node as the admin API sees it (admin.Node).
type adminNode struct {
	*streamChanges
	n     *Node
	began time.Time
}

// Memory implements quota.Node.
func (a *adminNode) Memory() *quota.Memory { return a.n.memory }

func (a *adminNode) State() *cluster.State { return a.n.catalog.State() }

// streamChanges changes streams.
type streamChanges struct{ n *Node }

// Replay implements admin.Node. The catalog remembers the change, but not whether this node has served it. If the stream did not start, the
// request was answered with an error. When the request is repeated, the answer must be OK only after the stream has started.
func (a *streamChanges) Replay(id, digest string) (*cluster.Stream, bool, error) {
	st, found, err := a.n.catalog.Replay(id, digest)
	if err != nil || !found || st.Deleted != 0 {
		return st, found, err
	}
	if now := a.n.catalog.State().Streams[st.ID]; now != nil && now.Deleted == 0 {
		a.n.streamUpdated(now)
		err = a.n.revive(a.n.ctx, now)
	} // otherwise the stream was deleted after the change, which was still made
	return st, true, err
}

// CreateStream implements admin.Node. With check it creates nothing.
func (a *streamChanges) CreateStream(ctx context.Context, spec cluster.StreamSpec, check bool, options ...cluster.Option) (*cluster.Stream, error) {
	if err := a.n.mayTier(spec.Name, spec.Tiering); err != nil {
		return nil, err
	}
	if check {
		if err := a.n.checkGathered(spec.Replicas); err != nil {
			return nil, err
		}
		known, err := a.n.roomFor(spec)
		if err != nil {
			return nil, err
		}
		defer known()
		return a.n.catalog.CreateStream(ctx, spec, append(options, cluster.CheckOnly())...)
	}
	return a.n.createStream(ctx, spec, options...)
}

// UpdateStream implements admin.Node.
func (a *streamChanges) UpdateStream(ctx context.Context, name string, update cluster.StreamUpdate, check bool, options ...cluster.Option) (*cluster.Stream, error) {
	if err := a.n.mayTier(name, update.Tiering); err != nil {
		return nil, err
	}
	if st := a.n.catalog.State().Stream(name); st != nil && update.Replicas != nil {
		if err := (&mover{a.n}).mayShrink(ctx, st); err != nil {
			return nil, err
		}
	}
	if check {
		known, err := a.n.roomToGrow(name, &update)
		if err != nil {
			return nil, err
		}
		defer known()
		return a.n.catalog.UpdateStream(ctx, name, update, append(options, cluster.CheckOnly())...)
	}
	return a.n.updateStream(ctx, name, update, options...)
}

// DeleteStream implements admin.Node.
func (a *streamChanges) DeleteStream(ctx context.Context, name string, check bool, options ...cluster.Option) (*cluster.Stream, error) {
	if check {
		options = append(options, cluster.CheckOnly())
	}
	return a.n.catalog.DeleteStream(ctx, name, options...)
}

// UndeleteStream implements admin.Node.
func (a *streamChanges) UndeleteStream(ctx context.Context, id uint64, check bool, options ...cluster.Option) (*cluster.Stream, error) {
	if check {
		return a.n.undeleteStream(ctx, id, append(options, cluster.CheckOnly())...)
	}
	st, err := a.n.undeleteStream(ctx, id, options...)
	if err != nil {
		return nil, err
	}
	return st, a.n.revive(a.n.ctx, st)
}

// PurgeStream implements admin.Node.
func (a *streamChanges) PurgeStream(ctx context.Context, id uint64, check bool, options ...cluster.Option) (*cluster.Stream, error) {
	if check {
		options = append(options, cluster.CheckOnly())
	}
	return a.n.catalog.PurgeStream(ctx, id, options...)
}

// Partitions implements admin.Node.
func (a *adminNode) Partitions(st *cluster.Stream) []wire.PartitionInfo {
	ctx, cancel := context.WithTimeout(a.n.ctx, statusTime)
	defer cancel()
	all := a.n.describe(st, a.n.lookAt(ctx, []*cluster.Stream{st}, false)).Partitions
	for i := range all {
		if all[i].Epoch == 0 { // no replica has answered: the leader is only the node that a client should ask
			all[i].Leader = 0
		}
	}
	return all
}

// archivedBytes returns what each partition of a stream has in the object store.
func (a *adminNode) archivedBytes(st *cluster.Stream) []uint64 {
	ctx, cancel := context.WithTimeout(a.n.ctx, statusTime)
	defer cancel()
	if st.Deleted != 0 { // its partitions do not run
		return a.n.listedBytes(ctx, st)
	}
	looked, all := a.n.lookAt(ctx, []*cluster.Stream{st}, false), a.n.partitions.all()
	sizes := make([]uint64, len(st.Partitions))
	for i := range st.Partitions {
		sizes[i] = looked[st.Partitions[i].Group].Moved
		if p := all[partKey{st.ID, uint32(i)}]; p != nil {
			sizes[i] = uint64(p.tier.State().Bytes())
		}
	}
	return sizes
}

// DeletedBytes implements admin.Node. A file that is removed meanwhile, for example by a purge, counts as 0.
func (a *adminNode) DeletedBytes(st *cluster.Stream) (total uint64) {
	for _, p := range st.Partitions {
		dir := partitionDir(p.Group)
		names, _ := a.n.data.fs.List(dir)
		for _, name := range names {
			if size, err := a.n.data.fs.Size(path.Join(dir, name)); err == nil {
				total += uint64(size)
			}
		}
	}
	return total
}

// DeleteGrace implements admin.Node.
func (a *adminNode) DeleteGrace() time.Duration { return a.n.config().DeleteGrace }

// Authorize implements admin.Node.
func (a *adminNode) Authorize(id *auth.Identity, action auth.Action, resource string) error {
	return a.n.authorize(new(answers), id, action, resource)
}

// WireError implements admin.Node.
func (a *adminNode) WireError(err error) *wire.Error { return a.n.wireError(err) }

// Info implements admin.Node.
func (a *adminNode) Info() admin.Info {
	n, cfg := a.n, a.n.config()
	disk := n.diskState()
	return admin.Info{
		ID: n.identity.Node, Incarnation: n.identity.Incarnation, Cluster: n.identity.ClusterHex, Version: n.built,
		Began: a.began, Addresses: []string{n.addr.String()}, Connections: n.connections.Load(),
		Streams: len(n.catalog.State().Living()), Partitions: len(n.partitions.all()), DiskTotal: uint64(disk.Total), DiskFree: uint64(disk.Free),
		Limits: []admin.Limit{
			{Name: "max_connections", Value: int64(cfg.MaxConnections), Unit: "count"},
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
