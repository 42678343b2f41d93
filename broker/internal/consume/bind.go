package consume

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/internal/catalog/definitions"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/proto/wire"
)

// The catalog defines consumers, and each partition stores their progress with a copy of the definition. To bind a
// consumer is to bring that copy up to date. The leader does it in three phases: planStepLocked plans a step for a
// name, resolve computes its offsets, and addLocked turns it into commands.
//
// A partition can also have a copy that the catalog does not know, such as one from a backup. The catalog must then
// import it first (package define). A move is a change of offsets that the catalog stores, such as a seek. A floor is
// the first unprocessed offset.

// action is what makes a partition agree with the catalog about one name.
type action int

const (
	actionNone         action = iota
	actionAwaitCatalog        // the partition has stored a change that this node's catalog lacks
	actionImport              // the catalog does not know the partition's copy
	actionRemove              // the partition must remove its copy
	actionBind                // the partition must store the catalog's definition
)

// step is the plan that brings the consumer with one name up to date in a partition.
type step struct {
	action action
	name   string

	// The fields below are for binding.
	definition      *definitions.Consumer // the definition to store
	reads           bool                  // the consumer reads this stream; otherwise its progress is dormant
	owns            bool                  // the stored progress is its own, not that of a Kafka group or of another consumer
	fresh           bool                  // it starts without the stored progress, if there is any
	unmoved         bool                  // there is no stored progress, and floor is derived
	appliedRevision uint64                // the partition has applied the consumer's moves up to this revision

	// The filters and the progress that the partition has stored.
	filters    []string
	floor, end uint64

	// resolve sets these.
	revision uint64 // the step applies the consumer's moves up to this revision; 0: all
	newFloor uint64 // the floor after the step; valid with fresh or seeks
	seeks    bool   // a move changes the floor
	repeats  bool   // processed records after newFloor are redelivered
}

// planStepLocked plans the step for a name, by comparing the partition with the catalog in catalogSync.seen. Progress
// belongs to its name: a consumer continues whatever progress it finds under that name, unless that was deleted or does
// not fit.
func (p *Partition) planStepLocked(name string) step {
	table := p.catalogSync.seen.table
	stored := p.state.Progress(name)
	if table == nil {
		return step{}
	}
	st := p.catalogSync.seen.stream
	s := step{action: actionBind, name: name, definition: table.Reading(name, st.ForConsumers()), fresh: stored == nil}
	s.reads = s.definition != nil
	switch {
	case stored == nil && s.reads && p.catalogSync.wanted[name] == 0 && p.isUnmovedLocked(s.definition):
		return step{}
	case stored == nil && s.reads: // the consumer is new in this partition, or begins to move
		s.unmoved = true
		s.floor = p.unmovedFloorLocked(s.definition)
		return s
	case stored == nil, ofNATS(st, stored): // the catalog has no say here
		return step{}
	case stored.Revision > table.Last:
		// Acting on this node's older catalog would undo that change.
		return step{action: actionAwaitCatalog}
	}

	// Find the consumer of the catalog to which the stored progress belongs: its owner. Progress without a valid ID
	// has an owner only after an import.
	id := stored.Definition
	local := p.localLocked(stored)
	unbound := id == 0 || table.Unbinds(st.ID, id, stored.Revision)
	if unbound && !local {
		id = table.Imported[st.ID][name]
	}
	owner := table.Owner(name, id)
	// If no consumer of this name reads the stream, the progress stays with its owner.
	s.definition = cmp.Or(s.definition, owner)
	s.appliedRevision = stored.Revision
	s.filters = stored.Config.Filters
	s.floor = stored.Floor
	s.end = stored.End()
	s.owns = s.definition == owner

	// The first case that applies decides. Unless it changes s.action, the step binds the progress to s.definition.
	mayStayUnread := stored.Dormant || local
	switch deleted := table.Deleted(name, id); {
	case deleted && !s.reads:
		// The owner is deleted, and no consumer takes its place here.
		s.action = actionRemove
	case deleted: // the owner is deleted, and a new consumer has its name
		s.fresh = true
	case !s.reads && mayStayUnread:
		// Dormant progress is kept for its owner, and a local consumer needs no definition.
		s.action = actionNone
	case s.definition == nil && !scope.Reaches(s.filters, st): // a restore has brought it to a stream that it cannot read
		s.action = actionRemove
	case s.definition == nil: // the catalog has no consumer for this progress
		s.action = actionImport
	case stored.Binding == s.binding(): // the copy is up to date
		s.action = actionNone
	case local: // the catalog's consumer takes over from the local one, unless that would harm a Kafka group
		if p.displacesKafkaLocked(s.definition, stored) {
			s.action = actionImport
		}
	case stored.Definition == 0 && p.copyPrevailsLocked(&s, stored): // the copy has never been bound
		s.action = actionImport
	case !s.owns: // the consumer takes over the progress of another one, if that fits
		dropped := owner != nil && p.hasDropMove(owner, s.appliedRevision)
		s.fresh = dropped || !s.definition.Continues(&stored.Config, st.ForConsumers())
	}
	return s
}

