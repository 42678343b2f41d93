package engine

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/raft"
)

// Replay implements admin.Node. The catalog remembers the change, but not whether this node has served it. If the stream did not start, the
// request was answered with an error. When the request is repeated, the answer must be OK only after the stream has started.
func (en *Engine) Replay(id, digest string) (*cluster.Stream, bool, error) {
	st, found, err := en.Catalog.Replay(id, digest)
	if err != nil || !found || st.Deleted != 0 {
		return st, found, err
	}
	if now := en.Catalog.State().Streams[st.ID]; now != nil && now.Deleted == 0 {
		en.replicas.StreamUpdated(now)
		err = en.replicas.Revive(en.Ctx, now)
	} // otherwise the stream was deleted after the change, which was still made
	return st, true, err
}

// CreateStream implements admin.Node. With check it creates nothing.
func (en *Engine) CreateStream(ctx context.Context, spec cluster.StreamSpec, check bool, options ...cluster.Option) (*cluster.Stream, error) {
	if err := en.replicas.MayTier(spec.Name, spec.Tiering); err != nil {
		return nil, err
	}
	if check {
		if err := en.CheckGathered(spec.Replicas); err != nil {
			return nil, err
		}
		known, err := en.roomFor(spec)
		if err != nil {
			return nil, err
		}
		defer known()
		return en.Catalog.CreateStream(ctx, spec, append(options, cluster.CheckOnly())...)
	}
	return en.Create(ctx, spec, options...)
}

// UpdateStream implements admin.Node.
func (en *Engine) UpdateStream(ctx context.Context, name string, update cluster.StreamUpdate, check bool, options ...cluster.Option) (*cluster.Stream, error) {
	if err := en.replicas.MayTier(name, update.Tiering); err != nil {
		return nil, err
	}
	if st := en.Catalog.State().Stream(name); st != nil && update.Replicas != nil {
		if err := en.placer.MayShrink(ctx, st); err != nil {
			return nil, err
		}
	}
	if check {
		known, err := en.roomToGrow(name, &update)
		if err != nil {
			return nil, err
		}
		defer known()
		return en.Catalog.UpdateStream(ctx, name, update, append(options, cluster.CheckOnly())...)
	}
	return en.Update(ctx, name, update, options...)
}

// DeleteStream implements admin.Node.
func (en *Engine) DeleteStream(ctx context.Context, name string, check bool, options ...cluster.Option) (*cluster.Stream, error) {
	if check {
		options = append(options, cluster.CheckOnly())
	}
	return en.Catalog.DeleteStream(ctx, name, options...)
}

// UndeleteStream implements admin.Node.
func (en *Engine) UndeleteStream(ctx context.Context, id uint64, check bool, options ...cluster.Option) (*cluster.Stream, error) {
	if check {
		return en.Undelete(ctx, id, append(options, cluster.CheckOnly())...)
	}
	st, err := en.Undelete(ctx, id, options...)
	if err != nil {
		return nil, err
	}
	return st, en.replicas.Revive(en.Ctx, st)
}

// PurgeStream implements admin.Node.
func (en *Engine) PurgeStream(ctx context.Context, id uint64, check bool, options ...cluster.Option) (*cluster.Stream, error) {
	if check {
		options = append(options, cluster.CheckOnly())
	}
	return en.Catalog.PurgeStream(ctx, id, options...)
}

// Create creates a stream, and returns when its partitions take publishes.
func (en *Engine) Create(ctx context.Context, spec cluster.StreamSpec, options ...cluster.Option) (*cluster.Stream, error) {
	if err := en.CheckGathered(spec.Replicas); err != nil {
		return nil, err
	}
	known, err := en.roomFor(spec)
	if err != nil {
		return nil, err
	}
	st, err := en.Catalog.CreateStream(ctx, spec, options...)
	known()
	if err != nil {
		return nil, err
	}
	defer en.replicas.Partitions.Starting(st.ID)()
	// Not under ctx: the client may go, but the stream is there for all.
	if err := en.replicas.StartStream(en.Ctx, st); err != nil {
		return st, err
	}
	en.replicas.AwaitLeaders(ctx, st, 0)
	return st, nil
}

