package define

import (
	"cmp"
	"context"
	"slices"

	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// A local consumer is one that only its partitions store: a NATS consumer, a Kafka group, or the queue that tracks a
// redrive. This file decides what a native client or an operator may do to its settings.

// natsConsumer returns the NATS consumer that a partition has under a name, or nil.
func natsConsumer(p *consume.Partition, name string) *consume.View {
	if v := p.View(name); v != nil && v.OfNATS {
		return v
	}
	return nil
}

// prepareNATS decides whether a native client can join the NATS consumer v. If ready is false without an error,
// configureNATS has to decide.
func prepareNATS(p *consume.Partition, v *consume.View, q *wire.Consume, who consume.Applicant) (ready bool, err error) {
	settingsErr, err := admitNATS(p, v, q, who)
	if settingsErr != nil && q.Join != wire.JoinDeclare { // only a confirmed leader may end a running member
		return false, nil
	}
	err = cmp.Or(err, settingsErr)
	return err == nil, err
}

// configureNATS repeats the check of prepareNATS after a majority has confirmed this leader. It changes nothing.
func configureNATS(ctx context.Context, p *consume.Partition, q *wire.Consume, who consume.Applicant) error {
	if p.Replica().Confirm(ctx) != nil {
		return p.Replica().NotLeader()
	}
	v := natsConsumer(p, q.Consumer)
	if v == nil {
		return errChanged(q.Consumer)
	}
	settingsErr, err := admitNATS(p, v, q, who)
	return cmp.Or(err, settingsErr)
}

// admitNATS decides whether q can join the NATS consumer v as it is. settingsErr is the refusal if q asks for other
// settings. err is any other refusal, such as a missing permission.
func admitNATS(p *consume.Partition, v *consume.View, q *wire.Consume, who consume.Applicant) (settingsErr, err error) {
	q.ID = 0 // a local consumer has no ID in the catalog
	if q.Join != wire.JoinDeclare {
		q = keepingAll(q)
	}
	if err := p.Replica().CheckLeads(); err != nil {
		return nil, err
	}
	if err := mayUseLocal(p.Replica().Stream(), v, q, who); err != nil {
		return nil, err
	}
	return checkNATS(v, q, who), nil
}

// mayUseLocal returns an error unless the client may use the local consumer v of a stream, and have the settings of q.
func mayUseLocal(st *catalog.Stream, v *consume.View, q *wire.Consume, who consume.Applicant) error {
	if err := who.CheckShare(q.Consumer, st); err != nil {
		return err
	}
	if err := scope.Authorize(who.May, q.Consumer, &v.Scope, consume.ScopeOf(&q.Config)); err != nil {
		return err
	}
	return st.RefusesConsumers()
}

// checkNATS returns an error if q would change the NATS consumer v. The NATS front end stores its own copy of the
// settings, and would ignore the change.
func checkNATS(v *consume.View, q *wire.Consume, who consume.Applicant) error {
	next := mergedSettings(q, &v.Config, who.Intent)
	changes := consume.Differences(&v.Config, &next)
	switch {
	case v.Config.Kind != q.Config.Kind:
		return errOtherKind(q.Consumer, v.Config.Kind)
	case q.Join != wire.JoinDeclare && !slices.Equal(v.Config.Filters, q.Config.Filters):
		return errOtherFilters(q, v.Config.Filters)
	case changes != "":
		return errOfNATS(q.Consumer, changes)
	}
	return nil
}

// updateLocal updates the settings of a local consumer of the streams. It refuses to change a NATS consumer or a Kafka
// group, whose settings belong to their clients. It moves the queue of a redrive into the catalog first, as a joining
// member does.
func (d *Definer) updateLocal(ctx context.Context, streams []*catalog.Stream, q *wire.Consume, who consume.Applicant) error {
	st, v, err := d.findLocal(ctx, streams, q.Consumer)
	if err != nil {
		return err
	}
	if err := mayUseLocal(st, v, q, who); err != nil {
		return err
	}
	switch {
	case v.OfNATS:
		return checkNATS(v, q, who)
	case v.Kafka:
		return errOfKafka(q.Consumer)
	}
	creator := who
	creator.Intent = scope.ToCreate
	unchanged := &wire.Consume{Consumer: q.Consumer, Config: v.Config, Start: wire.Start{From: wire.FromFirst}}
	if _, err := d.declare(ctx, unchanged, creator); err != nil {
		return err
	}
	c := d.Catalog.State().Consumers.Reading(q.Consumer, st.ForConsumers())
	if c == nil {
		return errChanged(q.Consumer)
	}
	q.ID = c.ID
	_, err = d.declare(ctx, q, who)
	return err
}

// findLocal asks the leaders of the streams for the local consumer with a name, and returns the first one.
func (d *Definer) findLocal(ctx context.Context, streams []*catalog.Stream,
	name string) (*catalog.Stream, *consume.View, error) {
	s := d.survey(ctx, streams, question{Name: name, Details: true})
	for _, st := range streams {
		if st.HoldsCopies() { // the survey leaves it out
			return nil, nil, st.RefusesConsumers()
		}
		for _, r := range s.in(st) {
			if r.Foreign != nil && !r.Foreign.Dormant {
				return st, r.Foreign, nil
			}
		}
	}
	return nil, nil, consume.ErrUndecided(
		"consumer %q has just changed, or its partitions do not answer: repeat the call", name)
}