// copyPrevailsLocked reports whether the catalog must import the copy c, although it already has a consumer with that
// name. It must if its consumer is outdated after the promotion of a standby stream, or has the weaker claim to the
// stream.
func (p *Partition) copyPrevailsLocked(s *step, c *consumers.Consumer) bool {
	seen := p.catalogSync.seen
	stale := !s.owns && seen.table.Stale(s.definition, &c.Config, seen.stream.ID)
	return stale || s.definition.Yields(&c.Config, seen.stream.ForConsumers(), s.owns)
}

// displacesKafkaLocked reports whether an import has brought a consumer here whose settings would not suit the Kafka
// group with its name. Only a client may change a group in that way, so the group becomes a consumer of its own.
func (p *Partition) displacesKafkaLocked(to *definitions.Consumer, c *consumers.Consumer) bool {
	st := p.catalogSync.seen.stream.ForConsumers()
	imported := p.catalogSync.seen.table.Imported[st.ID][c.Name] == to.ID || to.Yields(&c.Config, st, false)
	serves := to.Config.Kind == c.Config.Kind && !definitions.Widens(to.Config.Filters, c.Config.Filters, st)
	return p.ofKafkaLocked(c) && imported && !serves
}

func (s *step) binding() consumers.Binding {
	revision := cmp.Or(s.revision, s.definition.Revision)
	return consumers.Binding{Definition: s.definition.ID, Revision: revision, Dormant: !s.reads}
}

// hasDropMove reports whether c has a move with a revision above after that discards its progress in this partition.
func (p *Partition) hasDropMove(c *definitions.Consumer, after uint64) bool {
	return slices.ContainsFunc(c.Moves, func(m definitions.Move) bool {
		_, here := m.In(p.part.Stream().ID, p.part.Number)
		return here && m.Kind == definitions.Drop && m.Revision > after
	})
}

// localLocked reports whether a consumer stays out of the catalog: a NATS consumer, a Kafka group, or the tracking
// queue of a redrive. The last two move into the catalog when a native member joins them.
func (p *Partition) localLocked(c *consumers.Consumer) bool {
	redrive := c.Config.Kind == wire.KindQueue && strings.HasSuffix(c.Name, api.RedriveSuffix) && p.groups[c.Name] == nil
	foreign := p.ofKafkaLocked(c) || ofNATS(p.part.Stream(), c)
	staysOut := redrive || foreign
	return c.Definition == 0 && staysOut
}

// inCatalog reports whether only the catalog may change the consumer that the partition has under a name.
func (p *Partition) inCatalog(name string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	c := p.consumerLocked(name)
	return c != nil && p.inCatalogLocked(c)
}

func (p *Partition) inCatalogLocked(c *consumers.Consumer) bool {
	defined := c.Definition != 0 || !p.localLocked(c)
	return defined && !p.part.Stream().Standby()
}

