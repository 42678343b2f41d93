package define

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/catalog/definitions"
	"github.com/tidewire/tidewire/internal/timeline"
	"github.com/tidewire/tidewire/internal/timeline/actor"
	"github.com/tidewire/tidewire/proto/wire"
)

// Declare creates or updates a consumer without joining it. It implements consume.Definer.
func (d *Definer) Declare(ctx context.Context, streams []*catalog.Stream, q *wire.Consume, who consume.Applicant) error {
	defer d.names.Claim(q.Consumer)()
	if who.Intent == scope.ToUpdate && q.ID == 0 {
		return d.updateLocal(ctx, streams, q, who)
	}
	_, err := d.declare(ctx, q, who)
	return err
}

// declare creates or changes a consumer in the catalog. changed describes in words what it has tried to change.
func (d *Definer) declare(ctx context.Context, q *wire.Consume, who consume.Applicant) (changed string, err error) {
	if err := d.awaitImport(ctx, q, who); err != nil {
		return "", err
	}
	var endReservation func() // of quota; nil unless the consumer is new
	asUser := actor.With(ctx, timeline.UserOf(who.ID.Name, who.ID.Remote))
	// apply may call the function several times, after conflicts. The quota is reserved only once.
	err = d.apply(asUser, func(state *catalog.State) (*change, error) {
		x := declaration{Definer: d, state: state, q: new(*q), who: who}
		c, err := x.plan(ctx)
		creates := c != nil && x.next.ID == 0
		if creates && endReservation == nil {
			endReservation, err = who.ReserveConsumer(ctx, q.Consumer)
		}
		if c != nil && err == nil {
			changed = x.changes
		}
		return c, err
	})
	if endReservation != nil {
		endReservation()
	}
	return changed, err
}

// declaration plans one attempt to create or change a consumer. The request q comes from a member that joins, or from
// an operator who creates or updates the consumer; who.Intent says which.
type declaration struct {
	*Definer
	state *catalog.State
	q     *wire.Consume
	who   consume.Applicant

	// old has the existing consumers that the request means; it is empty for a new consumer. The first one continues,
	// and the others are merged into it.
	old     []*definitions.Consumer
	next    *definitions.Consumer // the consumer after the change
	changes string                // how its settings change, in words
}

// plan returns the change, or nil if there is none.
func (x *declaration) plan(ctx context.Context) (*change, error) {
	if err := x.findExisting(); err != nil {
		return nil, err
	}
	if err := x.merge(); err != nil {
		return nil, err
	}
	if err := x.keepFilters(ctx); err != nil {
		return nil, err
	}
	var current *wire.ConsumerConfig
	if len(x.old) > 0 {
		current = &x.old[0].Config
		x.changes = consume.Differences(current, &x.next.Config)
	}
	sameStreams := len(x.old) == 1 && slices.Equal(current.Filters, x.next.Config.Filters) &&
		len(x.old[0].Without) == len(x.next.Without)
	switch {
	case x.changes != "" && x.who.Intent == scope.ToCreate:
		return nil, errWouldChange(x.q.Consumer, x.changes)
	case sameStreams && x.changes == "" && x.who.Intent != scope.ToUpdate:
		// The consumer is as the client wants it already.
		return x.confirmRestored(), nil
	}
	c := &change{
		Edit:    x.state.Consumers.Edit(x.q.Consumer, x.next),
		streams: streamsOf(x.state, append(x.old, x.next)...),
	}
	if err := x.who.CheckShare(c.Name, c.streams...); err != nil {
		return nil, err
	}
	for i := 0; i < len(c.streams) && x.who.Intent != scope.ToJoin; i++ {
		if err := x.consumers.CheckRoom(c.streams[i], &api.ConsumerChange{Name: c.Name}); err != nil {
			return nil, err
		}
	}
	if !sameStreams || x.who.Intent == scope.ToUpdate {
		if err := x.checkWithLeaders(ctx, c); err != nil {
			return nil, err
		}
	}
	if x.isWaiting() { // the application may create the stream of the dead letters later too
		x.q.Join = wire.JoinAdded
	}
	if err := consume.CheckDeadLetters(x.Catalog.State(), x.q, x.who.ByRules, current, &x.next.Config); err != nil {
		return nil, err
	}
	if current == nil && x.who.Intent == scope.ToJoin { // the member waits for each partition that it joins
		c.streams = nil
	}
	return c, nil
}

// confirmRestored returns the change that records the first use of a restored consumer, or nil. After that, no later
// restore can mistake it for a stale copy.
func (x *declaration) confirmRestored() *change {
	old := x.old[0]
	if !old.Restored {
		return nil
	}
	x.next = old.Next()
	x.next.Awaits = old.Awaits
	return &change{Edit: x.state.Consumers.Edit(old.Name, x.next)}
}

