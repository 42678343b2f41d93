package replica

import (
	"context"
	"errors"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/erase"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/storage"
)

// followerPatience is how long a leader waits for slow followers before it removes records. After that, they fetch the rest by offset.
const followerPatience = 10 * time.Second

// SweepPartition removes records from one replica. They may still be in recycled files. done notes that they are gone there, too. It returns
// nil if there is nothing to do, or if the caller has to try again.
func (rs *Replicas) SweepPartition(p *Partition) (done func()) {
	e := &p.Erasures
	filled := p.Raft.Restored() + e.refills.Load()
	left := e.begin(filled)
	if len(left) == 0 {
		return nil
	}
	if p.spareKeys(left); slices.EqualFunc(left, e.keyless, sameErasure) {
		e.Wait("it erases records with keys when all replicas have caught up")
		return nil
	}
	if e.sweep == nil || !slices.EqualFunc(left, e.sweeping, sameErasure) {
		e.sweeping, e.began = left, time.Now()
		next := erase.NewSweep(erase.Config{Partition: p.Raft, Latest: p.Latest, Erasures: left, Room: rs.disk.Space.RoomToRewrite, Pause: rs.HalfTime(),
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
	case err != nil:
		p.NoteDamage(err)
		rs.Log.Warn("records could not be erased; the node will try again", zap.String("stream", p.Stream().Name), zap.Uint32("partition", p.Number), zap.Error(err))
		e.Wait(err.Error())
		return nil
	case !settled || p.Raft.Log().Leaving() > 0:
		e.Wait("")
		return nil
	}
	return func() { e.swept(left, filled) }
}

// spareKeys limits erasures by subject to records without a key, while a replica of a compacted stream lacks some of their
// records. That replica may have an older value of the key on another subject. It must learn that the value was replaced.
func (p *Partition) spareKeys(erasures []erase.Erasure) {
	if p.Latest == nil || !slices.ContainsFunc(erasures, func(e erase.Erasure) bool { return len(e.Subject) > 0 }) {
		return
	}
	high := p.lowestHigh()
	for i, e := range erasures {
		erasures[i].Keyless = len(e.Subject) > 0 && uint64(e.Below) > high
	}
}

// lowestHigh returns the lowest high watermark of all replicas, or 0 if one is unknown.
func (p *Partition) lowestHigh() uint64 {
	rs, high := p.replicas, p.High()
	others := rs.otherMembers(p)
	if len(others) == 0 && !p.Raft.Group().Alone() {
		return 0
	}
	ctx, cancel := context.WithTimeout(rs.Ctx, peer.StatusTime)
	defer cancel()
	for r := range peer.AskAll[[]State](ctx, rs.peers, others, peer.AskReplicas, replicasRequest{Groups: []uint64{p.Group}}) {
		if len(r.Reply) == 0 {
			return 0
		}
		high = min(high, r.Reply[0].High)
	}
	return high
}