// applySteps resolves and replicates the steps, and notifies the members of their consumers. elected is the start of
// the leadership under which the steps were planned.
func (p *Partition) applySteps(steps []*step, elected time.Time) (err error) {
	// A step that fails is left out, so that it does not hold up the others. Its name stays due, and follow retries it.
	steps = slices.DeleteFunc(steps, func(s *step) bool {
		failed := p.resolve(s)
		if failed != nil && p.part.Leads() {
			p.part.TaskFailed("consumer_start", fmt.Errorf("consumer %s: %w", s.name, failed))
		}
		err = cmp.Or(err, failed)
		return failed != nil
	})
	addSteps := func(*consumers.Commands) {
		if !p.election.since.Equal(elected) {
			// Another leader may have applied the steps since they were planned. A repeated seek would undo later acks.
			return
		}
		for _, s := range steps {
			p.addLocked(s)
		}
	}
	err = cmp.Or(p.Command(addSteps), err)
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, s := range steps {
		p.tellMembersLocked(s.name)
	}
	return err
}

// resolve applies the consumer's new moves to a step, in order, and so computes its offset. It may read the log.
func (p *Partition) resolve(s *step) error {
	if s.action != actionBind {
		return nil
	}
	start := p.part.Start()
	placed := !s.fresh // the consumer has an offset in this partition
	s.newFloor = s.floor
	if s.fresh {
		s.newFloor = start
		s.appliedRevision = 0
	}
	if s.unmoved {
		s.newFloor = s.floor
	}
	for _, m := range s.definition.Moves {
		target, here := m.In(p.part.Stream().ID, p.part.Number)
		if !here || m.Revision <= s.appliedRevision {
			// The move concerns other partitions, or the stored progress includes it already.
			continue
		}
		ownsProgress := s.owns || s.fresh
		continues := !s.fresh && !s.seeks // the consumer goes on from its stored progress, untouched by the moves so far
		to, err := p.offsetOf(target)
		switch {
		case err != nil:
			return err
		case m.Kind == definitions.Drop && ownsProgress:
			// The progress is discarded, so a later Begin may place the consumer again.
			s.newFloor = start
			s.fresh = true
			placed = false
		case m.Kind == definitions.Begin && !placed:
			// Begin only gives a start to a consumer that has none. It never moves one that has progress.
			s.newFloor = to
			placed = true
		case m.Kind == definitions.Seek && s.unmoved && !s.seeks && s.newFloor < start:
			// The consumer has lost records, and only a stored state can count them. So the next step does the seek.
			s.revision = m.Revision - 1
			return nil
		case m.Kind == definitions.Seek:
			// A seek always moves. The acks above its target survive only if every seek of this step keeps them.
			s.repeats = s.repeats || !keepsAcked(s.definition.Config.Kind, max(s.newFloor, start), to)
			s.newFloor = to
			s.seeks = true
			placed = true
		case m.Kind == definitions.Widen && continues && p.skippedBeforeWiden(s, &m, to):
			// The old filters have skipped records that the consumer wants. It goes back for them, and so gets the
			// processed records in between again.
			s.newFloor = min(s.newFloor, to)
			s.seeks = true
			s.repeats = true
		}
	}
	if s.fresh && !s.reads {
		// There is no progress to keep, and the consumer does not read the stream: a dormant copy would hold nothing.
		s.action = actionRemove
	}
	return nil
}

// offsetOf returns the offset for the target of a move. It keeps an offset that retention has deleted since, so that
// the loss is reported.
func (p *Partition) offsetOf(target wire.Start) (uint64, error) {
	switch target.From {
	case wire.FromOffset:
		return min(target.Value, p.part.High()), nil // a recovery may have cut the log
	case wire.FromLast:
		next, err := p.part.Resolve(wire.Start{From: wire.FromTime, Value: target.Value})
		return max(next, p.part.Start()+1) - 1, err // the record before next, but not below the log start
	}
	return p.part.Resolve(target)
}

// WidenTime is how long a change that adds filters waits for a leader that does not confirm it. A leader that applies
// the change within half of that time has skipped no record that was published after the change returned.
const WidenTime = 2 * time.Second