// findExisting sets x.old. Several consumers can have one name, as long as they read different streams. The request
// means those that read one of its streams, or whose filters it includes. One with exactly its filters comes first.
func (x *declaration) findExisting() error {
	q := x.q
	table := x.state.Consumers
	if x.who.Intent == scope.ToUpdate {
		x.old = append(x.old, table.Owner(q.Consumer, q.ID))
		if x.old[0] == nil {
			return errChanged(q.Consumer)
		}
		return authorize(x.who, x.old[0])
	}
	if c := newestCovering(table, q); c != nil && x.isWaiting() {
		x.old = append(x.old, c)
		return authorize(x.who, c)
	}
	reached := streamsOf(x.state, &definitions.Consumer{Config: q.Config})
	var collision error
	var provisional []*definitions.Consumer // these have never had a stream, so they collide with none, and come last
	for _, c := range table.Named(q.Consumer) {
		sharedStream := slices.IndexFunc(reached, func(st *catalog.Stream) bool { return c.Reads(st.ForConsumers()) })
		included := c.Config.Kind == q.Config.Kind && definitions.Subset(c.Config.Filters, q.Config.Filters)
		if sharedStream < 0 && !included {
			continue
		}
		if err := authorize(x.who, c); err != nil {
			return err
		}
		if c.Provisional {
			provisional = append(provisional, c)
			continue
		}
		if !definitions.Overlap(c.Config.Filters, q.Config.Filters) {
			collision = definitions.ErrCollision(c.Name, reached[sharedStream].Name)
		}
		x.old = append(x.old, c)
		if definitions.SameFilters(c.Config.Filters, q.Config.Filters) {
			x.old[0], x.old[len(x.old)-1] = c, x.old[0] // move it to the front
		}
	}
	if len(x.old) > 1 && collision != nil {
		// Merging would join consumers that only share a name and a stream, and whose filters are unrelated.
		return collision
	}
	x.old = append(x.old, provisional...)
	return nil
}

// merge sets x.next: the existing consumers, merged with what the client asks for.
func (x *declaration) merge() error {
	q := x.q
	for _, c := range x.old {
		switch {
		case c.Config.Kind != q.Config.Kind:
			return errOtherKind(c.Name, c.Config.Kind)
		case q.Join != wire.JoinDeclare && !definitions.SameFilters(c.Config.Filters, q.Config.Filters):
			return errOtherFilters(q, c.Config.Filters)
		case q.Join != wire.JoinDeclare:
			*q = *keepingAll(q) // a member that does not declare the consumer changes no setting
		}
	}
	addedWhileRunning := q.Join == wire.JoinAdded && q.ID != 0
	if q.Join == wire.JoinAgain || addedWhileRunning { // its own start would skip what arrived while it was away
		q.Start = wire.Start{From: wire.FromFirst}
	}
	x.next = &definitions.Consumer{Name: q.Consumer, Config: q.Config, Revives: q.ID, Provisional: x.isWaiting()}
	if len(x.old) > 0 {
		current := &x.old[0].Config
		x.next = x.old[0].Next()
		if q.Config.Filters != nil { // it reads all streams that the given filters match
			x.next.Without = nil
		}
		if q.Config.Filters == nil || definitions.SameFilters(q.Config.Filters, current.Filters) {
			q.Config.Filters = current.Filters
		}
		x.next.Config = mergedSettings(q, current, x.who.Intent)
		x.next.Differed = ""
		x.next.Provisional = x.next.Provisional && x.isWaiting()
		// The consumer inherits the IDs and the pending moves of the merged ones, so that the partitions find their
		// progress and still apply those moves.
		for _, c := range x.old[1:] {
			x.next.Merged = append(append(x.next.Merged, c.ID), c.Merged...)
			x.next.Moves = append(x.next.Moves, c.Moves...)
			x.next.PausedUntil = max(x.next.PausedUntil, c.PausedUntil)
		}
		slices.SortStableFunc(x.next.Moves, func(a, b definitions.Move) int { return cmp.Compare(a.Revision, b.Revision) })
	}
	if err := consume.ValidSettings(q.Consumer, &q.Config); err != nil {
		return err
	}
	return scope.Authorize(x.who.May, q.Consumer, nil, consume.ScopeOf(&q.Config))
}

