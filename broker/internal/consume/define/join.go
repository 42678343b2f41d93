package define

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/catalog/definitions"
	"github.com/tidewire/tidewire/proto/wire"
)

// rejoinTimeout is how long a join waits for the catalog's leader, if the node's own copy of the catalog admits it.
const rejoinTimeout = time.Second

// Prepare decides without blocking whether a member can join its consumer as it is. It refuses only what no newer
// catalog would allow. It implements consume.Definer.
func (d *Definer) Prepare(p *consume.Partition, q *wire.Consume, who consume.Applicant) (ready bool, err error) {
	if v := natsConsumer(p, q.Consumer); v != nil {
		return prepareNATS(p, v, q, who)
	}
	part := p.Replica()
	if err := checkPartition(part, q, who); err != nil {
		return false, err
	}
	table := d.Catalog.State().Consumers
	switch c, err := admit(table, part.Stream(), q, who); {
	case errors.Is(err, auth.ErrDenied): // if Configure tried again, the refusal would be audited twice
		return false, err
	case c == nil && err == nil: // Configure has to create or change the consumer
		return false, d.peers.CheckRoom(part.Stream(), part.Number)
	case c == nil, q.Revision > table.Last, returnsAfterExpiry(c, q), !p.Follows(c.Name):
		// Configure has to decide, because it can wait: a newer catalog may lift the refusal, the client knows a newer
		// revision than this node, its offset has to be resumed, or the partition is behind the catalog.
		return false, nil
	default:
		q.ID = c.ID
		return true, nil
	}
}

// checkPartition returns an error unless this node leads the partition, its stream accepts consumers, and the client
// has the permissions for q.
func checkPartition(p *replica.Partition, q *wire.Consume, who consume.Applicant) error {
	wants := consume.ScopeOf(&q.Config)
	if q.Join != wire.JoinDeclare { // its settings count only if it creates the consumer
		*wants = wants.ToLook()
	}
	err := p.CheckLeads()
	if err == nil {
		err = who.CheckShare(q.Consumer, p.Stream())
	}
	if err == nil {
		err = scope.Authorize(who.May, q.Consumer, nil, wants)
	}
	return cmp.Or(err, p.Stream().RefusesConsumers())
}

// Configure creates or changes the consumer that a member asks for, if necessary, and waits until the partition has it.
// It implements consume.Definer.
func (d *Definer) Configure(ctx context.Context, p *consume.Partition,
	q *wire.Consume, who consume.Applicant) (changed string, err error) {
	if natsConsumer(p, q.Consumer) != nil {
		return "", configureNATS(ctx, p, q, who)
	}
	part := p.Replica()
	if err := checkPartition(part, q, who); err != nil {
		return "", err
	}
	c, err := d.admitConfirmed(ctx, p, q, who)
	if c == nil && err == nil {
		release := d.names.Claim(q.Consumer)
		// Another request may have declared the consumer meanwhile.
		c, err = admit(d.Catalog.State().Consumers, part.Stream(), q, who)
		if c == nil && err == nil {
			changed, err = d.declare(ctx, q, who)
			c = d.Catalog.State().Consumers.Reading(q.Consumer, part.Stream().ForConsumers())
		}
		release()
	}
	if err == nil && c == nil {
		err = errChanged(q.Consumer)
	}
	if err == nil {
		err = p.AwaitCatalog(ctx, q.Consumer)
	}
	if err == nil && returnsAfterExpiry(c, q) {
		err = resume(p, q)
	}
	if err == nil {
		q.ID = c.ID
	}
	return changed, err
}

