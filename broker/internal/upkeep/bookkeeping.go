package upkeep

import (
	"errors"

	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/storage"
)

// BoundBookkeeping removes old commits, acks and other entries without records from the replicas that have too many,
// until the node stops.
func (jb *Jobs) BoundBookkeeping() {
	jb.LowerPriority()
	for jb.Pause(jb.Config().KeepInterval) {
		for _, p := range jb.replicas.Partitions.All() {
			err := jb.boundBookkeeping(p)
			if jb.Ctx.Err() != nil {
				return
			}
			if err != nil && p.NoteDamage(err) == nil && !errors.Is(err, storage.ErrClosed) && !errors.Is(err, storage.ErrNotFound) {
				p.TaskFailed("commit_cleanup", err)
			}
		}
	}
}

func (jb *Jobs) boundBookkeeping(p *replica.Partition) error {
	read, err := p.Raft.Log().CountBookkeeping(jb.Config().SegmentBytes)
	if err == nil && read > 0 {
		err = jb.Pace(replica.RepairRate)(read)
	}
	if err != nil {
		return err
	}
	settled, err := p.Raft.SettleBookkeeping(jb.allowedBookkeeping(p))
	if err != nil || !settled || p.Latest() != nil { // compaction writes each settled segment again
		return err
	}
	return p.Raft.DropBookkeeping(func(s storage.SettledSegment) bool {
		return jb.disk.Space.RoomToRewrite(s.Bytes) && !p.Damage.Touches(s.Base, s.End)
	}, jb.Yield)
}

// allowedBookkeeping returns how many bytes of bookkeeping the sealed segments of a replica may have. To remove it, the
// replica writes its records a second time. So a stream with a few consumers and no size limit stays below the bound.
func (jb *Jobs) allowedBookkeeping(p *replica.Partition) int64 {
	allowed := 4 * p.Raft.Log().RecordBytes()
	if limit := sizeLimits(p.Stream().Retention).Bytes; limit > 0 {
		allowed = min(allowed, limit/4)
	}
	return max(allowed, min(leastSettled, jb.Config().SegmentBytes))
}
