package replica

import (
	"context"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/storage"
)

// goodCopyTime bounds the question to the other replicas. The client waits for it.
const goodCopyTime = 2 * time.Second

// hasGoodCopy reports whether another replica can read records that are damaged here. It also does if a replica does not answer: the records are lost
// only if no replica has them. It may block.
func (p *Partition) hasGoodCopy(damage *storage.CorruptError) bool {
	if !p.Replicated() {
		return false
	}
	rs := p.replicas
	ctx, cancel := context.WithTimeout(rs.Ctx, goodCopyTime)
	defer cancel()
	for r := range peer.AskAll[bool](ctx, rs.peers, rs.otherMembers(p), peer.AskReadable, readableRequest{p.Group, damage.Start}) {
		if r.Err != nil || r.Reply {
			return true
		}
	}
	return false
}

// YieldIfDamaged has another replica lead the partition if err has the reason Damaged. It is for readers that only the leader serves. It does not wait.
func (p *Partition) YieldIfDamaged(err error) {
	rs := p.replicas
	if Unread(err).Why != Damaged || !p.Raft.IsLeader() || !p.yielding.CompareAndSwap(false, true) {
		return
	}
	log := rs.Log.With(zap.String("stream", p.Stream().Name), zap.Uint32("partition", p.Number))
	log.Error("this node gives up leading a partition, because a consumer needs records that are damaged here", zap.Error(err))
	if !rs.Requests.Go(func() {
		defer p.yielding.Store(false)
		ctx, cancel := context.WithTimeout(rs.Ctx, TransferTime)
		defer cancel()
		if err := p.Raft.Group().Transfer(ctx, ""); err != nil {
			log.Warn("the leadership was not handed over", zap.Error(err))
		}
	}) {
		p.yielding.Store(false)
	}
}

// readableRequest asks whether a replica can read its records at an offset.
type readableRequest struct {
	Group  uint64         `json:"group"`
	Offset storage.Offset `json:"offset"`
}

// answerReadable answers AskReadable.
func (rs *Replicas) answerReadable(_ context.Context, r readableRequest) (bool, error) {
	p := rs.Partitions.Group(r.Group)
	if p == nil {
		return false, nil
	}
	from := max(r.Offset, p.Raft.LogStart())
	reader := p.Raft.Reader(from)
	defer reader.Close()
	_, err := reader.Next(p.Raft.HighWatermark(), 1)
	p.NoteDamage(err)
	return err == nil && reader.Position() > from, nil
}
