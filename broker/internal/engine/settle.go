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

// When the catalog makes a stream read-only, a partition's leader may not know that yet, and may have batches in
// flight. So each leader settles: it catches up with the catalog, commits the batches that it has admitted, and ends
// its consumers. It also stores a fence in its log: the revision of the stream that it knows. A later leader whose
// catalog is older finds the fence, and serves nobody.

// settleRequest is the request of peer.AskSettle.
type settleRequest struct {
	replica.Key
	Look bool `json:",omitempty"` // do not settle; only report where the partition ends
}

// settleAnswer is the answer to a settleRequest.
type settleAnswer struct {
	End       uint64 // the high watermark
	Deletions uint64 // changes when records are deleted; see erase.State.Deletions
}

// settleAtOnce is how many partitions of a stream settle at a time.
const settleAtOnce = 32

// Settle makes the leaders of all partitions apply the stream's current role, such as read-only, and returns the end of
// each partition.
func (c *Caller) Settle(ctx context.Context, stream uint64) ([]uint64, error) {
	st, err := c.authorizedStream(ctx, auth.UpdateStream, stream)
	if err != nil {
		return nil, err
	}
	const onlyLook = false
	ends, _, err := c.engine.settle(ctx, st, onlyLook)
	return ends, err
}

// settle sends a settleRequest to all partitions, even if some fail. The results of those are 0.
func (en *Engine) settle(ctx context.Context, st *catalog.Stream, onlyLook bool) (ends, deletions []uint64, err error) {
	ends = make([]uint64, len(st.Partitions))
	deletions = make([]uint64, len(st.Partitions))
	var all errgroup.Group
	all.SetLimit(settleAtOnce)
	for i := range ends {
		all.Go(func() error {
			var got settleAnswer
			r := settleRequest{Key: replica.Key{Stream: st.ID, Number: uint32(i)}, Look: onlyLook}
			err := en.replicas.AtLeader(ctx, st, uint32(i), peer.AskSettle, r, &got)
			ends[i] = got.End
			deletions[i] = got.Deletions
			return err
		})
	}
	return ends, deletions, all.Wait()
}

// answerSettle serves a settleRequest at the leader of the partition.
func (en *Engine) answerSettle(ctx context.Context, r settleRequest) (settleAnswer, error) {
	p, err := en.replicas.FindLed(r.Stream, r.Number)
	if err != nil {
		return settleAnswer{}, err
	}
	if !r.Look && en.fence(ctx, p) != nil {
		return settleAnswer{}, p.NotLeader()
	}
	if st := p.Stream(); !r.Look && st.RefusesConsumers() != nil && streamrules.RulesOf(st).Stores() {
		// The stream's rules have dropped records that the log still shows. Moving a stream to another cluster compares
		// the logs in both, so store their removal now.
		if err := en.jobs.StoreDropped(st); err != nil {
			return settleAnswer{}, err
		}
		en.replicas.AwaitFollowers(ctx, []*replica.Partition{p}) // they serve readers too
	}
	_, deletions := p.Erasures.Revision()
	return settleAnswer{End: p.High(), Deletions: deletions}, nil
}

// fence catches up with the catalog, stores the fence, and waits for the batches in flight.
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

// LiftFences removes a leader's fence if its catalog is current and still lacks the revision of the fence. That happens
// if the catalog was recovered from an older copy. LiftFences runs until the node stops.
func (en *Engine) LiftFences() {
	for range en.Every(time.Second) {
		for _, p := range en.replicas.Partitions.All() {
			if fence := p.Fence.Load(); p.Fenced() && p.Raft.IsLeader() {
				// Lift only the fence that was read before the catch-up. One that was stored meanwhile may be valid.
				ctx, cancel := context.WithTimeout(en.Ctx, peer.StatusTime)
				if en.replicas.CatchUp(ctx, p.Stream().ID) == nil {
					p.Fence.CompareAndSwap(fence, 0)
				}
				cancel()
			}
		}
	}
}

// forkOf returns the point at which the mirror st leaves its source if it is promoted now, or nil if st is no mirror.
// It ignores errors, because a partition without a leader must not prevent a failover.
func (en *Engine) forkOf(ctx context.Context, st *catalog.Stream) *catalog.Fork {
	if st.Mirror == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, peer.StatusTime)
	defer cancel()
	fork := &catalog.Fork{
		Origin:     cmp.Or(streamnotes.Origin.In(st.Notes), st.Mirror.Origin),
		Generation: st.Mirror.Generation + 1,
	}
	const onlyLook = true
	fork.Ends, fork.Deletions, _ = en.settle(ctx, st, onlyLook)
	return fork
}
