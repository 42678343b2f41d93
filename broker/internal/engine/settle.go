package engine

import (
	"cmp"
	"context"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/broker/internal/replica/streamnotes"
	"github.com/tidewire/tidewire/broker/internal/replica/streamrules"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
)

// The catalog says that a stream is read-only, but a leader may not know that yet, and may have batches in flight. So each
// leader settles: it catches up with the catalog, commits what it has admitted, and ends its consumers. It also stores a
// fence in its log. A later leader that is partitioned from the catalog finds the fence, and serves nobody.

// settleRequest is the request of peer.AskSettle.
type settleRequest struct {
	replica.Key
	Look bool `json:",omitempty"` // only tell where the partition ends
}

// settled is the answer to it.
type settled struct{ End, Deletions uint64 }

// settleAtOnce is how many partitions of a stream settle at a time.
const settleAtOnce = 32

// Settle returns the ends of the partitions, when their leaders obey the present role of the stream.
func (c *Caller) Settle(ctx context.Context, stream uint64) ([]uint64, error) {
	st, err := c.byNumber(ctx, auth.UpdateStream, stream)
	if err != nil {
		return nil, err
	}
	ends, _, err := c.engine.settle(ctx, st, false)
	return ends, err
}

// settle asks all partitions, also if some fail. Their numbers are 0.
func (en *Engine) settle(ctx context.Context, st *catalog.Stream, look bool) (ends, deletions []uint64, err error) {
	ends = make([]uint64, len(st.Partitions))
	deletions = make([]uint64, len(st.Partitions))
	var all errgroup.Group
	all.SetLimit(settleAtOnce)
	for i := range ends {
		all.Go(func() error {
			var got settled
			err := en.replicas.AtLeader(ctx, st, uint32(i), peer.AskSettle, settleRequest{replica.Key{Stream: st.ID, Number: uint32(i)}, look}, &got)
			ends[i], deletions[i] = got.End, got.Deletions
			return err
		})
	}
	return ends, deletions, all.Wait()
}

func (en *Engine) answerSettle(ctx context.Context, r settleRequest) (settled, error) {
	p, err := en.replicas.FindLed(r.Stream, r.Number)
	if err != nil {
		return settled{}, err
	}
	if !r.Look && en.fence(ctx, p) != nil {
		return settled{}, p.NotLeader()
	}
	if st := p.Stream(); !r.Look && st.RefusesConsumers() != nil && streamrules.RulesOf(st).Stores() {
		// A move compares both logs, so this one must show only what the stream holds.
		if err := en.jobs.StoreDropped(st); err != nil {
			return settled{}, err
		}
		en.replicas.AwaitFollowers(ctx, []*replica.Partition{p}) // they serve readers too
	}
	_, deletions := p.Erasures.Revision()
	return settled{p.High(), deletions}, nil
}

func (en *Engine) fence(ctx context.Context, p *replica.Partition) error {
	if err := en.replicas.CatchUp(ctx, p.Stream().ID); err != nil {
		return err
	}
	if p.Stream().RefusesConsumers() != nil { // NATS consumers store their acks when they end
		en.consumers.OnConsumerChange(p.Stream().ID, "")
	}
	if err := consume.Of(p).Fence(); err != nil {
		return err
	}
	return drain(ctx, p)
}

// LiftFences lets leaders serve again whose catalog is current, although it lacks the revision of their fence. It was
// recovered from an older copy. LiftFences runs until the node stops.
func (en *Engine) LiftFences() {
	for range en.Every(time.Second) {
		for _, p := range en.replicas.Partitions.All() {
			if fence := p.Fence.Load(); p.Fenced() && p.Raft.IsLeader() {
				ctx, cancel := context.WithTimeout(en.Ctx, peer.StatusTime)
				if en.replicas.CatchUp(ctx, p.Stream().ID) == nil {
					p.Fence.CompareAndSwap(fence, 0)
				}
				cancel()
			}
		}
	}
}

// forkOf returns the fork that a promotion of st leaves, or nil. A partition without a leader must not prevent a failover.
func (en *Engine) forkOf(ctx context.Context, st *catalog.Stream) *catalog.Fork {
	if st.Mirror == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, peer.StatusTime)
	defer cancel()
	fork := &catalog.Fork{Origin: cmp.Or(streamnotes.Origin.In(st.Notes), st.Mirror.Origin), Generation: st.Mirror.Generation + 1}
	fork.Ends, fork.Deletions, _ = en.settle(ctx, st, true)
	return fork
}