// checkWithLeaders asks the partition leaders whether the change conflicts with their members or local consumers. It
// then adds the moves for the streams that the consumer gains, leaves, or reads with wider filters.
func (x *declaration) checkWithLeaders(ctx context.Context, c *change) error {
	var added, left, widened []*catalog.Stream
	for _, st := range c.streams {
		stream := st.ForConsumers()
		i := slices.IndexFunc(x.old, func(c *definitions.Consumer) bool { return c.Reads(stream) })
		switch {
		case i < 0:
			added = append(added, st)
		case !x.next.Reads(stream):
			left = append(left, st)
		case definitions.Widens(x.old[i].Config.Filters, x.next.Config.Filters, stream):
			widened = append(widened, st)
		}
	}
	ask := question{Name: c.Name, Details: true, Filters: x.next.Config.Filters}
	start := x.fixedStart(x.q.Start)
	if start.From != wire.FromFirst && len(added) > 0 {
		ask.Start = &x.q.Start
	}
	s := x.survey(ctx, c.streams, ask)
	if !slices.Equal(c.Seen, x.Catalog.State().Consumers.Edit(c.Name).Seen) {
		// The consumers with this name have changed during the survey, so the answers may be about another one.
		return definitions.ErrConflict
	}
	for _, st := range added {
		if err := x.mayTakeOverName(s, st); err != nil {
			return err
		}
	}
	if err := x.checkMembers(s); err != nil {
		return err
	}
	for _, st := range added {
		// Partition 0 stores each consumer. The others store one that a member joins, or that begins elsewhere.
		partitions := 1
		if x.who.Intent == scope.ToJoin || ask.Start != nil {
			partitions = len(st.Partitions)
		}
		c.stores.Add(st, partitions)
	}
	addMove(x.next, definitions.Drop, left, wire.Start{})
	if err := s.addMove(x.next, definitions.Widen, widened, x.fixedStart(wire.Start{From: wire.FromNext})); err != nil {
		return err
	}
	c.widens = len(widened) > 0
	if ask.Start == nil {
		return nil
	}
	return s.addMove(x.next, definitions.Begin, added, start)
}

// checkMembers returns an error if the change would take a filter from a member, or give it one that it may not read.
// While there are members, a join may have a superset or a subset of the consumer's filters, but not different ones.
func (x *declaration) checkMembers(s *survey) error {
	filters := x.next.Config.Filters
	filtersDiverge := slices.ContainsFunc(x.old, func(c *definitions.Consumer) bool {
		return !definitions.Subset(c.Config.Filters, x.q.Config.Filters) &&
			!definitions.Subset(x.q.Config.Filters, c.Config.Filters)
	})
	for _, name := range slices.Sorted(maps.Keys(s.members)) {
		switch m := s.members[name]; {
		case name == x.q.Member: // the client replaces it
		case !definitions.Subset(m.Filters, filters), filtersDiverge && x.who.Intent == scope.ToJoin:
			return errInUse(x.q, name, m.Filters)
		case m.Denied:
			return consume.ErrExists(x.q.Consumer, "client %s uses consumer %q, and may not read all of %q: "+
				"give it that permission, or stop it first", name, x.q.Consumer, filters)
		}
	}
	for _, r := range s.reports {
		if r.Kafka && x.who.Intent == scope.ToUpdate {
			return errOfKafka(x.q.Consumer)
		}
	}
	return nil
}

// mayTakeOverName returns an error unless the consumer may take over whatever has its name in a stream that it begins
// to read, such as the offsets of a Kafka group.
func (x *declaration) mayTakeOverName(s *survey, st *catalog.Stream) error {
	name := x.q.Consumer
	if x.who.Intent == scope.ToUpdate && x.state.Consumers.Reading(name, st.ForConsumers()) != nil {
		return definitions.ErrCollision(name, st.Name)
	}
	// A silent partition may have offsets of a Kafka group with this name. Taking those over unseen is harmless only if
	// the consumer's settings suit the group.
	groupMayBeUnseen := x.state.KafkaGroups[name] != nil && !st.HoldsCopies() && !s.complete(st)
	fitsGroup := x.next.Config.Kind == wire.KindPositions && env.CoversAll(st, x.next.Config.Filters)
	if groupMayBeUnseen && !fitsGroup {
		return consume.ErrUndecided("consumer %q may be a Kafka group in a partition of stream %q that does not answer: "+
			"`tidewire why` shows an administrator which", name, st.Name)
	}
	for _, r := range s.in(st) {
		v := r.Foreign
		ownDormant := v != nil && v.Dormant && x.next.Owns(v.Definition)
		if v == nil || ownDormant {
			continue
		}
		if err := scope.Authorize(x.who.May, name, &v.Scope, nil); err != nil {
			return err
		}
		switch changes := consume.Differences(&v.Config, &x.next.Config); {
		case v.Dormant: // no client uses that progress
		case x.who.Intent == scope.ToUpdate:
			return definitions.ErrCollision(name, st.Name)
		case v.Config.Kind != x.next.Config.Kind:
			return errOtherKind(name, v.Config.Kind)
		case changes != "" && x.who.Intent == scope.ToCreate:
			return errWouldChange(name, changes)
		case v.OfNATS:
			return errOfNATS(name, cmp.Or(changes, "its streams"))
		case x.q.Join != wire.JoinDeclare && !definitions.SameFilters(v.Config.Filters, x.q.Config.Filters):
			return errOtherFilters(x.q, v.Config.Filters)
		case definitions.Widens(x.q.Config.Filters, v.Config.Filters, st.ForConsumers()):
			// The member would skip the records of the other filters.
			return errOtherFilters(x.q, v.Config.Filters)
		default:
			x.changes = cmp.Or(x.changes, changes)
		}
	}
	return nil
}
