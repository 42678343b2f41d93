package replica

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/disk"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// A partition that has lost its majority for good can be recovered: one replica, the survivor, continues as the only
// voter, in a new generation of the Raft group. This file has a node's part in that. catalog/recoverpartition.go
// describes the steps.

// Addressed returns the group that serves a Raft request of another node, or nil.
//
// A partition answers only after the node has learned the current catalog. It may have been recovered while the node
// was down, and the former replicas must not form a majority then.
func (rs *Replicas) Addressed(id uint64) *raft.Group {
	if id == catalog.CatalogGroup {
		return rs.Group(id)
	}
	group, generation := raft.SplitGroup(id)
	p := rs.Partitions.Group(group)
	if p == nil || p.opened.Generation != generation || !rs.CaughtUp.Load() {
		// The replica is not open, belongs to another generation than the sender, or may have missed a recovery.
		return nil
	}
	if at := p.PlaceIn(rs.Catalog.State()); at != nil && (at.Recovery != nil || at.Generation != generation) {
		// The catalog knows of a recovery, but this replica is still open in the generation before it.
		return nil
	}
	return p.Raft.Group()
}

// isSurvivor reports whether an unfinished recovery of the partition continues from this node's replica.
func (rs *Replicas) isSurvivor(at *catalog.Partition) bool {
	return at.Recovery != nil && at.Recovery.Server == rs.Self
}

// lostWithDisk reports whether the only replica of a partition was on the disk that this node has replaced.
func (rs *Replicas) lostWithDisk(at *catalog.Partition) bool {
	diskReplaced := rs.Clustered && rs.Identity.Incarnation != 1
	onlyReplicaHere := len(at.Nodes) <= 1 && rs.Holds(at)
	createdOnNewDisk := !at.Moved && slices.Contains(at.Servers, rs.Self)
	if !diskReplaced || !onlyReplicaHere || createdOnNewDisk || rs.disk.Data.Exists(disk.PartitionDir(at.Group)) {
		return false
	}
	// A stored vote shows that the replica has run on this disk, so it was not lost with the old one.
	votes, err := rs.disk.Stable.Group(at.Group)
	return err == nil && !votes.Voted()
}

// awaitsRecovery reports whether a closed replica must stay closed until Recover has run.
func (rs *Replicas) awaitsRecovery(at *catalog.Partition) bool {
	return rs.isSurvivor(at) || rs.lostWithDisk(at)
}

// outlivesPartner reports whether the partition has two replicas, the other replica's node was replaced, and this
// replica can continue alone without losing records.
func (p *Partition) outlivesPartner(at *catalog.Partition) bool {
	if len(at.Nodes) != 2 || p.Serves() {
		return false
	}
	rs := p.replicas
	c := p.candidate()
	replaced := func(server raft.ServerID) bool { return rs.NodeOf(server) == 0 }
	return c.Complete(at) && c.Damaged == 0 && slices.ContainsFunc(c.Voters, replaced)
}

// ToRecover returns the partitions of a stream for which Recover has something to do.
func (rs *Replicas) ToRecover(st *catalog.Stream) (numbers []int) {
	all := rs.Partitions.All()
	for i := range st.Partitions {
		at := &st.Partitions[i]
		p := all[Key{st.ID, uint32(i)}]
		switch {
		case !rs.Holds(at):
		case p == nil:
			// The replica is closed, and may have to stay closed until it is recovered.
			if rs.awaitsRecovery(at) {
				numbers = append(numbers, i)
			}
		case rs.isSurvivor(at), p.opened.Generation != at.Generation, p.outlivesPartner(at):
			// The replica is open, but a recovery has begun, has ended since the replica was opened, or can begin.
			numbers = append(numbers, i)
		}
	}
	return numbers
}

// Recover does this node's part in the recoveries of a stream's partitions, and opens them again. It logs errors.
func (rs *Replicas) Recover(ctx context.Context, stream uint64) {
	unlock, err := rs.Partitions.LockForChange(ctx, stream)
	if err != nil {
		return
	}
	defer unlock()
	defer rs.Partitions.Starting(stream)()
	st := rs.confirmedStream(ctx, stream)
	if st == nil {
		return
	}
	numbers := rs.ToRecover(st)
	for _, i := range numbers {
		log := rs.Log.With(zap.String("stream", st.Name), zap.Int("partition", i))
		if err := rs.recoverPartition(ctx, st, i, log); err != nil {
			log.Warn("a partition could not be recovered; the node will try again", zap.Error(err))
		}
	}
	// Read the stream again: the replicas must open with the generations that the recoveries have set.
	st = rs.confirmedStream(ctx, stream)
	if st != nil && len(numbers) > 0 {
		if err := rs.startPartitions(ctx, StreamParallel, st); err != nil {
			rs.TaskFailed("replica_start", st, err)
		}
	}
}

