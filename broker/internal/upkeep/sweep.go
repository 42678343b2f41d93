package upkeep

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/broker/internal/replica/erase"
	"github.com/tidewire/tidewire/raft"
)

// erasureRetry is how often a replica retries an erasure that had to wait, and how often the leader asks the replicas
// for their progress.
const erasureRetry = 500 * time.Millisecond

// eachErasure calls work with the partitions that have unfinished erasures, until the node stops. It does so after each
// signal on wake, and every erasureRetry while there are such partitions.
func (jb *Jobs) eachErasure(wake <-chan struct{}, work func([]*replica.Partition)) {
	retry := time.NewTimer(erasureRetry)
	defer retry.Stop()
	for {
		var parts []*replica.Partition
		for _, p := range jb.replicas.Partitions.All() {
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
		case <-jb.Ctx.Done():
			return
		}
	}
}

// SweepErasures removes erased records from the files of this node's replicas, until the node stops.
func (jb *Jobs) SweepErasures() {
	jb.LowerPriority()
	var closed closedLogs
	var askAt time.Time
	jb.eachErasure(jb.replicas.SweepSoon, func(parts []*replica.Partition) {
		if !time.Now().Before(askAt) {
			pause := jb.replicas.AskHighs(parts)
			askAt = time.Now().Add(pause)
		}
		var swept []func()
		for _, p := range parts {
			jb.Failures.Unquote(p.Stream().ID) // stored error texts may quote the erased records
			if done := jb.replicas.SweepPartition(p); done != nil {
				swept = append(swept, done)
			}
		}
		if len(swept) == 0 {
			return
		}
		// Rewriting a partition's files is not enough: recycled files and the write-ahead log may still have the
		// records. The partitions report themselves clean (done) only after those are cleared too.
		err := jb.disk.Erase()
		if err == nil {
			err = closed.erase(jb) // after the pool, so that it covers a log that is closed meanwhile
		}
		if err != nil {
			if jb.Ctx.Err() == nil {
				jb.TaskFailed("erasure", parts[0].Stream(),
					fmt.Errorf("clearing recycled files and the write-ahead log: %w", err))
			}
			for _, p := range parts {
				p.Erasures.SetWaitReason(err.Error())
			}
			return
		}
		for _, done := range swept {
			done()
		}
		jb.replicas.ErasuresChanged()
	})
}

// EndErasures commits the end of an erasure when no replica has its records any more, for the partitions that this node
// leads. It also begins the erasures of removed records. It returns when the node stops.
func (jb *Jobs) EndErasures() {
	jb.eachErasure(jb.replicas.EndSoon, func(parts []*replica.Partition) {
		for _, p := range parts {
			if !p.Raft.IsLeader() {
				continue
			}
			p.RemindFollowers()
			err := errors.Join(p.CollectRemoved(jb.Config().Clock()), jb.endFinishedErasures(p))
			if err != nil && jb.Ctx.Err() == nil && !errors.Is(err, raft.ErrNotLeader) &&
				!errors.Is(err, raft.ErrClosed) {
				p.TaskFailed("erasure", err)
			}
		}
	})
}

