package legacy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/consume/refuse"
	"github.com/tidewire/tidewire/broker/internal/consume/settings"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/catalog/definitions"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/proto/wire"
)

// joinPlan is what a CONSUME does to its consumer.
type joinPlan struct {
	config  wire.ConsumerConfig // that the consumer has afterwards
	exists  bool                // in this partition
	changes string              // to a consumer that exists here or in another stream, in words; empty: none
}

func (p *joinPlan) ready() bool { return p.exists && p.changes == "" }

// Prepare implements consume.Definer.
func (d *Definer) Prepare(a *consume.Partition, q *wire.Consume, who consume.Applicant) (ready bool, err error) {
	p, err := d.plan(a, q, who, nil)
	if _, refused := errors.AsType[identityError](err); refused && q.Join != wire.JoinDeclare { // only a confirmed leader may end a running member
		return false, nil
	}
	if err == nil && !p.ready() {
		err = d.peers.CheckRoom(a.Replica().Stream(), a.Replica().Number)
	}
	return p.ready(), err
}

// Configure implements consume.Definer. It decides again, because another client may have been faster since Prepare.
func (d *Definer) Configure(ctx context.Context, a *consume.Partition, q *wire.Consume, who consume.Applicant) (changed string, err error) {
	part := a.Replica()
	if !a.Has(q.Consumer) {
		made, err := who.ReserveConsumer(ctx, q.Consumer)
		if err != nil {
			return "", err
		}
		defer made()
	}
	defer a.Claim(q.Consumer)()
	if q.Join != wire.JoinDeclare && part.Confirm(ctx) != nil {
		return "", part.NotLeader()
	}
	p, err := d.plan(a, q, who, nil)
	var elsewhere []consume.State
	var since int64
	if err == nil && !p.exists {
		if elsewhere, since, err = d.elsewhere(ctx, part.Stream(), q, who); err == nil {
			p, err = d.plan(a, q, who, elsewhere)
		}
	}
	if err != nil || p.ready() {
		return "", err
	}
	at, since, err := d.startOf(a, q, elsewhere, since)
	if err == nil {
		err = d.UseFormat(catalog.FormatConsumers)
	}
	if err != nil {
		return "", err
	}
	err = a.Command(func(c *consumers.Commands) {
		c.Configure(q.Consumer, at, &p.config)
		if len(elsewhere) > 0 {
			a.InheritPause(c, &elsewhere[0].ConsumerState)
		}
		if !p.exists && since != 0 && len(part.Stream().Partitions) > 1 && d.UseFormat(catalog.FormatStarts) == nil {
			c.Since(q.Consumer, since)
		}
	})
	a.Changed(q.Consumer)
	if err == nil && a.InCatalog(q.Consumer) { // the import may have missed the change
		err = refuse.Upgraded(q.Consumer)
	}
	return p.changes, err
}

// plan decides about a CONSUME. elsewhere is the result of Definer.elsewhere.
func (d *Definer) plan(a *consume.Partition, q *wire.Consume, who consume.Applicant, elsewhere []consume.State) (p joinPlan, err error) {
	part := a.Replica()
	if err := part.CheckLeads(); err != nil {
		return p, err
	}
	st := part.Stream()
	inherits := a.Inherits()
	c := a.View(q.Consumer)
	if err := who.CheckShare(q.Consumer, st); err != nil {
		return p, err
	}
	if behind := q.ID != 0 && d.Catalog.State().Consumers == nil; behind || a.InCatalog(q.Consumer) {
		return p, refuse.Upgraded(q.Consumer)
	}
	q.ID = 0
	var has *wire.ConsumerConfig
	var uses *scope.Consumer
	p.config = q.Config
	p.exists = c != nil
	if p.exists {
		has = &c.Config
		uses = &c.Scope
	} else if len(elsewhere) > 0 {
		has = &elsewhere[0].Config
	}
	if q.Join != wire.JoinDeclare && has != nil {
		q = settings.KeepingAll(q)
	}
	if err := scope.Authorize(who.May, q.Consumer, uses, consume.ScopeOf(&q.Config)); err != nil {
		return p, err
	}
	if err := st.RefusesConsumers(); err != nil {
		return p, err
	}
	for i := range elsewhere {
		if err := scope.Authorize(who.May, q.Consumer, new(elsewhere[i].Scope()), nil); err != nil {
			return p, err
		}
	}
	if err := checkIdentity(q, has, p.exists); err != nil {
		return p, identityError{err}
	}
	if has != nil {
		p.config = settings.Merged(q, has, who.Intent)
		p.changes = settings.Differences(has, &p.config)
	}
	switch other := otherFilter(c, q); {
	case p.changes != "" && who.Intent == scope.ToCreate:
		err = refuse.WouldChange(q.Consumer, p.changes)
	case p.exists && who.Intent == scope.ToUpdate && c.Kafka:
		err = refuse.Kafka(q.Consumer)
	case other != nil:
		err = refuse.InUse(q, other.Name, other.Filters)
	case p.exists && p.changes != "" && c.OfDoor: // the door would go on with the settings in its note
		err = refuse.OfNATS(q.Consumer, p.changes)
	case p.exists && who.Intent == scope.ToJoin && definitions.Widens(q.Config.Filters, has.Filters, st.ForConsumers()):
		err = refuse.LeavesOut(q, definitions.Uncovered(has.Filters, q.Config.Filters), nil, st.Name, true)
	case !p.ready():
		err = settings.CheckDeadLetters(d.Catalog.State(), q, who.ByRules, has, &p.config)
	}
	switch {
	case err != nil || p.exists:
	case inherits: // the consumer may exist in other partitions, and then begins here with the first record
		err = part.NotLeader()
	case who.Intent == scope.ToComplete && part.Start() != part.High():
		err = &wire.Error{Code: wire.CodeUnsupported, Message: fmt.Sprintf(
			"consumer %q has no offset in %s/%d, because no member has joined that partition yet: "+
				"start its application, or call CreateConsumer with the start that it should have, and try again", q.Consumer, st.Name, part.Number)}
	}
	return p, err
}

// otherFilter returns a member that reads with another filter than q asks for. Each would pass over records that only the
// other one wants, and a queue would give it records that only the other one may read. c may be nil.
func otherFilter(c *consume.View, q *wire.Consume) *consume.Member {
	for _, m := range cmp.Or(c, new(consume.View)).Members {
		if m.Name != q.Member && !slices.Equal(m.Filters, q.Config.Filters) {
			return m
		}
	}
	return nil
}

// identityError says that the consumer is not the one that the member means.
type identityError struct{ error }

func (e identityError) Unwrap() error { return e.error }

// checkIdentity returns an error if the consumer has another kind, or if a running member could join only by undoing a
// change or a removal. has is nil if no partition is known to have the consumer, and exists says that this one has it.
func checkIdentity(q *wire.Consume, has *wire.ConsumerConfig, exists bool) error {
	switch {
	case q.Join == wire.JoinAgain && !exists && cmp.Or(has, &q.Config).Expire == 0:
		return refuse.Removed(q.Consumer)
	case has == nil:
	case has.Kind != q.Config.Kind:
		return refuse.OtherKind(q.Consumer, has.Kind)
	case q.Join != wire.JoinDeclare && !slices.Equal(has.Filters, q.Config.Filters):
		return refuse.OtherFilters(q, has.Filters)
	}
	return nil
}
