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

// This file admits members to their consumers. The package comment explains the join modes, the ID and the revision.

// rejoinTimeout is how long a join waits for the catalog's leader, if the node's own copy of the catalog admits it.
const rejoinTimeout = time.Second

// Prepare decides without blocking whether a member can join its consumer as it is. If so, it sets q.ID and returns
// true. False without an error means that Configure has to decide. This node's catalog may be out of date, so Prepare
// also leaves to Configure each refusal that a newer catalog could lift. It implements consume.Definer.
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
	case c == nil, // admit has refused the member, but a newer catalog may admit it
		q.Revision > table.Last,  // the member knows a change that this node's catalog lacks
		returnsAfterExpiry(c, q), // the member's committed offset has to be stored first
		!p.Follows(c.Name):       // the partition may be behind the catalog
		return false, nil // each of these needs a wait, and only Configure may block
	default:
		q.ID = c.ID
		return true, nil
	}
}

// checkPartition returns an error unless this node leads the partition, its stream accepts consumers, and the client
// has the permissions for q.
func checkPartition(p *replica.Partition, q *wire.Consume, who consume.Applicant) error {
	wants := consume.ScopeOf(&q.Config)
	if q.Join != wire.JoinDeclare {
		// This member changes no setting, so check only that it may read its filters, and not its dead-letter subject.
		// If it has to create the consumer, declaration.merge checks the rest.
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
	if c == nil && err == nil { // q has to create or change the consumer
		release := d.names.Claim(q.Consumer)
		// Another request may have declared the consumer meanwhile.
		c, err = admit(d.Catalog.State().Consumers, part.Stream(), q, who)
		if c == nil && err == nil {
			changed, err = d.declare(ctx, q, who)
			c = d.Catalog.State().Consumers.Reading(q.Consumer, part.Stream().ForConsumers())
		}
		release()
	}
	if err == nil && c == nil { // the declaration has succeeded, but no consumer of this name reads the stream now
		err = errChanged(q.Consumer)
	}
	if err == nil {
		err = p.AwaitStored(ctx, q.Consumer)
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
// admits a member that the node's own copy of the catalog admits. Its results mean the same as those of admit.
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
		// The partition may store a consumer with this name that the catalog does not know yet (import.go). Wait until
		// the two agree, or admit would take that consumer for missing.
		if err := p.AwaitCatalog(ctx, q.Consumer); err != nil {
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

// admit decides whether q can join its consumer without changing it. It has three results:
//
//   - a consumer: q can join that consumer as it is.
//   - an error: q is refused.
//   - neither: q has to declare the consumer first, to create it or to change it.
//
// A running member is one that has joined before, for example at an earlier leader. It never changes the settings, and
// may have fewer filters than the consumer has by now.
func admit(table *definitions.Table, st *catalog.Stream, q *wire.Consume,
	who consume.Applicant) (*definitions.Consumer, error) {
	// Consumers of different streams can share a name, so there are two candidates. Usually they are the same.
	ofStream := table.Reading(q.Consumer, st.ForConsumers()) // the one that reads this stream
	byID := table.Owner(q.Consumer, q.ID)                    // the one that has or has inherited the member's ID
	c := cmp.Or(byID, ofStream)
	running := q.Join == wire.JoinAgain || q.ID != 0
	returnsWithoutID := running && q.ID == 0
	cannotExpire := q.Config.Expire == 0
	switch {
	case wasRemoved(table, q), c == nil && returnsWithoutID && cannotExpire:
		// A running member must not create a consumer again that a client has removed. If it has no ID, a missing
		// consumer that cannot expire must have been removed.
		return nil, errRemoved(q.Consumer)
	case c == nil:
		return nil, nil // q has to create the consumer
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
	case ofStream == nil: // the member's consumer has stopped reading this stream
		return nil, errRemoved(c.Name)
	case ofStream != c: // another consumer with this name reads the stream
		return nil, definitions.ErrCollision(c.Name, st.Name)
	case running:
		return c, nil
	}
	next := mergedSettings(q, &c.Config, who.Intent)
	next.Filters = c.Config.Filters
	changes := q.Join == wire.JoinDeclare && consume.Differences(&c.Config, &next) != ""
	// Even with equal filters and settings, a declaration has work to do in two cases. It adds the streams that match
	// the filters but were left out (Without), and it records the first use of a consumer from a backup (Restored).
	needsEdit := len(c.Without) > 0 || c.Restored
	if !same || changes || needsEdit {
		return nil, nil // q has to change the consumer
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
	replaces := q.ID != 0 && q.ID == c.Revives // Revives is the ID of the expired consumer that c replaces
	unchanged := c.Revision == c.ID            // nobody has changed c since its creation, for example by a seek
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
