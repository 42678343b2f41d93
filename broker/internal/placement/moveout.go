package placement

import (
	"context"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/disk"
	"github.com/tidewire/tidewire/internal/catalog"
)

// removeLeaving removes this node's replicas of partitions that have moved to other nodes.
func (pl *Placer) removeLeaving(state *catalog.State) {
	for id, st := range state.Streams {
		for i := range st.Partitions {
			if pl.replicas.Leaves(&st.Partitions[i]) && !pl.replicas.Partitions.Busy(id) {
				pl.Requests.Go(func() { pl.leave(id) })
				break
			}
		}
	}
}

// leave removes this node's replicas of partitions of a stream that have moved to other nodes.
//
// Only the catalog's word that a replica has left makes a node delete data, and the node first makes sure that it knows the catalog as it is now.
func (pl *Placer) leave(stream uint64) {
	unlock, err := pl.replicas.Partitions.Work(pl.Ctx, stream)
	if err != nil {
		return
	}
	defer unlock()
	ctx, cancel := context.WithTimeout(pl.Ctx, env.RequestTimeout)
	defer cancel()
	if pl.Catalog.Confirm(ctx) != nil {
		return // KeepMembers will try again
	}
	st := pl.Catalog.State().Streams[stream]
	if st == nil {
		return // it was purged, and stopStream removes the data
	}
	var left []int
	for i := range st.Partitions {
		if at := &st.Partitions[i]; pl.replicas.Leaves(at) && !pl.replicas.Holds(at) {
			left = append(left, i)
		}
	}
	pl.removing.Add(1)
	defer func() { pl.removed.Store(new(time.Now())); pl.removing.Add(-1) }()
	pl.replicas.CloseMoved(st, left)
	pl.Failures.Unquote(st.ID) // later erasures may not reach this node
	for _, i := range left {
		group := st.Partitions[i].Group
		log := pl.Log.With(zap.String("stream", st.Name), zap.Int("partition", i), zap.Uint64("group", group))
		err := pl.disk.RemoveLog(disk.PartitionDir(group), group)
		if err == nil {
			err = pl.disk.Erase() // after a purge, nobody would look for the records here
		}
		if err != nil {
			pl.TaskFailed("replica_move", st, fmt.Errorf("removing the old replica: %w", err))
			continue
		}
		if err := pl.Catalog.ReplicaRemoved(ctx, group); err != nil {
			if pl.Ctx.Err() == nil {
				pl.TaskFailed("replica_move", st, fmt.Errorf("updating the catalog: %w", err))
			}
			continue
		}
		log.Info("this node has removed its replica, which has moved to other nodes")
	}
}

// Freeing reports whether the free space of the disk may still count a replica that this node no longer lists. The autopilot would then move another
// one without need.
func (pl *Placer) Freeing() bool {
	return pl.removing.Load() > 0 || time.Since(*pl.removed.Load()) < disk.StateAge
}
