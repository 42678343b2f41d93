package manage

import (
	"cmp"
	"context"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/consume/redrive"
	"github.com/tidewire/tidewire/broker/internal/engine"
	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/broker/internal/observe/recorder"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/timeline/actor"
	"github.com/tidewire/tidewire/proto/wire"
)

// adminConsumers implements admin.Consumers.
type adminConsumers struct {
	*consumersPart
	*redrive.Redriver
	engine *engine.Engine
}

// consumersPart has another name than the method Consumers.
type consumersPart = consume.Consumers

// ChangeConsumer also protects the Kafka groups of other teams, and keeps a group from expiring after a seek.
func (a adminConsumers) ChangeConsumer(ctx context.Context, change api.ConsumerChange) ([]api.ConsumerState, error) {
	caller := a.engine.As(*calls.Caller(ctx))
	for _, id := range change.Streams {
		if st := a.engine.Catalog.State().Streams[id]; st != nil {
			if err := cmp.Or(caller.MayShareGroup(change.Name, st), a.CheckRoom(st, &change)); err != nil {
				return nil, err
			}
		}
	}
	if !change.Check && !change.Remove && change.PauseUntil == nil {
		if err := a.engine.NoteSeek(ctx, change.Name); err != nil {
			return nil, err
		}
	}
	if change.ID != 0 {
		return a.Definer.Change(ctx, &change, caller.Applicant())
	}
	changed, err := a.consumersPart.ChangeConsumer(ctx, change)
	if len(changed) > 0 && !change.Check && change.Reject == nil {
		a.engine.Timeline.Add(recorder.LocalChange(&change, actor.Of(ctx)))
	}
	return changed, err
}

func (*adminNode) DeclaresConsumers() error { return nil }

func (a *adminNode) DeclareConsumer(ctx context.Context, streams []*catalog.Stream, q *wire.Consume, intent scope.Intent) error {
	who := a.manager.engine.As(*calls.Caller(ctx)).Applicant()
	who.Intent = intent
	return a.manager.consumers.Definer.Declare(ctx, streams, q, who)
}

func (a *adminNode) ConsumerPage(ctx context.Context, r api.ConsumerRange) api.ConsumerPage {
	return a.manager.consumers.Page(ctx, r)
}
