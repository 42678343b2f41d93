package consume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/broker/internal/env"
	"github.com/tidewire/tidewire/broker/internal/scope"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/consumers"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// Applicant is a client that asks to join a consumer.
type Applicant struct {
	May      scope.Rights
	ByRules  bool // clients may have different rights
	ReadsAll bool // the client may read every subject

	// MayShare returns an error if the client must not use the name in a stream because of a Kafka group. It may be nil.
	MayShare func(name string, st *cluster.Stream) error

	// NameIsFree says that no consumer is known to hold the name from another stream, so silent streams do not count.
	NameIsFree bool

	Intent scope.Intent
}

// joinPlan is what a CONSUME does to its consumer.
type joinPlan struct {
	config  wire.ConsumerConfig // that the consumer has afterwards
	exists  bool                // in this partition
	changes string              // to a consumer that exists here or in another stream, in words; empty: none
}

func (p *joinPlan) ready() bool { return p.exists && p.changes == "" }

// Prepare decides whether a client can use a consumer as it asks. Unless ready is true, Configure has to run before Join.
func (a *Partition) Prepare(q *wire.Consume, who Applicant) (ready bool, err error) {
	p, err := a.plan(q, who, nil)
	if _, refused := errors.AsType[identityError](err); refused && q.Join != wire.JoinDeclare { // only a confirmed leader may end a running member
		return false, nil
	}
	if err == nil && !p.ready() {
		err = a.consumers.peers.CheckRoom(a.part.Stream(), a.part.Number)
	}
	return p.ready(), err
}

// Configure makes the consumer, or changes its settings. It decides again, because another client may have been faster since Prepare. If it has tried
// to change a consumer that exists, changed says how, in words. It must not be called on a loop.
func (a *Partition) Configure(ctx context.Context, q *wire.Consume, who Applicant) (changed string, err error) {
	defer a.Claim(q.Consumer)()
	if q.Join != wire.JoinDeclare && a.part.Confirm(ctx) != nil {
		return "", a.part.NotLeader()
	}
	p, err := a.plan(q, who, nil)
	var elsewhere []State
	var since int64
	if err == nil && !p.exists {
		if elsewhere, since, err = a.consumers.elsewhere(ctx, a.part.Stream(), q, who); err == nil {
			p, err = a.plan(q, who, elsewhere)
		}
	}
	if err != nil || p.ready() {
		return "", err
	}
	at, since, err := a.startOf(q, elsewhere, since)
	if err == nil {
		err = a.consumers.UseFormat(cluster.FormatConsumers)
	}
	if err != nil {
		return "", err
	}
	if p.changes != "" {
		changed = fmt.Sprintf("joining changes consumer %q: %s", q.Consumer, p.changes)
	}
	err = a.Command(func(c *consumers.Commands) {
		if c.Configure(q.Consumer, at, &p.config); len(elsewhere) > 0 {
			a.inheritPause(c, &elsewhere[0].ConsumerState)
		}
		if !p.exists && since != 0 && len(a.part.Stream().Partitions) > 1 && a.consumers.UseFormat(cluster.FormatStarts) == nil {
			c.Since(q.Consumer, since)
		}
	})
	if err != nil {
		return changed, err
	}
	a.reconfigured(q.Consumer)
	return changed, nil
}

// reconfigured tells the members of a consumer that it has other settings.
func (a *Partition) reconfigured(name string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if g := a.groups[name]; g != nil {
		for _, m := range g.members {
			m.Client.Reconfigured()
		}
		g.followPauseLocked()
	}
}

