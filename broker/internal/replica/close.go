package replica

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"

	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"github.com/tidewire/tidewire/broker/internal/disk"
	"github.com/tidewire/tidewire/internal/backup/objects"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/raft"
)

// closePartition stops the partition's Raft group and closes its log.
func (rs *Replicas) closePartition(p *Partition) error {
	p.Raft.Close()
	if p.Latest() != nil {
		p.Latest().Close()
	}
	rs.Partitions.groups.Delete(p.Group)
	return p.Raft.Log().Close()
}

// stopStream closes the stream's partitions on this node. With remove it also deletes their data.
func (rs *Replicas) stopStream(st *catalog.Stream, remove bool) {
	unlock, err := rs.Partitions.LockForChange(rs.Ctx, st.ID)
	if err != nil {
		return // a node that is closing stops everything anyway
	}
	defer unlock()
	if rs.Ctx.Err() != nil {
		return
	}
	if remove && rs.Catalog.State().Purged[st.ID] == nil { // another call has removed it meanwhile
		return
	}
	current := rs.Catalog.State().Streams[st.ID]
	// If the stream was undeleted meanwhile, the partitions that are not marked as gone are new, and stay open.
	undeleted := current != nil && current.Deleted == 0
	var stopped []*Partition
	rs.Partitions.Change(func(next map[Key]*Partition) {
		for i := range st.Partitions {
			key := Key{st.ID, uint32(i)}
			if p := next[key]; p != nil && (!undeleted || p.Gone.Load()) {
				delete(next, key)
				p.meta.Store(st)
				p.Gone.Store(true)
				stopped = append(stopped, p)
			}
		}
	})
	if len(stopped) > 0 {
		rs.Hooks.Listener.Stopped(stopped)
		rs.Hooks.OnChange()
	}
	rs.parallel(len(stopped), func(i int) {
		p := stopped[i]
		rs.Metrics.Release(p.Count)
		if err := rs.closePartition(p); err != nil {
			rs.Log.Error("a partition of a deleted stream did not close properly",
				zap.String("stream", st.Name), zap.Uint32("partition", p.Number), zap.Error(err))
		}
	})
	if !undeleted {
		rs.Hooks.Listener.Deleted(st, remove)
	}
	if !remove || !rs.HasData(st) {
		return
	}

	// The stream is purged: remove its logs and its objects, and then tell the catalog.
	var failed atomic.Bool
	rs.parallel(len(st.Partitions), func(i int) {
		if at := &st.Partitions[i]; !rs.Holds(at) && !rs.Leaves(at) { // this node has no data of it
			return
		}
		group := st.Partitions[i].Group
		if err := rs.disk.RemoveLog(disk.PartitionDir(group), group); err != nil {
			failed.Store(true)
			rs.TaskFailed("purge", st, err)
		}
	})
	if failed.Load() {
		// The catalog keeps the stream as purged, so RemovePurged tries again.
		return
	}
	if err := rs.removeTiers(st); err != nil && rs.Ctx.Err() == nil {
		rs.TaskFailed("purge", st, fmt.Errorf("deleting from object storage: %w", err))
		return
	}
	if err := rs.disk.Erase(); err != nil { // recycled files may hold segments that retention deleted earlier
		rs.TaskFailed("purge", st, fmt.Errorf("clearing recycled files: %w", err))
		return
	}
	if err := rs.Catalog.StreamRemoved(rs.Ctx, st.ID); err != nil && rs.Ctx.Err() == nil {
		rs.TaskFailed("purge", st, fmt.Errorf("updating the catalog: %w", err))
	}
}

// parallel calls work with 0 to count-1 and waits for all calls. At most StreamParallel run at a time, within the
// node's slots.
func (rs *Replicas) parallel(count int, work func(i int)) {
	var g errgroup.Group
	g.SetLimit(StreamParallel)
	for i := range count {
		g.Go(func() error { // the context never ends, because a partition that has left the set must be closed
			return rs.Partitions.withSlot(context.Background(), func() error { work(i); return nil })
		})
	}
	_ = g.Wait()
}

// Close closes all partitions and the object stores. The node's context must have ended.
func (rs *Replicas) Close() error {
	if rs.Tiering.cache != nil {
		rs.Tiering.cache.Close()
	}
	rs.Partitions.working.Lock() // a stream that would start later finds that the context has ended
	defer rs.Partitions.working.Unlock()
	var closing errgroup.Group
	closing.SetLimit(StopParallel)
	all := slices.Collect(maps.Values(rs.Partitions.All()))
	errs := make([]error, len(all))
	for i, p := range all {
		closing.Go(func() error {
			errs[i] = rs.closePartition(p)
			return nil
		})
	}
	_ = closing.Wait()
	objects.Release(rs.Tiering.Store)
	objects.Release(rs.seeding.store)
	return errors.Join(errs...)
}

// RemovePurged removes data of purged streams that could not be removed at once, or that were left when the node was
// stopped or killed.
func (rs *Replicas) RemovePurged() {
	for _, st := range rs.Catalog.State().Purged {
		if rs.HasData(st) && !rs.Partitions.Busy(st.ID) {
			const remove = true
			rs.Requests.Go(func() { rs.stopStream(st, remove) })
		}
	}
}

// CloseMoved closes the replicas of the given partitions, which have moved to other nodes, and redirects their clients.
func (rs *Replicas) CloseMoved(st *catalog.Stream, numbers []int) {
	var stopped []*Partition
	rs.Partitions.Change(func(next map[Key]*Partition) {
		for _, i := range numbers {
			key := Key{st.ID, uint32(i)}
			if p := next[key]; p != nil {
				delete(next, key)
				p.Moved.Store(true) // before gone: clients are told where the partition is
				p.Gone.Store(true)
				stopped = append(stopped, p)
			}
		}
	})
	if len(stopped) == 0 {
		return
	}
	rs.Hooks.Listener.Stopped(stopped)
	rs.Hooks.OnChange()
	rs.parallel(len(stopped), func(i int) {
		p := stopped[i]
		rs.Metrics.Release(p.Count)
		if err := rs.closePartition(p); err != nil {
			rs.Log.Error("a replica that has moved did not close properly",
				zap.String("stream", st.Name), zap.Uint32("partition", p.Number), zap.Error(err))
		}
	})
}

// GoneError returns the error for a client that uses a partition which has moved away or was deleted.
func (rs *Replicas) GoneError(p *Partition) error {
	if p.Moved.Load() {
		if at := p.PlaceIn(rs.Catalog.State()); at != nil {
			return &raft.NotLeaderError{Group: p.Group, Leader: rs.replicaElsewhere(at)}
		}
	}
	return catalog.UnknownStream(p.Stream().Name, "was deleted")
}
