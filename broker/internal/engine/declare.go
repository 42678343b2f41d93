package engine

import (
	"context"
	"errors"
	"fmt"

	"golang.org/x/sync/errgroup"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/scope"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// ConfigureConsumer is consume.Partition.Configure within the client's quota of consumers.
func (c *Caller) ConfigureConsumer(ctx context.Context, a *consume.Partition, q *wire.Consume, who consume.Applicant) (changed string, err error) {
	if _, exists := a.Stored(q.Consumer); !exists {
		made, err := c.Reserve(ctx, auth.Consumers, q.Consumer)
		if err != nil {
			return "", err
		}
		defer made()
	}
	return a.Configure(ctx, q, who)
}

// declareRequest asks the leader of a partition to do what a join does to a consumer, without adding a member.
type declareRequest struct {
	Client  auth.Identity
	Consume wire.Consume
	Intent  scope.Intent
	Check   bool // change nothing
}

// declaresAtOnce is how many partitions DeclareConsumer asks at the same time.
const declaresAtOnce = 32

// DeclareConsumer creates or updates a consumer in all partitions of the streams, one stream after the other. It first
// asks all leaders, and changes nothing if one refuses. It is idempotent.
func (c *Caller) DeclareConsumer(ctx context.Context, streams []*cluster.Stream, q *wire.Consume, intent scope.Intent) error {
	if err := c.engine.Catalog.State().AllRead(cluster.FormatConsumers); err != nil {
		return err
	}
	for _, check := range []bool{true, false} {
		for _, st := range streams {
			asked, ctx := errgroup.WithContext(ctx)
			asked.SetLimit(declaresAtOnce)
			for n := range st.Partitions {
				r := declareRequest{c.id, *q, intent, check}
				r.Consume.Stream, r.Consume.Partition = st.ID, uint32(n)
				asked.Go(func() error { return c.engine.askDeclare(ctx, st, &r) })
			}
			if err := asked.Wait(); err != nil {
				return err
			}
		}
	}
	return nil
}

func (en *Engine) askDeclare(ctx context.Context, st *cluster.Stream, r *declareRequest) error {
	var refused *wire.Error
	err := en.replicas.AtLeader(ctx, st, r.Consume.Partition, peer.AskDeclare, r, &refused)
	at := fmt.Sprintf("the leader of %s/%d", st.Name, r.Consume.Partition)
	switch {
	case errors.Is(err, raft.ErrRefused):
		return &wire.Error{Code: wire.CodeUnsupported, Message: at + " is too old for this call: upgrade all nodes first"}
	case err != nil:
		return &wire.Error{Code: wire.CodeNotLeader, Bits: wire.ErrorRetriable, Message: at + " does not answer: repeat the call"}
	case refused != nil:
		return refused
	}
	return nil
}

// answerDeclare answers peer.AskDeclare.
func (en *Engine) answerDeclare(ctx context.Context, r declareRequest) (refused *wire.Error, _ error) {
	err := en.As(r.Client).declareHere(ctx, &r)
	if err != nil && CatalogMayLag(en.WireError(err).Code) && en.Catalog.Confirm(ctx) == nil {
		err = en.As(r.Client).declareHere(ctx, &r)
	}
	if err == nil || errors.Is(err, raft.ErrNotLeader) {
		return nil, err
	}
	return en.WireError(err), nil
}

func (c *Caller) declareHere(ctx context.Context, r *declareRequest) error {
	p, err := c.engine.consumers.Consumable(&r.Consume)
	if err != nil {
		return err
	}
	who := c.Applicant()
	if who.Intent = r.Intent; r.Check {
		_, err = consume.Of(p).Prepare(&r.Consume, who)
	} else {
		_, err = c.ConfigureConsumer(ctx, consume.Of(p), &r.Consume, who)
	}
	return err
}
