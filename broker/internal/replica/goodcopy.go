package replica

import (
	"context"
	"errors"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/storage"
)

// GoodCopyElsewhereError says that records are damaged on this node, and that another replica has a good copy, or may have one.
type GoodCopyElsewhereError struct{ Damage *storage.CorruptError }

func (e *GoodCopyElsewhereError) Error() string {
	return e.Damage.Error() + "; another replica may have a good copy"
}

// goodCopyTime bounds the question to the other replicas. The client waits for it.
const goodCopyTime = 2 * time.Second

// FindGoodCopy returns err, the result of reading a partition, as a GoodCopyElsewhereError if it is about damaged records that another replica
// can read. So it does if a replica does not answer: the records are lost only if no replica has them. It may block.
func (rs *Replicas) FindGoodCopy(p *Partition, err error) error {
	damage, ok := errors.AsType[*storage.CorruptError](err)
	if !ok {
		return err
	}
	rs.FoundDamage(p, damage)
	if !p.Replicated() {
		return err
	}
	ctx, cancel := context.WithTimeout(rs.Ctx, goodCopyTime)
	defer cancel()
	for r := range peer.AskAll[bool](ctx, rs.peers, rs.otherMembers(p), peer.AskReadable, readableRequest{p.Group, damage.Start}) {
		if r.Err != nil || r.Reply {
			return &GoodCopyElsewhereError{damage}
		}
	}
	return err
}

// YieldDamaged has another replica lead the partition, because a consumer needs records that are damaged here, and only the leader serves
// consumers. It does not wait.
func (rs *Replicas) YieldDamaged(p *Partition, damage *GoodCopyElsewhereError) {
	rs.Log.Error("this node gives up leading a partition, because a consumer needs records that are damaged here", zap.String("stream", p.Stream().Name),
		zap.Uint32("partition", p.Number), zap.Error(damage))
	rs.Requests.Go(func() {
		ctx, cancel := context.WithTimeout(rs.Ctx, TransferTime)
		defer cancel()
		if err := p.Raft.Group().Transfer(ctx, ""); err != nil {
			rs.Log.Warn("the leadership was not handed over", zap.String("stream", p.Stream().Name), zap.Uint32("partition", p.Number), zap.Error(err))
		}
	})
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
	if damage, ok := errors.AsType[*storage.CorruptError](err); ok {
		rs.FoundDamage(p, damage)
	}
	return err == nil && reader.Position() > from, nil
}