// StreamFor returns the stream that captures subject. If there is none, it creates a stream called name.
func (en *Engine) StreamFor(ctx context.Context, subject, name string) (*cluster.Stream, error) {
	st := en.Catalog.State().StreamOf(subject)
	if st != nil {
		return st, en.replicas.StartStream(ctx, st)
	}
	st, err := en.Create(ctx, cluster.StreamSpec{Name: name})
	if !errors.Is(err, cluster.ErrStreamExists) {
		return st, err
	}
	// Another client was faster, or the stream of that name captures other subjects.
	if st := en.Catalog.State().StreamOf(subject); st != nil {
		return st, en.replicas.StartStream(ctx, st)
	}
	return nil, fmt.Errorf("%w; it does not capture %q", err, subject)
}

// Update changes a stream. It returns when this node, and the others that answer, serve the change.
func (en *Engine) Update(ctx context.Context, name string, update cluster.StreamUpdate, options ...cluster.Option) (*cluster.Stream, error) {
	known, err := en.roomToGrow(name, &update)
	if err != nil {
		return nil, err
	}
	had := 0 // partitions
	if old := en.Catalog.State().Stream(name); old != nil {
		had = len(old.Partitions)
	}
	st, err := en.Catalog.UpdateStream(ctx, name, update, options...)
	known()
	if err != nil {
		return st, err
	}
	if update.Partitions != nil {
		if err := en.replicas.StartStream(en.Ctx, st); err != nil { // not under ctx: the client may go, but the partitions are there for all
			return st, err
		}
	}
	en.replicas.StreamUpdated(st) // the catalog calls it too; whichever call comes first, the change is served when this one returns
	en.updateElsewhere(ctx, st)
	if update.Partitions != nil {
		en.replicas.AwaitLeaders(ctx, st, had)
	}
	return st, nil
}

// updateElsewhere waits until the other nodes with replicas of the stream serve it as it is at present. Until then, a leader among them
// would refuse records with new subjects. It does not wait for a node that cannot be reached.
func (en *Engine) updateElsewhere(ctx context.Context, st *cluster.Stream) {
	var servers []raft.ServerID
	for id, m := range en.Catalog.State().Nodes {
		if id != en.Identity.Node && slices.ContainsFunc(st.Partitions, func(p cluster.Partition) bool { return slices.Contains(p.Nodes, id) }) {
			servers = append(servers, m.Server())
		}
	}
	en.AwaitUpdate(ctx, servers, st.ID)
}

// AwaitUpdate waits until servers know the catalog as it is now, and serve the stream with this id accordingly.
func (en *Engine) AwaitUpdate(ctx context.Context, servers []raft.ServerID, stream uint64) {
	ctx, cancel := context.WithTimeout(ctx, peer.StatusTime)
	defer cancel()
	for r := range peer.AskAll[peer.Nothing](ctx, en.peers, servers, peer.AskUpdate, stream) {
		if r.Err != nil {
			en.Log.Debug("another node learns of a change later", zap.Uint64("node", r.Node), zap.Error(r.Err))
		}
	}
}

// Undelete makes a deleted stream live again in the catalog, if the node has room for it. revive starts its partitions.
func (en *Engine) Undelete(ctx context.Context, id uint64, options ...cluster.Option) (*cluster.Stream, error) {
	if st := en.Catalog.State().Streams[id]; st != nil {
		known, err := en.roomFor(cluster.StreamSpec{Name: st.Name, Partitions: uint32(len(st.Partitions))})
		if err != nil {
			return nil, err
		}
		defer known()
	}
	return en.Catalog.UndeleteStream(ctx, id, options...)
}
