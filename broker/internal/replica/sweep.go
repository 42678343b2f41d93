package replica

import (
	"errors"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/replica/erase"
	"github.com/tidewire/tidewire/storage"
)

// followerPatience is how long a leader waits for slow followers before it removes records. After that, they fetch the rest by offset.
const followerPatience = 10 * time.Second

// SweepPartition removes records from one replica. They may still be in recycled files. done notes that they are gone there, too. It returns
// nil if there is nothing to do, or if the caller has to try again.
func (rs *Replicas) SweepPartition(p *Partition) (done func()) {
	e := &p.Erasures
	left, filled := p.unswept()
	left = p.spareKeys(left)
	if len(left) == 0 {
		e.swept(nil, filled) // drops a sweep that has to wait
		return nil
	}
	if e.sweep == nil || !slices.EqualFunc(left, e.sweeping, sameErasure) {
		e.sweeping = left
		e.began = time.Now()
		next := erase.NewSweep(erase.Config{Partition: p.Raft, Latest: p.Latest(), Erasures: left, Room: rs.disk.Space.RoomToRewrite, Pause: rs.Yield,
			Guard: p.guardKeys(left),
			Lost: func(c *storage.CorruptError) bool {
				return p.placed().LossOf(uint64(max(c.Start, p.Raft.LocalStart())), uint64(c.End)) != nil
			}})
		e.mu.Lock()
		e.sweep = next
		e.mu.Unlock()
	}
	settled, err := p.Raft.SettleBelow(e.sweep.Below(), time.Since(e.began) < followerPatience)
	if err == nil && settled {
		err = e.sweep.Run()
	}
	switch {
	case errors.Is(err, storage.ErrClosed) || errors.Is(err, storage.ErrNotFound) || rs.Ctx.Err() != nil: // retention, or another pass, has changed the segments
		return nil
	case errors.Is(err, errNewReplica):
		return nil
	case err != nil:
		p.NoteDamage(err)
		p.TaskFailed("erasure", err)
		e.Wait(err.Error())
		return nil
	case !settled || p.Raft.Log().Leaving() > 0:
		e.Wait("")
		return nil
	}
	return func() { e.swept(left, filled) }
}