// plan decides about a CONSUME. elsewhere is the result of Consumers.elsewhere.
func (a *Partition) plan(q *wire.Consume, who Applicant, elsewhere []State) (p joinPlan, err error) {
	if err := a.part.CheckLeads(); err != nil {
		return p, err
	}
	if who.MayShare != nil {
		if err := who.MayShare(q.Consumer, a.part.Stream()); err != nil {
			return p, err
		}
	}
	needsStart := who.Intent == scope.ToComplete && !a.empty()
	a.mu.Lock()
	defer a.mu.Unlock()
	st, c := a.part.Stream(), a.state.Consumer(q.Consumer)
	var has *wire.ConsumerConfig
	if p.config, p.exists = q.Config, c != nil; p.exists {
		has = &c.Config
	} else if len(elsewhere) > 0 {
		has = &elsewhere[0].Config
	}
	if q.Join != wire.JoinDeclare && has != nil { // a join without settings keeps them all
		q = new(*q)
		q.Config = wire.ConsumerConfig{Kind: q.Config.Kind, Filters: q.Config.Filters}
	}
	dead := q.Config.DeadLetter
	if err := scope.Authorize(who.May, q.Consumer, storedScope(st, c), ScopeOf(&q.Config)); err != nil {
		return p, err
	}
	if st.FromBackup() {
		return p, errRestoring(st)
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
		p.config = merged(q, has, who.keptSettings(q))
		p.changes = differences(has, &p.config)
	}
	taken := func(format string, args ...any) error {
		return &wire.Error{Code: wire.CodeConsumerExists, About: wire.About{Consumer: q.Consumer}, Message: fmt.Sprintf(format, args...)}
	}
	switch other := a.otherFilterLocked(q); {
	case p.changes != "" && who.Intent == scope.ToCreate:
		err = taken("consumer %q exists, and this would change %s: update it, or choose another name", q.Consumer, p.changes)
	case p.exists && who.Intent == scope.ToUpdate && a.ofKafkaLocked(c):
		err = taken("consumer %q is a Kafka group, whose clients have its settings", q.Consumer)
	case other != nil:
		err = taken("client %s uses consumer %q with the filter %q, not %q: stop it first, or choose another name", other.Name, q.Consumer, other.Filters, q.Config.Filters)
	case p.exists && p.changes != "" && ofDoor(st, c): // the door would go on with the settings in its note
		err = taken("NATS clients have made consumer %q, and this would change %s: update it with a NATS client, or choose another name", q.Consumer, p.changes)
	case p.config.DeadLetter != dead && who.ByRules && !env.CoversFilters(has.Filters, q.Config.Filters):
		// The client that chose the subject for dead letters may be able to read them, but had to have the right only to the old filters.
		err = taken("queue %q has a subject for dead letters that was chosen for a narrower filter: give the settings of the queue, or choose another name", q.Consumer)
	case c != nil && c.Config.DeadLetter == p.config.DeadLetter: // if its stream was deleted since, the queue keeps its dead letters until there is one again
	case dead != "" && q.Join == wire.JoinDeclare && a.consumers.Catalog.State().StreamOf(dead) == nil:
		err = &wire.Error{Code: wire.CodeNoDeadLetters, About: wire.About{Subject: dead, Consumer: q.Consumer}, Message: fmt.Sprintf(
			"no stream captures the subject %q of the dead letters of queue %q: create one first", dead, q.Consumer)}
	case c == nil && a.inheriting: // the consumer may exist in other partitions, and then begins here with the first record
		err = &raft.NotLeaderError{Group: a.part.Group}
	case c == nil && needsStart:
		err = &wire.Error{Code: wire.CodeUnsupported, Message: fmt.Sprintf(
			"consumer %q has no offset in %s/%d, because no member has joined that partition yet: "+
				"start its application, or call CreateConsumer with the start that it should have, and try again", q.Consumer, st.Name, a.part.Number)}
	}
	if err == nil && p.changes != "" { // a new filter may match the subject that the queue keeps
		err = checkLetterLoop(&p.config)
	}
	return p, err
}

// identityError says that the consumer is not the one that the member means.
type identityError struct{ error }

func (e identityError) Unwrap() error { return e.error }