// confirmedStream returns a stream after it has confirmed that the catalog is current. It returns nil if the stream is
// deleted, or if the catalog has no leader.
func (rs *Replicas) confirmedStream(ctx context.Context, stream uint64) *catalog.Stream {
	ctx, cancel := context.WithTimeout(ctx, env.RequestTimeout)
	defer cancel()
	if rs.Ctx.Err() != nil || rs.Catalog.Confirm(ctx) != nil {
		return nil
	}
	if st := rs.Catalog.State().Streams[stream]; st != nil && st.Deleted == 0 {
		return st
	}
	return nil
}

// recoverPartition takes the remaining steps for a partition that ToRecover has named, and leaves it closed.
func (rs *Replicas) recoverPartition(ctx context.Context, st *catalog.Stream, number int, log *zap.Logger) (err error) {
	ctx, cancel := context.WithTimeout(ctx, env.RequestTimeout)
	defer cancel()
	at := &st.Partitions[number]
	r := catalog.Recovery{Node: rs.Identity.Node, Server: rs.Self}
	switch p := rs.Partitions.Group(at.Group); {
	case rs.isSurvivor(at): // the recovery has begun already
	case p == nil: // the only replica was on the replaced disk
		r.Cause = catalog.LostWithDisk
		err = rs.Catalog.BeginRecovery(ctx, at, r)
	case p.opened.Generation == at.Generation: // the other of two replicas is gone
		err = rs.Catalog.BeginRecovery(ctx, at, r)
	}
	if err != nil {
		return err
	}
	rs.CloseMoved(st, []int{number})
	at = rs.recoveringHere(at.Group)
	if at == nil { // it was only opened with an older catalog
		return nil
	}
	return rs.recoverLog(ctx, at, log)
}

// recoveringHere returns the catalog's entry for a group's partition if its recovery continues from this node, or nil.
func (rs *Replicas) recoveringHere(group uint64) *catalog.Partition {
	if st, number := rs.Catalog.State().PartitionOf(group); st != nil && rs.isSurvivor(&st.Partitions[number]) {
		return &st.Partitions[number]
	}
	return nil
}

// recoverLog makes this node the only voter of a closed partition, and ends the recovery.
func (rs *Replicas) recoverLog(ctx context.Context, at *catalog.Partition, log *zap.Logger) (err error) {
	dir := disk.PartitionDir(at.Group)
	votes, err := rs.disk.Stable.Group(at.Group)
	if err != nil {
		return err
	}
	if votes.Voted() && !rs.disk.Data.Exists(dir) {
		// The replica has run on this disk, but its directory is gone. Recovering from a new, empty log would hide that
		// loss.
		return rs.disk.Data.Missing(dir, "a partition that is being recovered")
	}
	data, err := rs.disk.OpenLog(disk.LogOptions{
		Dir:     dir,
		Group:   at.Group,
		Votes:   votes,
		Written: new(atomic.Int64),
	}, log)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, data.Close()) }()
	if err := rs.Catalog.MeasureRecovery(ctx, at, uint64(data.Bounds().End)); err != nil {
		return err
	}
	// Read the entry again: after MeasureRecovery it has the offset at which the partition resumes.
	at = rs.recoveringHere(at.Group)
	if at == nil {
		return catalog.ErrChanged
	}
	if err := raft.RecoverPartition(data, votes, rs.Self, storage.Offset(at.Recovery.Resume)); err != nil {
		if errors.Is(err, storage.ErrFailed) {
			rs.Fatal(err)
		}
		return err
	}
	if err := rs.Catalog.EndRecovery(ctx, at); err != nil {
		return err
	}
	if r := at.Recovery; r.Cause != "" {
		log.Error("a partition continues from this replica, and later records are lost",
			zap.String("cause", string(r.Cause)), zap.Uint64("from_offset", r.End), zap.Uint64("next_offset", r.Resume))
	} else {
		log.Warn("a partition continues from this replica alone, without a loss")
	}
	return nil
}
