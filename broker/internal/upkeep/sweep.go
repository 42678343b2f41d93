package upkeep

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/erase"
	"github.com/tidewire/tidewire/broker/internal/env"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/raft"
)

// erasureRetry is how long a replica waits before it looks again at an erasure that had to wait, and the leader before it asks again.
const erasureRetry = 500 * time.Millisecond

// eachErasure calls work for the partitions with erasures, until the node stops. While there are any, it calls it again and again.
func (kp *Keeper) eachErasure(wake <-chan struct{}, work func([]*replica.Partition)) {
	retry := time.NewTimer(erasureRetry)
	defer retry.Stop()
	for {
		var parts []*replica.Partition
		for _, p := range kp.replicas.Partitions.All() {
			if p.Erasures.Unfinished() && !p.Gone.Load() {
				parts = append(parts, p)
			}
		}
		if len(parts) > 0 {
			work(parts)
			retry.Reset(erasureRetry)
		}
		select {
		case <-wake:
		case <-retry.C:
		case <-kp.Ctx.Done():
			return
		}
	}
}

// SweepErasures removes records from the replicas of this node.
func (kp *Keeper) SweepErasures() {
	kp.LowerPriority()
	var closed closedLogs
	var askAt time.Time
	kp.eachErasure(kp.replicas.SweepSoon, func(parts []*replica.Partition) {
		if !time.Now().Before(askAt) {
			pause := kp.replicas.AskHighs(parts)
			askAt = time.Now().Add(pause)
		}
		var swept []func()
		for _, p := range parts {
			if done := kp.replicas.SweepPartition(p); done != nil {
				swept = append(swept, done)
			}
		}
		if len(swept) == 0 {
			return
		}
		err := kp.disk.Erase()
		if err == nil {
			err = closed.erase(kp) // after the pool, so that it covers a log that is closed meanwhile
		}
		if err != nil {
			if kp.Ctx.Err() == nil {
				kp.Log.Warn("erased records could not be removed from recycled files or the write-ahead log; the node will try again", zap.Error(err))
			}
			for _, p := range parts {
				p.Erasures.Wait(err.Error())
			}
			return
		}
		for _, done := range swept {
			done()
		}
		kp.replicas.ErasuresChanged()
	})
}

// EndErasures ends the erasures of partitions that this node leads when no replica has their records any more. It also begins those of
// removed records.
func (kp *Keeper) EndErasures() {
	kp.eachErasure(kp.replicas.EndSoon, func(parts []*replica.Partition) {
		for _, p := range parts {
			if !p.Raft.IsLeader() {
				continue
			}
			p.RemindFollowers()
			if err := errors.Join(p.CollectRemoved(kp.Config().Clock()), kp.endIn(p)); err != nil && kp.Ctx.Err() == nil && !errors.Is(err, raft.ErrNotLeader) && !errors.Is(err, raft.ErrClosed) {
				kp.Log.Warn("the beginning or the end of an erasure could not be stored; the node will try again", zap.String("stream", p.Stream().Name), zap.Error(err))
			}
		}
	})
}

// endIn asks all replicas twice. A replica that has no such records could get them from another one that still does, for example after it
// was far behind. If all are clean in both rounds and none has got records in between, all were clean at the same time. After that, there is
// no replica from which the records could come back.
func (kp *Keeper) endIn(p *replica.Partition) error {
	if len(kp.replicas.ErasuresHere(p).Clean) == 0 {
		return nil
	}
	first := kp.erasuresOfAll(kp.Ctx, p)
	clean := cleanIn(first)
	if len(clean) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(kp.Ctx, env.RequestTimeout)
	defer cancel()
	if err := kp.Catalog.Confirm(ctx); err != nil { // an older catalog may lack a node with a copy
		return err
	}
	second := kp.erasuresOfAll(kp.Ctx, p)
	same := func(a, b *replica.ErasureProgress) bool { return a != nil && b != nil && a.Run == b.Run }
	if !maps.EqualFunc(first, second, same) {
		return nil
	}
	for _, id := range cleanIn(second) {
		if !slices.Contains(clean, id) {
			continue
		}
		if err := p.Raft.ControlToFree(erase.End(id)); err != nil {
			return err
		}
	}
	return nil
}

// cleanIn returns the erasures whose records are gone in all replicas.
func cleanIn(replicas map[raft.ServerID]*replica.ErasureProgress) (ids []string) {
	begun := false
	for _, r := range replicas {
		switch {
		case r == nil:
			return nil
		case !begun:
			begun, ids = true, slices.Clone(r.Clean)
		default:
			ids = slices.DeleteFunc(ids, func(id string) bool { return !slices.Contains(r.Clean, id) })
		}
	}
	return ids
}

// copiesOf returns the servers that may have records of a partition on their disks. A replica that moves away leaves the Raft group first, and
// removes its data later. Until then the catalog names its node.
func (kp *Keeper) copiesOf(p *replica.Partition) (servers []raft.ServerID) {
	for _, m := range p.Raft.Group().Members() {
		servers = append(servers, m.Server)
	}
	state := kp.Catalog.State()
	if at := p.PlaceIn(state); at != nil && kp.Clustered {
		for _, id := range slices.Concat(at.Nodes, at.Leaving) {
			if m := state.Nodes[id]; m != nil {
				servers = append(servers, m.Server())
			}
		}
	}
	slices.Sort(servers)
	return slices.Compact(servers)
}

// erasuresOfAll asks the servers with a copy of the partition. The answer is nil for those that do not answer.
func (kp *Keeper) erasuresOfAll(ctx context.Context, p *replica.Partition) map[raft.ServerID]*replica.ErasureProgress {
	ctx, cancel := context.WithTimeout(ctx, peer.StatusTime)
	defer cancel()
	all := make(map[raft.ServerID]*replica.ErasureProgress)
	for r := range peer.AskAll[*replica.ErasureProgress](ctx, kp.peers, kp.copiesOf(p), peer.AskErased, p.Group) {
		all[r.From] = r.Reply
	}
	return all
}