// admitConfirmed catches up with the catalog's leader, and then calls admit. If the catalog has no majority, it still
// admits a member that the node's own copy admits.
func (d *Definer) admitConfirmed(ctx context.Context, p *consume.Partition, q *wire.Consume,
	who consume.Applicant) (*definitions.Consumer, error) {
	// The first, short wait is enough for a member that the node's own copy admits. A refusal is final only with a
	// confirmed catalog, so the second round waits longer for that.
	for _, timeout := range []time.Duration{rejoinTimeout, replica.ConfirmTime} {
		confirming, cancel := context.WithTimeout(ctx, timeout)
		confirmed := d.Catalog.Confirm(confirming) == nil
		cancel()
		if confirmed {
			p.NoteConfirmed()
		}
		if err := p.AwaitCatalog(ctx, q.Consumer); err != nil { // its copy may have to be imported
			return nil, err
		}
		table := d.Catalog.State().Consumers
		c, err := admit(table, p.Replica().Stream(), q, who)
		admitted := c != nil && q.Revision <= table.Last
		if admitted || confirmed {
			return c, err
		}
	}
	return nil, consume.ErrUndecided(
		"consumer %q is new or has changed, and this node does not reach a majority of the cluster: "+
			"`tidewire why` shows an administrator the cause", q.Consumer)
}

// admit returns the consumer that q can join without changing it. nil without an error means that q has to declare it:
// to create the consumer, or to change its settings.
//
// A running member is one that has joined before, for example at an earlier leader. It never changes the settings, and
// may have fewer filters than the consumer has by now.
func admit(table *definitions.Table, st *catalog.Stream, q *wire.Consume,
	who consume.Applicant) (*definitions.Consumer, error) {
	reading := table.Reading(q.Consumer, st.ForConsumers())
	byID := table.Owner(q.Consumer, q.ID)
	c := cmp.Or(byID, reading)
	running := q.Join == wire.JoinAgain || q.ID != 0
	returnsWithoutID := running && q.ID == 0
	cannotExpire := q.Config.Expire == 0
	switch {
	case wasRemoved(table, q), c == nil && returnsWithoutID && cannotExpire:
		// A running member must not create a consumer again that a client has removed. If it has no ID, a missing
		// consumer that cannot expire must have been removed.
		return nil, errRemoved(q.Consumer)
	case c == nil:
		return nil, nil
	}
	if err := authorize(who, c); err != nil {
		return nil, err
	}
	same := definitions.SameFilters(q.Config.Filters, c.Config.Filters)
	runsWithFewer := running && definitions.Subset(q.Config.Filters, c.Config.Filters)
	fits := same || runsWithFewer
	switch {
	case c.Config.Kind != q.Config.Kind:
		return nil, errOtherKind(c.Name, c.Config.Kind)
	case q.Join != wire.JoinDeclare && !fits:
		return nil, errOtherFilters(q, c.Config.Filters)
	case reading == nil: // its consumer has left this stream
		return nil, errRemoved(c.Name)
	case reading != c:
		return nil, definitions.ErrCollision(c.Name, st.Name)
	case running:
		return c, nil
	}
	next := mergedSettings(q, &c.Config, who.Intent)
	next.Filters = c.Config.Filters
	changes := q.Join == wire.JoinDeclare && consume.Differences(&c.Config, &next) != ""
	needsEdit := len(c.Without) > 0 || c.Restored
	if !same || changes || needsEdit {
		return nil, nil
	}
	return c, nil
}

// wasRemoved reports whether a client has removed the consumer that q names by its ID.
func wasRemoved(table *definitions.Table, q *wire.Consume) bool {
	return table.Deleted(q.Consumer, q.ID) && !table.Expired(q.Consumer, q.ID, q.Config.Expire)
}

// returnsAfterExpiry reports whether q comes from a member whose consumer has expired, and was created again as c. Such
// a member still knows its committed offset.
func returnsAfterExpiry(c *definitions.Consumer, q *wire.Consume) bool {
	replaces := q.ID != 0 && q.ID == c.Revives
	unchanged := c.Revision == c.ID
	return q.Committed > 0 && replaces && unchanged
}

// resume moves the consumer past the records that such a member knows to be committed.
func resume(p *consume.Partition, q *wire.Consume) error {
	// The member cannot have read a record that was stored after q.Time. unread is below q.Committed only if the stream
	// was restored from a backup, and other records have got these offsets.
	unread, err := p.Replica().Resolve(wire.Start{From: wire.FromTime, Value: q.Time + 1})
	if err != nil {
		return err
	}
	return p.Resume(q.Consumer, min(q.Committed, unread))
}
