package legacy

import (
	"context"
	"errors"
	"fmt"

	"golang.org/x/sync/errgroup"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// declareRequest asks the leader of a partition to do what a join does to a consumer, without adding a member.
type declareRequest struct {
	Client  auth.Identity
	Consume wire.Consume
	Intent  scope.Intent
	Check   bool // change nothing
}

// declaresAtOnce is how many partitions Declare asks at the same time.
const declaresAtOnce = 32

// Declare implements consume.Definer, in one stream after the other. It first
// asks all leaders, and changes nothing if one refuses.
func (d *Definer) Declare(ctx context.Context, streams []*catalog.Stream, q *wire.Consume, who consume.Applicant) error {
	if err := d.Catalog.State().AllRead(catalog.FormatConsumers); err != nil {
		return err
	}
	for _, check := range []bool{true, false} {
		for _, st := range streams {
			asked, ctx := errgroup.WithContext(ctx)
			asked.SetLimit(declaresAtOnce)
			for n := range st.Partitions {
				r := declareRequest{who.ID, *q, who.Intent, check}
				r.Consume.Stream = st.ID
				r.Consume.Partition = uint32(n)
				asked.Go(func() error { return d.askDeclare(ctx, st, &r) })
			}
			if err := asked.Wait(); err != nil {
				return err
			}
		}
	}
	return nil
}

func (d *Definer) askDeclare(ctx context.Context, st *catalog.Stream, r *declareRequest) error {
	var refused *wire.Error
	err := d.replicas.AtLeader(ctx, st, r.Consume.Partition, peer.AskDeclare, r, &refused)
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
func (d *Definer) answerDeclare(ctx context.Context, r declareRequest) (refused *wire.Error, _ error) {
	err := d.declareHere(ctx, &r)
	if err != nil && env.CatalogMayLag(d.WireError(err).Code) && d.Catalog.Confirm(ctx) == nil {
		err = d.declareHere(ctx, &r)
	}
	if err == nil || errors.Is(err, raft.ErrNotLeader) {
		return nil, err
	}
	return d.WireError(err), nil
}

func (d *Definer) declareHere(ctx context.Context, r *declareRequest) error {
	p, err := d.consumers.Consumable(&r.Consume)
	if err != nil {
		return err
	}
	who := d.applicant(r.Client)
	who.Intent = r.Intent
	if r.Check {
		_, err = d.Prepare(consume.Of(p), &r.Consume, who)
	} else {
		_, err = d.Configure(ctx, consume.Of(p), &r.Consume, who)
	}
	return err
}
