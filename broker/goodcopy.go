package broker

import (
	"context"
	"errors"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/storage"
)

// goodCopyElsewhereError says that records are damaged on this node, and that another replica has a good copy, or may have one.
type goodCopyElsewhereError struct{ damage *storage.CorruptError }

func (e *goodCopyElsewhereError) Error() string {
	return e.damage.Error() + "; another replica may have a good copy"
}

// goodCopyTime bounds the question to the other replicas. The client waits for it.
const goodCopyTime = 2 * time.Second

// findGoodCopy returns err, the result of reading a partition, as a goodCopyElsewhereError if it is about damaged records that another replica
// can read. So it does if a replica does not answer: the records are lost only if no replica has them. It may block.
func (n *Node) findGoodCopy(p *partition, err error) error {
	damage, ok := errors.AsType[*storage.CorruptError](err)
	if !ok {
		return err
	}
	n.foundDamage(p, damage)
	if !p.replicated() {
		return err
	}
	ctx, cancel := context.WithTimeout(n.ctx, goodCopyTime)
	defer cancel()
	for r := range askAll[bool](ctx, n.peers, n.otherMembers(p), askReadable, readableRequest{p.group, damage.Start}) {
		if r.Err != nil || r.Reply {
			return &goodCopyElsewhereError{damage}
		}
	}
	return err
}

// yieldDamaged has another replica lead the partition, because a consumer needs records that are damaged here, and only the leader serves
// consumers. It does not wait.
func (n *Node) yieldDamaged(p *partition, damage *goodCopyElsewhereError) {
	n.log.Error("this node gives up leading a partition, because a consumer needs records that are damaged here", zap.String("stream", p.stream().Name),
		zap.Uint32("partition", p.number), zap.Error(damage))
	n.requests.Go(func() {
		ctx, cancel := context.WithTimeout(n.ctx, transferTime)
		defer cancel()
		if err := p.raft.Group().Transfer(ctx, ""); err != nil {
			n.log.Warn("the leadership was not handed over", zap.String("stream", p.stream().Name), zap.Uint32("partition", p.number), zap.Error(err))
		}
	})
}

// readableRequest asks whether a replica can read its records at an offset.
type readableRequest struct {
	Group  uint64         `json:"group"`
	Offset storage.Offset `json:"offset"`
}

// answerReadable answers askReadable.
func (n *Node) answerReadable(_ context.Context, r readableRequest) (bool, error) {
	p := n.partitions.group(r.Group)
	if p == nil {
		return false, nil
	}
	from := max(r.Offset, p.raft.LogStart())
	reader := p.raft.Reader(from)
	defer reader.Close()
	_, err := reader.Next(p.raft.HighWatermark(), 1)
	if damage, ok := errors.AsType[*storage.CorruptError](err); ok {
		n.foundDamage(p, damage)
	}
	return err == nil && reader.Position() > from, nil
}
