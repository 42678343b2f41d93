package consume

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/catalog/definitions"
)

// The catalog defines consumer groups and queues, and the leader of each partition follows it: it creates, moves and
// removes their progress, whether they have members or not. One such change is a step. This file decides when the
// leader takes steps, and bind.go what they do.

// catalogSync tracks how far a leader has followed the catalog. Partition.mu guards it.
type catalogSync struct {
	seen             catalogView     // the version of the catalog for which due is complete
	due              map[string]bool // the names that may need a step
	wanted           map[string]int  // how many requests wait for an unmoved consumer to be stored, by its name
	names            int             // how many names the last check of all names has visited
	running          bool            // a goroutine runs follow
	done             chan struct{}   // closed when due has shrunk, or running has ended; nil: nobody waits
	catalogConfirmed bool            // this node's catalog has been current at some time since the election
}

// catalogView is what the catalog says about one stream. table is nil if there is nothing to follow.
type catalogView struct {
	table   *definitions.Table
	stream  *catalog.Stream
	derives bool // the partition stores no unmoved consumer
}

// CatalogChanged wakes FollowCatalog. It does not block.
func (cs *Consumers) CatalogChanged() { signal(cs.catalogChanged) }

// signal puts an item into c, unless it is full.
func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// followAllAfter is how long after a change of the catalog the node visits the partitions that it did not seem to
// concern. They may have dormant progress of a deleted consumer, and they keep an old table of consumers in memory.
const followAllAfter = time.Second

// FollowCatalog applies changes of the catalog to the partitions that this node leads, until the node stops. It visits
// the partitions that a change concerns at once, and all partitions once for all changes within followAllAfter.
func (cs *Consumers) FollowCatalog() {
	before := cs.Catalog.State()
	cs.changeTimes.note(before.Consumers, nil)
	all := time.After(0)
	for {
		select {
		case <-cs.catalogChanged:
			now := cs.Catalog.State()
			var names []string
			if before.Consumers != now.Consumers {
				names = cs.changedNames(before.Consumers, now.Consumers)
				cs.changeTimes.note(now.Consumers, names)
			}
			for p := range cs.LedIn(streamsConcerned(before, now, names)...) {
				p.checkCatalog()
			}
			for _, p := range cs.takeUnsettled() {
				p.checkCatalog()
			}
			before = now
			if all == nil {
				all = time.After(followAllAfter)
			}
		case <-all:
			all = nil
			for _, part := range cs.replicas.Partitions.All() {
				Of(part).checkCatalog()
			}
		case <-cs.Ctx.Done():
			return
		}
	}
}

// streamsConcerned returns the IDs of the streams that have changed between two states, or whose consumers have one of
// the names.
func streamsConcerned(before, now *catalog.State, names []string) (ids []uint64) {
	var filters []string
	for _, name := range names {
		for _, c := range slices.Concat(before.Consumers.Named(name), now.Consumers.Named(name)) {
			filters = append(filters, c.Config.Filters...)
		}
	}
	slices.Sort(filters)
	for _, st := range append(now.ChangedStreams(before), now.Reached(slices.Compact(filters))...) {
		ids = append(ids, st.ID)
	}
	return ids
}

// takeUnsettled empties Consumers.unsettled, and returns what it had.
func (cs *Consumers) takeUnsettled() (all []*Partition) {
	for p := range cs.unsettled.Range {
		cs.unsettled.Delete(p)
		all = append(all, p.(*Partition))
	}
	// The order of the map depends on addresses, which a seed of the simulator does not decide.
	slices.SortFunc(all, func(a, b *Partition) int { return cmp.Compare(a.part.Group, b.part.Group) })
	return all
}

func (p *Partition) checkCatalog() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.followLocked()
}

// followLocked checks what has changed in the catalog, and starts follow if there are steps to take.
func (p *Partition) followLocked() {
	cat := &p.catalogSync
	p.scanLocked()
	if cat.running || len(cat.due) == 0 {
		return
	}
	if len(p.stepsLocked()) > 0 {
		cat.running = p.node.Requests.Go(p.follow)
	}
}

// fewNames is the number of consumers up to which a partition checks them all after a change. That is cheaper than to
// compare two tables, if the partition has not looked at the catalog for many changes.
const fewNames = 32

// scanLocked brings catalogSync.due up to date.
func (p *Partition) scanLocked() {
	cat := &p.catalogSync
	var now catalogView
	if p.leads && p.open && !p.part.Gone.Load() {
		state := p.node.Catalog.State()
		st := state.Streams[p.part.Stream().ID]
		// The partition has stored a revision of its stream (Partition.Fence). If this node's catalog is older, the
		// stream may be a standby by now, and the catalog would overwrite the settings that came from its source.
		current := st != nil && st.Revision >= p.part.Fence.Load()
		if current && !st.HoldsCopies() {
			now = catalogView{table: state.Consumers, stream: st, derives: state.DerivesConsumers() && p.part.Number > 0}
		}
	}
	before := cat.seen
	cat.seen = now
	switch {
	case now == before: // nothing has changed
	case now.table == nil: // this node does not follow the catalog for the partition at present
		cat.due = nil
		cat.wake()
	case before.table != nil && before.stream == now.stream && cat.names > fewNames: // only consumers have changed
		for _, name := range p.node.changedNames(before.table, now.table) {
			p.markIfDueLocked(name)
		}
	default: // check all names
		readers := now.table.Readers(now.stream.ForConsumers())
		cat.names = len(readers)
		for _, c := range readers {
			p.markIfDueLocked(c.Name)
		}
		// A consumer that was removed, or no longer reads the stream, is found only by its stored progress.
		for name := range p.state.Names() {
			cat.names++
			p.markIfDueLocked(name)
		}
	}
}

