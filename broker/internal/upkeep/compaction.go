package upkeep

import (
	"errors"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/broker/internal/replica/latest"
	"github.com/tidewire/tidewire/storage"
)

// passInterval is how often the node runs a compaction pass over its partitions.
const passInterval = 5 * time.Second

// Compact compacts the streams that keep only the newest records of each key, and removes expired records from all
// streams, until the node stops.
func (jb *Jobs) Compact() {
	jb.LowerPriority()
	for range jb.Every(passInterval) {
		for _, p := range jb.replicas.Partitions.All() {
			if jb.needsReopen(p) { // this node has missed EndCompaction
				if err := jb.reopenUncompacted(p); err != nil && jb.Ctx.Err() == nil {
					p.TaskFailed("replica_start", err)
				}
				continue
			}
			if now := jb.disk.Trusted.Load(); now != nil && jb.Ctx.Err() == nil { // nil while the node distrusts its clock
				jb.replicas.ExpireRecords(p, *now)
			}
			if p.Latest() != nil && jb.Ctx.Err() == nil {
				jb.CompactOnce(p)
			}
		}
	}
}

// CompactOnce runs one compaction pass over a partition, if the node may delete records and has room to rewrite
// segments.
func (jb *Jobs) CompactOnce(p *replica.Partition) {
	if !jb.disk.MayDelete() || !jb.disk.Space.RoomToRewrite(minSealBytes) { // the pass checks the room for each segment
		return
	}
	var done latest.Result
	err := jb.sealBeyondLimits(p)
	if err == nil {
		done, err = p.Latest().Pass()
	}
	log := jb.Log.With(zap.String("stream", p.Stream().Name), zap.Uint32("partition", p.Number))
	if done.Segments > 0 {
		log.Debug("removed records that are not among the newest of their key",
			zap.Uint64("records", done.Removed), zap.Int64("bytes", done.Bytes))
	}
	if err != nil && jb.Ctx.Err() == nil && !errors.Is(err, storage.ErrClosed) {
		p.TaskFailed("compaction", err)
	}
}

// minSealBytes is the least size of new records for which it is worth sealing a segment.
const minSealBytes = 1 << 20

// sealBeyondLimits applies the limits on size and record count to a compacted stream. Compaction skips the newest
// segments, which may have hundreds of MiB. If these exceed a limit, or their share of a quota, sealBeyondLimits seals
// and settles them, so that the next pass compacts them too.
func (jb *Jobs) sealBeyondLimits(p *replica.Partition) error {
	limit := p.Stream().Retention
	b := p.Raft.Log().Bounds()
	for _, s := range p.Raft.Log().Settled() { // leave only the bytes that compaction skips
		b.Bytes -= s.Bytes
	}
	beyond := limit.MaxBytes > 0 && uint64(b.Bytes) > limit.MaxBytes
	if !beyond && limit.MaxRecords > 0 {
		beyond = p.Span(uint64(b.Settled), uint64(b.End)) > limit.MaxRecords
	}
	if share := p.Raft.Log().SegmentLimit(); share > 0 && b.Bytes > share {
		beyond = true
	}
	if !beyond || b.Bytes < min(minSealBytes, jb.Config().SegmentBytes) {
		return nil
	}
	const waitForFollowers = true
	// If it has to wait, the next pass tries again.
	_, err := p.Raft.SettleBelow(p.Raft.HighWatermark(), waitForFollowers)
	return err
}
