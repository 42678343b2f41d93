package replica

import (
	"context"
	"errors"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// When records are corrupt here, a reader must learn whether another replica has a good copy. If one has, the client
// reads there. If none has, the records are lost.

// goodCopyTime bounds the question to the other replicas. The client waits for it.
const goodCopyTime = 2 * time.Second

// goodCopyFrom returns the first offset of [start, end) that another replica can read, or end. A replica that does not
// answer is assumed to have a good copy, because records are lost only if no replica has them. It may block.
func (p *Partition) goodCopyFrom(start, end uint64) uint64 {
	rs := p.replicas
	state := rs.Catalog.State()
	others := rs.otherMembers(p)
	switch known := p.placed().LossOf(start, start+1); {
	case !p.hasCopies():
		return end
	case known != nil && !known.Partly && !known.Skipped(): // all replicas have said so before
		return min(end, known.End)
	case len(others) == 0 || p.Raft.Group().Repairing(): // Raft is stopped, so the other replicas are not known
		return start
	}
	others = slices.DeleteFunc(others, state.DiskGone)
	for _, server := range serversWithData(state, p.PlaceIn(state)) { // a new replica has an old list of members
		if server != rs.Self && !slices.Contains(others, server) {
			others = append(others, server)
		}
	}
	ctx, cancel := context.WithTimeout(rs.Ctx, goodCopyTime)
	defer cancel()
	request := readableRequest{Group: p.Group, Offset: storage.Offset(start), End: storage.Offset(end)}
	for r := range peer.AskAll[uint64](ctx, rs.peers, others, peer.AskReadable, request) {
		end = min(end, max(r.Reply, start)) // without an answer, Reply is 0
		if end == start {
			break
		}
	}
	return end
}

// lostUpTo returns the offset up to which the corrupt records from start on are lost, at most end. Unlike goodCopyFrom,
// it does not count entries as lost that a repair can assemble from several corrupt copies.
func (p *Partition) lostUpTo(damage *storage.CorruptError, start, end uint64) uint64 {
	end = p.goodCopyFrom(start, end)
	if end == start || !p.hasCopies() || p.placed().LossOf(start, end) != nil {
		return end
	}
	ctx, cancel := context.WithTimeout(p.replicas.Ctx, goodCopyTime)
	defer cancel()
	to := p.Raft.Group().FirstRepairable(ctx, damage, storage.Offset(start), storage.Offset(end))
	if ctx.Err() != nil {
		// The other replicas have not answered in time, so no record counts as lost.
		return start
	}
	return uint64(p.ReadableFrom(storage.Offset(start), to)) // the repair may have ended meanwhile
}

// goodCopyForPeer adapts goodCopyFrom to raft.GroupConfig.GoodCopy.
func (p *Partition) goodCopyForPeer(from, to storage.Offset) storage.Offset {
	return storage.Offset(p.goodCopyFrom(uint64(from), uint64(to)))
}

// YieldIfDamaged transfers the leadership to another replica if err says that records are corrupt on this node only
// (Damaged). It is for readers that only the leader serves. It does not wait.
func (p *Partition) YieldIfDamaged(err error) {
	rs := p.replicas
	if AsReadError(err).Why != Damaged || !p.Raft.IsLeader() || !p.yielding.CompareAndSwap(false, true) {
		return
	}
	log := rs.Log.With(zap.String("stream", p.Stream().Name), zap.Uint32("partition", p.Number))
	log.Error("this node stops leading a partition, because a consumer needs records that are corrupt here",
		zap.Error(err))
	started := rs.Requests.Go(func() {
		defer p.yielding.Store(false)
		ctx, cancel := context.WithTimeout(rs.Ctx, TransferTime)
		defer cancel()
		if err := p.Raft.Group().Transfer(ctx, ""); err != nil {
			log.Warn("the leadership was not handed over", zap.Error(err))
		}
	})
	if !started {
		p.yielding.Store(false)
	}
}

// readableRequest asks for the first offset of [Offset, End) that a replica can read; End if there is none.
type readableRequest struct {
	Group  uint64         `json:"group"`
	Offset storage.Offset `json:"offset"`
	End    storage.Offset `json:"end"`
}

// answerReadable answers peer.AskReadable; see readableRequest.
func (rs *Replicas) answerReadable(_ context.Context, r readableRequest) (storage.Offset, error) {
	p := rs.Partitions.Group(r.Group)
	if p == nil { // it may be starting, with a good copy
		return 0, &raft.NotLeaderError{Group: r.Group}
	}
	return p.ReadableFrom(r.Offset, r.End), nil
}

// ReadableFrom returns the first offset of [from, end) at which this replica can read, or end.
func (p *Partition) ReadableFrom(from, end storage.Offset) storage.Offset {
	reader := p.Raft.Reader(from)
	defer reader.Close()
	for from < end {
		at := max(from, p.Raft.LogStart())
		reader.Seek(at)
		// A follower may not know yet that these records are committed.
		_, err := reader.Next(p.Raft.Log().Bounds().End, 1)
		if err == nil && reader.Position() > at {
			return from
		}
		damage := p.NoteDamage(err)
		otherFailure := damage == nil && err != nil && !errors.Is(err, storage.ErrOutOfRange)
		if at > from || otherFailure {
			return from // deleted, or not readable just now: neither is a loss
		}
		if damage == nil || damage.End <= at {
			// The log has nothing further to try, for example because it ends here.
			break
		}
		// Try again after the corrupt range.
		from = damage.End
	}
	return end
}
