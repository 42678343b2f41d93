package define

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/consume/external"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/catalog/definitions"
	"github.com/tidewire/tidewire/internal/timeline"
	"github.com/tidewire/tidewire/internal/timeline/actor"
	"github.com/tidewire/tidewire/proto/wire"
)

// Change seeks, pauses or removes a consumer for an operator. It implements consume.Definer.
func (d *Definer) Change(ctx context.Context, r *api.ConsumerChange,
	who consume.Applicant) (moved []api.ConsumerState, err error) {
	defer d.names.Claim(r.Name)()
	asUser := actor.With(ctx, timeline.UserOf(who.ID.Name, who.ID.Remote))
	err = d.apply(asUser, func(state *catalog.State) (*change, error) {
		old := state.Consumers.Owner(r.Name, r.ID)
		if old == nil && r.Remove {
			// The consumer is gone already, so a repeated removal succeeds.
			return nil, nil
		} else if old == nil {
			return nil, errChanged(r.Name)
		}
		streams := filterStreams(streamsOf(state, old), func(st *catalog.Stream) bool {
			return r.Streams == nil || slices.Contains(r.Streams, st.ID)
		})
		err := d.mayChange(r, who, old, streams)
		next := old.Next()
		c := &change{
			Edit:    state.Consumers.Edit(r.Name, next),
			streams: streams,
			await:   question{Moved: r.PauseUntil == nil},
		}
		switch {
		case err != nil: // the client may not change it
		case r.Remove && r.Streams == nil: // from all streams
			c.Put = nil
			c.Delete = []uint64{old.ID}
		case r.Remove:
			c = leave(state, old, streams)
		case r.PauseUntil != nil:
			next.Provisional = false
			next.PausedUntil = *r.PauseUntil
			err = d.mayPause(ctx, r, streams)
		default:
			moved, err = d.seek(ctx, state, *r, next, c)
		}
		if err != nil || r.Check { // a dry run proposes nothing
			return nil, err
		}
		return c, nil
	})
	return moved, err
}

// mayChange returns an error unless the client may change the consumer in all these streams.
func (d *Definer) mayChange(r *api.ConsumerChange, who consume.Applicant, c *definitions.Consumer,
	streams []*catalog.Stream) error {
	err := authorize(who, c)
	for i := 0; i < len(streams) && err == nil; i++ {
		err = cmp.Or(who.CheckShare(r.Name, streams[i]), d.consumers.CheckRoom(streams[i], r))
	}
	return err
}

// mayPause refuses to pause a consumer that Kafka clients use. Resuming is always allowed.
func (d *Definer) mayPause(ctx context.Context, r *api.ConsumerChange, streams []*catalog.Stream) error {
	if *r.PauseUntil == 0 {
		return nil
	}
	s := d.survey(ctx, streams, question{Name: r.Name, Details: true})
	if slices.ContainsFunc(s.in(streams...), func(r *report) bool { return r.Kafka }) {
		return external.CannotPause(r.Name)
	}
	return nil
}

// seek records a seek in next, the new revision of the consumer that c stores. It returns a preview from the partitions
// that answer.
func (d *Definer) seek(ctx context.Context, state *catalog.State, r api.ConsumerChange, next *definitions.Consumer,
	c *change) ([]api.ConsumerState, error) {
	streams := c.streams
	withDeleted := streams // a deleted stream can be undeleted, so it gets the seek too
	if r.Streams == nil {
		withDeleted = append(api.DeletedOf(state, next), streams...)
	}
	r.Streams = nil
	r.Authorized = []scope.Consumer{*consume.ScopeOf(&next.Config)}
	for _, st := range streams {
		r.Streams = append(r.Streams, st.ID)
		if st.RefusesConsumers() != nil { // a backup may still bring offsets
			return nil, st.RefusesConsumers()
		}
	}
	start := d.fixedStart(r.Start)
	s := d.survey(ctx, streams, question{Name: r.Name, Start: &r.Start})
	for key, report := range s.reports {
		if report.Unmoved {
			c.stores.Add(state.Streams[key.Stream], 1)
		}
	}
	previews := make(map[replica.Key]api.ConsumerState)
	for _, p := range d.consumers.Preview(ctx, s.servers, r) {
		key := replica.Key{Stream: p.Stream.ID, Number: p.Partition}
		// The move gets the offset that the preview shows, unless the survey has found a later one.
		if s.reports[key] == nil || p.To >= s.reports[key].Offset {
			s.reports[key] = &report{Offset: p.To}
			previews[key] = p
		}
	}
	return slices.Collect(maps.Values(previews)), s.addMove(next, definitions.Seek, withDeleted, start)
}

// leave returns the change that removes streams from a consumer. With its last stream, it deletes the consumer.
func leave(state *catalog.State, old *definitions.Consumer, streams []*catalog.Stream) *change {
	if len(streams) == 0 {
		return nil
	}
	next := old.Next()
	for _, st := range streams {
		next.Without = append(next.Without, st.ID)
	}
	addMove(next, definitions.Drop, streams, wire.Start{})
	c := &change{Edit: state.Consumers.Edit(old.Name, next), streams: streams, await: question{Moved: true}}
	if len(streamsOf(state, next))+len(api.DeletedOf(state, next)) == 0 {
		c.Put = nil
		c.Delete = []uint64{old.ID}
	}
	return c
}
