package replica

import (
	"context"
	"errors"

	"github.com/tidewire/tidewire/broker/internal/disk"
	"github.com/tidewire/tidewire/internal/catalog"
)

// A replica can fail to start, above all on a full disk. Until StartMissing succeeds, clients use the other replicas.

var errNoRoomForLogs = errors.New("the disk has no room for its new replicas: they start when there is space")

// closedPartitions returns the numbers of the stream's partitions that should have an open replica on this node, but do
// not. It separates them by whether their log exists on the disk.
func (rs *Replicas) closedPartitions(st *catalog.Stream) (withLog, withoutLog []int) {
	for i := range st.Partitions {
		switch at := &st.Partitions[i]; {
		case rs.Partitions.Get(Key{st.ID, uint32(i)}) != nil || !rs.Holds(at) || rs.awaitsRecovery(at):
		case rs.disk.Data.Exists(disk.PartitionDir(at.Group)):
			withLog = append(withLog, i)
		default:
			withoutLog = append(withoutLog, i)
		}
	}
	return withLog, withoutLog
}

// Lacks reports whether a replica of the stream is not open here, while other nodes may have records of its partition.
func (rs *Replicas) Lacks(st *catalog.Stream) bool {
	return rs.Clustered && st.Replicas > 1 && !rs.Serves(st)
}

// noteFailedStarts remembers which replicas are still closed after an attempt to start the streams, and tells the
// listener. The caller holds the locks of the streams.
func (rs *Replicas) noteFailedStarts(ctx context.Context, streams []*catalog.Stream) {
	for _, st := range streams {
		if ctx.Err() != nil || !rs.CaughtUp.Load() || !rs.Lacks(st) {
			continue
		}
		withLog, withoutLog := rs.closedPartitions(st)
		closed := append(withLog, withoutLog...)
		for _, i := range closed {
			rs.failedStarts.Store(st.Partitions[i].Group, nil)
		}
		if len(closed) > 0 {
			rs.Hooks.Listener.NotStarted(st)
		}
	}
}

func (rs *Replicas) failedToStart(at *catalog.Partition) bool {
	_, failed := rs.failedStarts.Load(at.Group)
	return failed
}