// endFinishedErasures ends the erasures of a partition whose records are gone from all replicas.
//
// It asks all replicas twice, because a clean replica could get the records from one that still has them, for example
// after it was far behind. If all are clean in both rounds, and none has received records in between, all were clean at
// the same time. After that, there is no replica from which the records could come back.
func (jb *Jobs) endFinishedErasures(p *replica.Partition) error {
	if here := jb.replicas.ErasuresHere(p); len(here.Clean)+len(here.Waiting) == 0 {
		// This replica is still sweeping, so no erasure can end, and the others need not be asked.
		return nil
	}
	first := jb.erasuresOfAll(jb.Ctx, p)
	clean := sweptEverywhere(first)
	if len(clean) == 0 {
		return jb.checkStalled(p, first)
	}
	if err := consume.Of(p).PruneFailedJobs(jb.Ctx); err != nil { // their reasons may quote the records
		return err
	}
	ctx, cancel := context.WithTimeout(jb.Ctx, env.RequestTimeout)
	defer cancel()
	if err := jb.Catalog.Confirm(ctx); err != nil { // an older catalog may lack a node with a copy
		return err
	}
	second := jb.erasuresOfAll(jb.Ctx, p)
	same := func(a, b *replica.ErasureProgress) bool { return a != nil && b != nil && a.Run == b.Run }
	if !maps.EqualFunc(first, second, same) {
		// A replica was added, did not answer, or has another Run than in the first round. A later call tries again.
		return nil
	}
	for _, id := range sweptEverywhere(second) {
		if !slices.Contains(clean, id) {
			continue
		}
		if err := p.Raft.ControlToFree(erase.End(id)); err != nil {
			return err
		}
	}
	return nil
}

// erasureStallTimeout is how long an erasure may wait for a node that does not answer, before that counts as a failure.
const erasureStallTimeout = time.Minute

// checkStalled returns an error if an erasure has waited for a node for erasureStallTimeout.
func (jb *Jobs) checkStalled(p *replica.Partition, replicas map[raft.ServerID]*replica.ErasureProgress) error {
	for _, e := range p.Erasures.All() {
		for server, r := range replicas {
			if r == nil && jb.Config().Clock().Sub(time.UnixMilli(e.Began)) >= erasureStallTimeout {
				return fmt.Errorf("node %d does not answer, and may still have the records on its disk",
					jb.NodeOf(server))
			}
		}
	}
	return nil
}

// sweptEverywhere returns the erasures whose records are gone in all replicas.
func sweptEverywhere(replicas map[raft.ServerID]*replica.ErasureProgress) (ids []string) {
	seenFirst := false
	for _, r := range replicas {
		switch {
		case r == nil:
			return nil
		case !seenFirst:
			seenFirst = true
			ids = slices.Clone(r.Clean)
		default:
			ids = slices.DeleteFunc(ids, func(id string) bool { return !slices.Contains(r.Clean, id) })
		}
	}
	return ids
}

// copiesOf returns the servers that may have records of a partition on their disks. A replica that moves away leaves
// the Raft group first, and removes its data later. Until then the catalog names its node. A node that a recovery has
// given up never returns with its disk.
func (jb *Jobs) copiesOf(p *replica.Partition) (servers []raft.ServerID) {
	for _, m := range p.Raft.Group().Members() {
		servers = append(servers, m.Server)
	}
	state := jb.Catalog.State()
	if at := p.PlaceIn(state); at != nil && jb.Clustered {
		for _, id := range slices.Concat(at.Nodes, at.Leaving) {
			if m := state.Nodes[id]; m != nil && !state.GivenUp(id) {
				servers = append(servers, m.Server())
			}
		}
	}
	slices.Sort(servers)
	return slices.Compact(servers)
}

// erasuresOfAll asks the servers with a copy of the partition. The answer is nil for those that do not answer.
func (jb *Jobs) erasuresOfAll(ctx context.Context, p *replica.Partition) map[raft.ServerID]*replica.ErasureProgress {
	ctx, cancel := context.WithTimeout(ctx, peer.StatusTime)
	defer cancel()
	all := make(map[raft.ServerID]*replica.ErasureProgress)
	for r := range peer.AskAll[*replica.ErasureProgress](ctx, jb.peers, jb.copiesOf(p), peer.AskErased, p.Group) {
		all[r.From] = r.Reply
		// A replica that lags may report an earlier erasure with the same ID as clean. So Clean is rebuilt from the
		// instances, which tell the two apart.
		if r.Reply != nil && r.Reply.Instances != nil {
			r.Reply.Clean = nil
			for _, e := range p.Erasures.All() {
				if slices.Contains(r.Reply.Instances, e.Instance()) {
					r.Reply.Clean = append(r.Reply.Clean, e.ID)
				}
			}
		}
	}
	return all
}
