package upkeep

import (
	"errors"

	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/storage"
)

// BoundBookkeeping limits the bookkeeping in the logs, until the node stops. Bookkeeping is the entries without
// records, such as offset commits and acks. A replica that has too much rewrites its segments without the old entries.
func (jb *Jobs) BoundBookkeeping() {
	jb.LowerPriority()
	for jb.Pause(jb.Config().KeepInterval) {
		for _, p := range jb.replicas.Partitions.All() {
			err := jb.boundBookkeeping(p)
			if jb.Ctx.Err() != nil {
				return
			}
			corrupt := p.NoteDamage(err) != nil // then a repair follows
			segmentGone := errors.Is(err, storage.ErrClosed) || errors.Is(err, storage.ErrNotFound)
			if err != nil && !corrupt && !segmentGone {
				p.TaskFailed("commit_cleanup", err)
			}
		}
	}
}

// boundBookkeeping counts the bookkeeping of one replica. If there is too much, it settles the old segments, which
// tells Raft to give up their entries, and rewrites them with only their records.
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

// allowedBookkeeping returns how many bytes of bookkeeping the sealed segments of a replica may have. Removing it means
// writing the records a second time, so the bound is generous: a stream with a few consumers and no size limit never
// reaches it.
func (jb *Jobs) allowedBookkeeping(p *replica.Partition) int64 {
	allowed := 4 * p.Raft.Log().RecordBytes()
	if limit := sizeLimits(p.Stream().Retention).Bytes; limit > 0 {
		allowed = min(allowed, limit/4)
	}
	return max(allowed, min(minSealBytes, jb.Config().SegmentBytes))
}
