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
// A node deletes data only because the catalog lists its replica as leaving, and it first confirms that its catalog is
// current.
func (pl *Placer) leave(stream uint64) {
	unlock, err := pl.replicas.Partitions.LockForChange(pl.Ctx, stream)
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
	var moved []int
	for i := range st.Partitions {
		if at := &st.Partitions[i]; pl.replicas.Leaves(at) && !pl.replicas.Holds(at) {
			moved = append(moved, i)
		}
	}
	pl.removing.Add(1)
	defer func() {
		pl.removed.Store(new(time.Now()))
		pl.removing.Add(-1)
	}()
	pl.replicas.CloseMoved(st, moved)
	pl.Failures.Unquote(st.ID) // error texts may quote records, and later erasures may not reach this node
	for _, i := range moved {
		group := st.Partitions[i].Group
		log := pl.Log.With(zap.String("stream", st.Name), zap.Int("partition", i), zap.Uint64("group", group))
		err := pl.disk.RemoveLog(disk.PartitionDir(group), group)
		if err == nil {
			err = pl.disk.Erase() // clear recycled files now, because a later purge would not include this node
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

// Freeing reports whether this node is removing a replica, or has just done so. The reported free space may then not
// include that replica's bytes yet, and the autopilot would move another replica without need.
func (pl *Placer) Freeing() bool {
	return pl.removing.Load() > 0 || time.Since(*pl.removed.Load()) < disk.StateAge
}
