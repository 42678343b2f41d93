package engine

import (
	"cmp"
	"context"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/broker/internal/observe/recorder"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/timeline/actor"
	"github.com/tidewire/tidewire/proto/wire"
)

// ChangeConsumer moves, pauses or removes a consumer for a client that has the permissions for its scope. It protects
// the Kafka groups of other teams, and keeps a group from expiring after a seek.
//
// It returns the states before the change, of the partitions where it was made. The error can also say that some nodes
// do not answer.
func (c *Caller) ChangeConsumer(ctx context.Context, change api.ConsumerChange) ([]api.ConsumerState, error) {
	en := c.engine
	for _, id := range change.Streams {
		if st := en.Catalog.State().Streams[id]; st != nil {
			if err := cmp.Or(c.MayShareGroup(change.Name, st), en.consumers.CheckRoom(st, &change)); err != nil {
				return nil, err
			}
		}
	}
	isSeek := !change.Remove && change.PauseUntil == nil
	if isSeek && !change.Check {
		if err := en.Groups.NoteSeek(ctx, change.Name); err != nil {
			return nil, err
		}
	}
	if change.ID != 0 { // the consumer is in the catalog
		return en.consumers.Definer.Change(ctx, &change, c.Applicant())
	}
	changed, err := en.consumers.ChangeConsumer(ctx, change)
	if len(changed) > 0 && !change.Check && change.Reject == nil {
		en.Timeline.Add(recorder.LocalChange(&change, actor.Of(ctx)))
	}
	return changed, err
}

// DeclareConsumer creates a consumer of the streams, with the client's permissions. Only with scope.ToUpdate may it
// change an existing one.
func (c *Caller) DeclareConsumer(ctx context.Context, streams []*catalog.Stream, q *wire.Consume, intent scope.Intent) error {
	who := c.Applicant()
	who.Intent = intent
	return c.engine.consumers.Definer.Declare(ctx, streams, q, who)
}
