package replica

import (
	"errors"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/replica/erase"
	"github.com/tidewire/tidewire/storage"
)

// slowFollowerTimeout is how long a leader waits for slow followers before it removes records. After that, they have to
// fetch the remaining records by offset.
const slowFollowerTimeout = 10 * time.Second

// SweepPartition rewrites the segments of one replica without the records of its unfinished erasures. Copies of the
// records may still be in recycled files. The caller clears those, and then calls done. done is nil if there is nothing
// to do, or if the caller has to try again later.
func (rs *Replicas) SweepPartition(p *Partition) (done func()) {
	e := &p.Erasures
	left, refills := p.unswept()
	left = p.spareKeys(left)
	if len(left) == 0 {
		e.markSwept(nil, refills) // drops a sweep that has to wait
		return nil
	}
	if e.sweep == nil || !slices.EqualFunc(left, e.sweeping, sameErasure) {
		e.sweeping = left
		e.sweepBegan = time.Now()
		next := erase.NewSweep(erase.Config{
			Partition: p.Raft,
			Latest:    p.Latest(),
			Erasures:  left,
			Room:      rs.disk.Space.RoomToRewrite,
			Pause:     rs.Yield,
			Guard:     p.guardKeys(left),
			Lost: func(c *storage.CorruptError) bool {
				return p.placed().LossOf(uint64(max(c.Start, p.Raft.LocalStart())), uint64(c.End)) != nil
			},
		})
		e.mu.Lock()
		e.sweep = next
		e.mu.Unlock()
	}
	// Only settled segments, whose entries Raft no longer needs, can be rewritten.
	waitForFollowers := time.Since(e.sweepBegan) < slowFollowerTimeout
	settled, err := p.Raft.SettleBelow(e.sweep.Below(), waitForFollowers)
	if err == nil && settled {
		err = e.sweep.Run()
	}
	switch {
	case errors.Is(err, storage.ErrClosed) || errors.Is(err, storage.ErrNotFound) || rs.Ctx.Err() != nil:
		// Retention, or another pass, has changed the segments.
		return nil
	case errors.Is(err, errNewReplica):
		return nil
	case err != nil:
		p.NoteDamage(err)
		p.TaskFailed("erasure", err)
		e.SetWaitReason(err.Error())
		return nil
	case !settled || p.Raft.Log().Leaving() > 0: // try again later; a reader may still hold a replaced file
		e.SetWaitReason("")
		return nil
	}
	return func() { e.markSwept(left, refills) }
}