// skippedBeforeWiden reports whether the leader applies a Widen move late, and has meanwhile skipped a record, at or
// after the offset from, that only the new filters match. That happens if it was partitioned from the catalog, but not
// from its members.
func (p *Partition) skippedBeforeWiden(s *step, m *definitions.Move, from uint64) bool {
	moveAge := p.node.Config().Clock().Sub(time.UnixMilli(int64(m.Start.Value)))
	if moveAge < WidenTime/2 {
		// The change has not returned to its client yet, so no record that it promises was skipped; see WidenTime.
		return false
	}
	passed := []consumers.Range{{Start: max(from, p.part.Start()), End: s.end}}
	p.mu.Lock()
	if p.groups[s.name] != nil { // its members are ahead of what is stored
		passed[0].End = p.part.High()
	}
	p.mu.Unlock()
	if passed[0].Empty() {
		return false
	}
	matchOld, inexact := p.countMatching(s.filters, nil, passed, new(int64(CountBytes)))
	matchNew, _ := p.countMatching(slices.Concat(s.filters, s.definition.Config.Filters), nil, passed, new(int64(CountBytes)))
	return inexact || matchNew > matchOld // if in doubt, redeliver
}

// addLocked adds the commands of a step.
func (p *Partition) addLocked(s *step) {
	c := p.state.Progress(s.name)
	if s.action == actionRemove || s.fresh || s.seeks {
		delete(p.fences, s.name) // a Kafka commit that is under way must not undo the change
	}
	switch {
	case c == nil && !s.fresh: // it was removed meanwhile, so the next step decides
	case s.action == actionRemove && c != nil:
		p.commands.Remove(c.ID)
	case s.action == actionBind:
		if s.seeks && !s.fresh {
			p.seekLocked(c, p.part.Start(), s.newFloor, !s.repeats)
		}
		b := consumers.Bind{
			Binding:     s.binding(),
			Name:        s.name,
			Config:      s.definition.Config,
			PausedUntil: s.definition.PausedUntil,
			Fresh:       s.fresh && c != nil,
			Offset:      s.newFloor,
		}
		if b.Dormant {
			b.Config = c.Config // these filters tell which records it has passed
		}
		p.commands.Bind(&b)
	}
}

// Changed tells the members of a consumer that it has changed. It must be called after each change that does not come
// from the catalog.
func (p *Partition) Changed(name string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.tellMembersLocked(name)
	p.syncNameLocked(name)
}

func (p *Partition) tellMembersLocked(name string) {
	if g := p.currentGroupLocked(name); g != nil {
		for _, m := range g.members {
			m.Client.Reconfigured()
		}
		g.followPauseLocked()
	}
}

// currentGroupLocked returns the group of a consumer, or nil. It first ends the group if its consumer was moved or
// removed, or has filters that its members cannot continue with.
func (p *Partition) currentGroupLocked(name string) *group {
	switch g := p.groups[name]; {
	case g == nil:
	case g.consumer == p.state.Consumer(name):
		// The state still has the same consumer. A seek or a removal would have replaced or dropped it.
		g.checkFiltersLocked()
	case p.removedLocked(g.consumer):
		g.endLocked(&wire.Error{Code: wire.CodeFenced, Message: fmt.Sprintf("consumer %q was removed", name)})
	default:
		g.endLocked(errMoved(name))
	}
	return p.groups[name]
}

// removedLocked reports whether a client has removed a consumer, so that its members must not create it again.
func (p *Partition) removedLocked(was *consumers.Consumer) bool {
	if table := p.catalogSync.seen.table; table != nil && table.Deleted(was.Name, was.Definition) {
		return !table.Expired(was.Name, was.Definition, was.Config.Expire)
	}
	return p.state.Progress(was.Name) == nil
}

// Resume moves a consumer that was created again after its expiry to an offset, unless it has already started in this
// partition.
func (p *Partition) Resume(name string, at uint64) error {
	return p.edit(name, func(c *consumers.Consumer, out *consumers.Commands) {
		if p.groups[name] == nil && c.Holder() == "" && c.End() <= p.part.Start() {
			out.Done(c.ID, consumers.Range{End: at})
		}
	})
}
