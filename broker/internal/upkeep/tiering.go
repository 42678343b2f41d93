package upkeep

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/broker/internal/replica/tier"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// tierTime bounds the work on one object, including retries.
const tierTime = 2 * time.Minute

// KeepTiers moves old records of the partitions that this node leads to the object store, until the node stops. It also
// applies retention to streams with tiered storage, so that no other goroutine moves the start of a partition while an
// object is being made.
func (jb *Jobs) KeepTiers() {
	jb.LowerPriority()
	for jb.Pause(jb.Config().KeepInterval) {
		var first error // one problem is enough, because all partitions usually have the same
		storeUp := true
		for _, p := range jb.replicas.Partitions.All() {
			st := jb.Catalog.State().Streams[p.Stream().ID]
			if st == nil || st.Tiering == nil || st.FromBackup() || p.Gone.Load() || !p.Raft.IsLeader() {
				continue
			}
			jb.retainTiered(p, st)
			err := jb.tierPartition(p, st, storeUp)
			stopped := errors.Is(err, raft.ErrNotLeader) || errors.Is(err, raft.ErrClosed) || errors.Is(err, storage.ErrClosed)
			if err == nil || stopped || jb.Ctx.Err() != nil {
				continue
			}
			jb.replicas.Tiering.Failures.Add(1)
			// Corruption stops only this partition. Any other error counts as a failure of the store, which the
			// remaining partitions then skip in this round, instead of each waiting for it.
			storeUp = storeUp && errors.Is(err, storage.ErrCorrupt)
			if first == nil {
				first = fmt.Errorf("stream %s partition %d: %w", st.Name, p.Number, err)
			}
		}
		jb.noteTierProblem(cmp.Or(first, jb.replicas.Tiering.WhyUnseen(time.Now())))
	}
}

// noteTierProblem remembers why old records do not move, or with nil that they do. It logs only changes.
func (jb *Jobs) noteTierProblem(err error) {
	if jb.Ctx.Err() != nil {
		return
	}
	before := jb.replicas.Tiering.Problem.Load()
	if err == nil {
		if before != nil {
			jb.replicas.Tiering.Problem.Store(nil)
			jb.Log.Info("old records move to object storage again")
		}
		return
	}
	text := err.Error()
	if before == nil || *before != text {
		jb.Log.Warn(
			"old records stay on the disks of the nodes, because they cannot be moved to object storage; the node tries again", zap.Error(err))
	}
	jb.replicas.Tiering.Problem.Store(&text)
}

// tierPartition moves the old records of a partition that this node leads. If storeUp is false, the store has just
// failed, and tierPartition does not use it.
func (jb *Jobs) tierPartition(p *replica.Partition, st *catalog.Stream, storeUp bool) error {
	state := p.Tier.State()
	if state.End > p.Raft.LocalStart() { // the previous leader has not deleted the moved records yet
		if err := p.Raft.DeleteBelow(state.End); err != nil {
			return err
		}
	}
	if !storeUp {
		return nil
	}
	if len(state.Deleted) == 0 && !st.Tiering.Moves() {
		return nil
	}
	if jb.replicas.Tiering.Store == nil {
		return tier.ErrNoStore
	}
	if err := jb.removeDeleted(p, state); err != nil {
		return err
	}
	if !st.Tiering.Moves() || p.Erasures.Unfinished() { // records that are being erased must not get into the store
		return nil
	}
	if p.Erasures.Expire.Load() {
		return errors.New(
			"it has records with a time to live, which have to stay on the nodes: turn tiered storage off for this stream, or copy its other records to a new one")
	}
	localLimits := raft.Retention{Bytes: int64(min(st.Tiering.Bytes, 1<<62))}
	if st.Tiering.After > 0 {
		localLimits.Since = jb.Config().Clock().Add(-st.Tiering.Age())
		localLimits.Age = st.Tiering.Age()
	}
	to, err := p.Raft.Exceeds(localLimits) // the records below this offset are to move
	if err != nil {
		return err
	}
	for from := p.Raft.LocalStart(); from < to && jb.Ctx.Err() == nil; from = p.Raft.LocalStart() {
		if err := jb.moveChunk(p, from, to); err != nil {
			return err
		}
	}
	return nil
}

// moveChunk moves one chunk of records, which begins at from, from the log to the store. Package tier describes the
// steps.
func (jb *Jobs) moveChunk(p *replica.Partition, from, to storage.Offset) error {
	if s := p.Tier.State(); len(s.Chunks) > 0 && s.End != from {
		// The store and the log must meet exactly. A chunk from any other offset would leave a gap or an overlap.
		return fmt.Errorf("the object storage has the records below offset %d, and the log begins at %d", s.End, from)
	}
	if err := jb.replicas.CheckMounted(jb.Ctx); err != nil {
		return err
	}
	chunk, data, err := tier.Make(p.Raft.Log(), from, to, time.Now(), p.MayLeaveOut)
	if err != nil {
		p.NoteDamage(err)
		return err
	}
	if jb.Config().KafkaEnabled {
		chunk.Newest = p.NewestTimestamp(uint64(chunk.First), uint64(chunk.End))
	}
	ctx, cancel := context.WithTimeout(jb.Ctx, tierTime)
	defer cancel()
	if err := tier.Store(ctx, jb.replicas.Tiering.Store, p.Tier.Object(&chunk), data); err != nil {
		return err
	}
	if err := jb.replicas.SeenByReplicas(ctx, p, chunk); err != nil {
		_ = jb.replicas.Tiering.Store.Delete(ctx, p.Tier.Object(&chunk)) // the partition will never have it
		return err
	}
	if err := p.Raft.ControlToFree(tier.Add(chunk)); err != nil {
		return err // if the chunk was committed nevertheless, the next leader finishes the move
	}
	if added := p.Tier.State().Find(from); added == nil || *added != chunk {
		// The command was committed, but the state did not take this chunk.
		_ = jb.replicas.Tiering.Store.Delete(ctx, p.Tier.Object(&chunk)) // the partition will never have it
		return fmt.Errorf("offsets %d to %d were moved by another node meanwhile", chunk.First, chunk.End-1)
	}
	jb.replicas.Tiering.Moved.Add(uint64(chunk.Bytes))
	return p.Raft.DeleteBelow(chunk.End)
}

// removeDeleted removes the objects of chunks that retention has deleted.
func (jb *Jobs) removeDeleted(p *replica.Partition, state *tier.State) error {
	if len(state.Deleted) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(jb.Ctx, tierTime)
	defer cancel()
	if err := jb.replicas.CheckMounted(ctx); err != nil {
		return err
	}
	for i := range state.Deleted {
		if err := jb.replicas.Tiering.Store.Delete(ctx, p.Tier.Object(&state.Deleted[i])); err != nil {
			return err
		}
	}
	return p.Raft.ControlToFree(tier.Removed(state.Deleted[len(state.Deleted)-1].End))
}
