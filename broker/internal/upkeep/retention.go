package upkeep

import (
	"errors"
	"time"

	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/broker/internal/replica/streamrules"
	"github.com/tidewire/tidewire/broker/internal/replica/tier"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// Retain applies retention to each partition of this node. It deletes records for their age only if the clock, and so
// now, is trusted.
func (jb *Jobs) Retain(now time.Time, trusted bool) {
	if !jb.disk.MayDelete() {
		return
	}
	if !trusted {
		now = time.Time{}
	}
	for _, p := range jb.replicas.Partitions.All() {
		p.FollowDeletions(jb.Ctx)
		jb.retainIn(p, now)
	}
}

// retainIn applies retention to one partition. If now is zero, only size and record count matter. The leader decides
// for all replicas.
func (jb *Jobs) retainIn(p *replica.Partition, now time.Time) {
	// Read the stream from the catalog, because p gets a change of the limits only a moment later.
	st := jb.Catalog.State().Streams[p.Stream().ID]
	// KeepTiers handles streams with tiered storage.
	if st == nil || st.FromBackup() || st.Tiering != nil || p.Tiered() {
		return
	}
	switch keep := retentionOf(st, now); {
	case keep == raft.Retention{}: // no limits
	case p.Raft.IsLeader():
		jb.retainLocal(p, keep)
	default: // a follower seals its old segment as the leader does, because it too frees only whole segments
		_, err := p.Raft.Exceeds(raft.Retention{Since: keep.Since, Age: keep.Age})
		jb.retentionFailed(p, err)
	}
}

// retentionOf returns the limits by which a stream deletes its oldest records. If now is zero, it has no limit on age.
// If package streamrules manages the stream, the limits on size and count apply to the records that those rules keep,
// so they are left out here, and Free deletes the segments.
func retentionOf(st *catalog.Stream, now time.Time) raft.Retention {
	r := st.Retention
	var keep raft.Retention
	if r == (wire.Retention{}) || st.Sealed {
		return keep
	}
	rules := streamrules.RulesOf(st)
	if !rules.KeepsWhenFull() && !rules.Tended() {
		keep = sizeLimits(r)
	}
	// A stream that publishes a marker for each expired subject must see the record first, so it deletes by age itself.
	publishesMarkers := rules.Markers != 0 && rules.Tended()
	if !now.IsZero() && r.MaxAge > 0 && !publishesMarkers {
		keep.Since = now.Add(-r.MaxAge)
		keep.Age = r.MaxAge
	}
	return keep
}

func sizeLimits(r wire.Retention) raft.Retention {
	return raft.Retention{Bytes: int64(min(r.MaxBytes, 1<<62)), Records: r.MaxRecords}
}

// retainLocal applies retention to the local log of a partition that this node leads.
func (jb *Jobs) retainLocal(p *replica.Partition, keep raft.Retention) {
	keep.Records = p.OffsetsOfNewest(keep.Records) // Raft counts offsets, and a recovery may have skipped some
	_, err := p.Raft.Retain(keep, lossCounter(p))
	jb.retentionFailed(p, err)
}

// retentionFailed logs an error of retention, unless it is nil or the partition has another leader.
func (jb *Jobs) retentionFailed(p *replica.Partition, err error) {
	expected := errors.Is(err, raft.ErrClosed) || errors.Is(err, storage.ErrClosed) || errors.Is(err, raft.ErrNotLeader)
	if err != nil && !expected && jb.Ctx.Err() == nil {
		p.TaskFailed("retention", err)
	}
}

// retainTiered applies retention to a partition with tiered storage that this node leads. The oldest records are
// deleted first, so it begins with the chunks in the object store.
func (jb *Jobs) retainTiered(p *replica.Partition, st *catalog.Stream) {
	if !jb.disk.MayDelete() {
		return
	}
	now := time.Time{}
	if trusted := jb.disk.Trusted.Load(); trusted != nil {
		now = *trusted
	}
	keep := retentionOf(st, now)
	state := p.Tier.State()
	if keep == (raft.Retention{}) {
		return
	}
	local := p.Raft.Log().Bounds()
	if len(state.Chunks) > 0 && local.Start < state.End {
		keep.Bytes = 0 // the log still has records that are in the store, and they would count twice
	}
	p.Raft.CountBookkeeping()
	bytesLeft := state.Bytes() + p.Raft.Log().RecordBytes()
	to := storage.Offset(0)
	kept := len(state.Chunks)
	for _, c := range state.Chunks {
		bytesLeft -= c.Bytes
		records := p.Span(uint64(c.End), p.High())
		// A chunk is deleted for size or count only if the records after it reach the limit without it.
		tooOld := !keep.Since.IsZero() && p.Raft.StoredAt(c.End-1, c.Time, now.UnixMilli()) < keep.Since.UnixMilli()
		tooLarge := keep.Bytes > 0 && bytesLeft >= keep.Bytes
		tooMany := keep.Records > 0 && records >= keep.Records
		if !tooLarge && !tooMany && !tooOld {
			break
		}
		to = c.End
		kept--
	}
	if to > 0 {
		lossCounter(p)(state.Chunks[0].First, to)
		if err := p.Raft.ControlToFree(tier.Delete(to)); err != nil {
			jb.retentionFailed(p, err)
			return
		}
	}
	if kept == 0 && p.Raft.LocalStart() >= state.End {
		// The local records are newer than all chunks, so they may be deleted only once no chunk is left.
		jb.retainLocal(p, keep)
	}
}

// MarkAges regularly notes the current time in each partition, until the node stops. That lets records age even if
// their timestamps are in the future; see raft.Partition.MarkAge.
func (jb *Jobs) MarkAges() {
	for range jb.Every(raft.AgeInterval) {
		now := jb.disk.ClusterTime.Cap(jb.Config().Clock())
		for _, p := range jb.replicas.Partitions.All() {
			p.Raft.MarkAge(now)
		}
	}
}

// lossCounter returns the function that counts what consumers lose by a deletion. In a standby or a read-only stream
// they lose nothing, because their clients get the records from another cluster.
func lossCounter(p *replica.Partition) func(from, to storage.Offset) {
	switch st := p.Stream(); {
	case st.Standby():
		return func(_, _ storage.Offset) {}
	case st.Frozen():
		// If the stream takes writes again, its unmoved consumers must see the same gap as the stored ones.
		return func(_, _ storage.Offset) { consume.Of(p).PrepareDeletion() }
	}
	return consume.Of(p).CountLost
}