// checkIdentity returns an error if the consumer has another kind, or if a running member could join only by undoing a
// change or a removal. has is nil if no partition is known to have the consumer, and exists says that this one has it.
func checkIdentity(q *wire.Consume, has *wire.ConsumerConfig, exists bool) error {
	switch {
	case q.Join == wire.JoinAgain && !exists && cmp.Or(has, &q.Config).Expire == 0:
		return &wire.Error{Code: wire.CodeFenced, Message: fmt.Sprintf(
			"consumer %q was removed while this member was away: restart the application to create it again", q.Consumer)}
	case has == nil:
	case has.Kind != q.Config.Kind:
		return &wire.Error{Code: wire.CodeConsumerExists, About: wire.About{Consumer: q.Consumer}, Message: fmt.Sprintf(
			"consumer %q exists and is %s: choose another name, or remove it", q.Consumer, kindNames[has.Kind])}
	case q.Join != wire.JoinDeclare && !slices.Equal(has.Filters, q.Config.Filters):
		return &wire.Error{Code: wire.CodeConsumerExists, About: wire.About{Consumer: q.Consumer}, Message: fmt.Sprintf(
			"consumer %q has the filter %q, not %q: start the application with that, or with another name", q.Consumer, has.Filters, q.Config.Filters)}
	}
	return nil
}

// empty reports whether the partition has no records.
func (a *Partition) empty() bool {
	first, firstErr := a.part.Resolve(wire.Start{From: wire.FromFirst})
	next, nextErr := a.part.Resolve(wire.Start{From: wire.FromNext})
	return firstErr == nil && nextErr == nil && first == next
}

// keptSettings returns the settings that a CONSUME leaves as they are. A join without any setting keeps all.
func (who *Applicant) keptSettings(q *wire.Consume) wire.SettingBits {
	if all := new(wire.ConsumerConfig).Unset(); q.Config.Unset() == all && who.Intent == scope.ToJoin {
		return all
	}
	return q.Keep
}

// merged returns the settings that an existing consumer has after a CONSUME.
func merged(q *wire.Consume, has *wire.ConsumerConfig, keep wire.SettingBits) wire.ConsumerConfig {
	c := q.Config
	if keep&wire.SettingAckWait != 0 {
		c.AckWait = has.AckWait
	}
	if keep&wire.SettingMaxDeliveries != 0 {
		c.MaxDeliveries = has.MaxDeliveries
	}
	if keep&wire.SettingBackoff != 0 {
		c.Backoff = has.Backoff
	}
	if keep&wire.SettingDeadLetter != 0 {
		c.DeadLetter = has.DeadLetter
	}
	if keep&wire.SettingExpire != 0 {
		c.Expire = has.Expire
	}
	return c
}

// checkLetterLoop returns an error if a queue would get its own dead letters.
func checkLetterLoop(c *wire.ConsumerConfig) error {
	for _, f := range c.Filters {
		if c.DeadLetter != "" && wire.Match(f, c.DeadLetter) {
			return &wire.Error{Code: wire.CodeUnsupported, Message: fmt.Sprintf(
				"dead letters with subject %q would come back to the queue, which wants %q: choose another subject", c.DeadLetter, f)}
		}
	}
	return nil
}

// differences names the settings that differ, with both values. It returns "" if none does.
func differences(from, to *wire.ConsumerConfig) string {
	var all []string
	note := func(differs bool, format string, was, is any) {
		if differs {
			all = append(all, fmt.Sprintf(format, was, is))
		}
	}
	note(!slices.Equal(from.Filters, to.Filters), "the filter from %q to %q", from.Filters, to.Filters)
	note(from.AckWait != to.AckWait, "AckWait from %v to %v", from.AckWait, to.AckWait)
	note(from.MaxDeliveries != to.MaxDeliveries, "MaxDeliveries from %d to %d", from.MaxDeliveries, to.MaxDeliveries)
	note(!slices.Equal(from.Backoff, to.Backoff), "Backoff from %v to %v", from.Backoff, to.Backoff)
	note(from.DeadLetter != to.DeadLetter, "DeadLetter from %q to %q", from.DeadLetter, to.DeadLetter)
	note(from.Expire != to.Expire, "Expire from %v to %v", from.Expire, to.Expire)
	return strings.Join(all, ", ")
}