// tableChanges is a result of definitions.Table.ChangedSince.
type tableChanges struct {
	from, to *definitions.Table
	names    []string
}

// changedNames compares two tables once for all partitions. The caller must not change the result.
func (cs *Consumers) changedNames(from, to *definitions.Table) []string {
	last := cs.lastChanges.Load()
	if last == nil || last.from != from || last.to != to {
		last = &tableChanges{from: from, to: to, names: to.ChangedSince(from)}
		cs.lastChanges.Store(last)
	}
	return last.names
}

// markIfDueLocked adds a name to catalogSync.due if it needs a step.
func (p *Partition) markIfDueLocked(name string) {
	if cat := &p.catalogSync; p.planStepLocked(name).action != actionNone {
		if cat.due == nil {
			cat.due = make(map[string]bool)
		}
		cat.due[name] = true
	}
}

// stepsLocked returns the steps that the partition can take now, and drops the names that need none from
// catalogSync.due. No earlier step may be under way.
func (p *Partition) stepsLocked() (steps []*step) {
	cat := &p.catalogSync
	for _, name := range slices.Sorted(maps.Keys(cat.due)) {
		switch s := p.planStepLocked(name); s.action {
		case actionNone:
			delete(cat.due, name)
		case actionAwaitCatalog, actionImport:
			// The partition cannot act before the catalog changes. The name stays due, and Strays reports it.
			signal(p.node.Strays)
			p.node.unsettled.Store(p, nil)
		default:
			steps = append(steps, &s)
		}
	}
	cat.wake()
	return steps
}

// wake wakes the callers of awaitLocked.
func (cat *catalogSync) wake() {
	if cat.done != nil {
		close(cat.done)
		cat.done = nil
	}
}

// followRetry is the wait after steps that could not be taken.
const followRetry = 250 * time.Millisecond

// follow takes steps until none is left.
func (p *Partition) follow() {
	for {
		p.mu.Lock()
		p.scanLocked()
		steps := p.stepsLocked()
		elected := p.election.since
		more := len(steps) > 0 && p.node.Ctx.Err() == nil
		p.catalogSync.running = more
		p.mu.Unlock()
		if !more {
			return
		}
		if p.applySteps(steps, elected) != nil {
			p.node.Pause(followRetry)
		}
	}
}

// AwaitCatalog returns when the partition agrees with this node's catalog about a name, or about all for "".
// It must not be called on an event loop. The error is retriable.
func (p *Partition) AwaitCatalog(ctx context.Context, name string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.syncNameLocked(name)
	cat := &p.catalogSync
	names := []string{name}
	if name == "" {
		// Wait only for the names that are due now, so that a stream of later changes cannot prolong the wait.
		names = slices.Collect(maps.Keys(cat.due))
	}
	followed := p.awaitLocked(ctx, func() bool {
		names = slices.DeleteFunc(names, func(name string) bool { return !cat.due[name] })
		return len(names) == 0
	})
	switch {
	case !p.leads || !p.open || p.part.Gone.Load():
		return p.part.NotLeader()
	case !followed:
		return ErrUndecided("%v has not stored the last change of its consumers yet", p.part)
	}
	return nil
}

// awaitSteps waits for the steps that the partition can take now, so that a new consumer has its start offset before
// records are deleted.
func (p *Partition) awaitSteps() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.followLocked()
	p.awaitLocked(p.node.Ctx, func() bool { return !p.catalogSync.running })
}

// awaitLocked releases mu until done returns true, for at most peer.StatusTime. It returns the last result of done.
func (p *Partition) awaitLocked(ctx context.Context, done func() bool) bool {
	if done() {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, peer.StatusTime)
	defer cancel()
	cat := &p.catalogSync
	for ctx.Err() == nil && !done() {
		if cat.done == nil {
			cat.done = make(chan struct{})
		}
		woken := cat.done
		p.mu.Unlock()
		select {
		case <-woken:
		case <-ctx.Done():
		}
		p.mu.Lock()
	}
	return done()
}

// NoteConfirmed notes that the node's catalog was current at some time since this leadership began. Until then, it may
// lack all that has changed while the partition was down.
func (p *Partition) NoteConfirmed() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.catalogSync.catalogConfirmed = p.leads
}

// Follows reports whether a member can join a consumer without waiting for the catalog, or for AwaitStored.
func (p *Partition) Follows(name string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	current := p.catalogSync.catalogConfirmed || !p.node.Clustered
	return current && p.syncNameLocked(name) && p.state.Progress(name) != nil
}

// syncNameLocked starts the step for a name, if it needs one. It reports whether the partition agrees with the catalog
// about that name already.
func (p *Partition) syncNameLocked(name string) (inSync bool) {
	p.scanLocked()
	p.markIfDueLocked(name)
	p.followLocked()
	return !p.catalogSync.due[name]
}

// Strays returns the copies of consumers that the catalog has to import. newest is the highest revision that the
// partition has stored and the node's catalog lacks, or 0. ok is false if the partition cannot tell.
func (p *Partition) Strays() (copies []*View, newest uint64, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.followLocked()
	for name := range p.catalogSync.due {
		switch p.planStepLocked(name).action {
		case actionImport:
			copies = append(copies, p.viewLocked(name))
		case actionAwaitCatalog:
			newest = max(newest, p.state.Progress(name).Revision)
		}
	}
	return copies, newest, p.catalogSync.seen.table != nil
}
