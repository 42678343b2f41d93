package consume

import (
	"context"
	"fmt"
	"hash/maphash"
	"slices"
	"sync"

	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/catalog/definitions"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/proto/wire"
)

// A consumer of the catalog is unmoved in a partition until a member joins it there, or a commit or a move gives it
// another offset. The partition stores nothing for it, and the leader derives its state from the definition. A state
// that is stored stays so.
//
// Partition 0 stores all consumers of its stream. So a catalog that is recovered from an older copy finds them again
// (package define), and the rules of a NATS stream see them all.
//
// An unmoved consumer begins where the log started when it began to read the stream. So before the leader deletes
// records, it stores the log start once for all consumers that have come since it last did (consumers.State.Start).

// unmovedBit is set in the ID of a derived state. No command may have such an ID.
const unmovedBit = 1 << 63

// consumerLocked returns the stored or derived state of a consumer, or nil. The caller must call AwaitStored before it
// adds commands for the consumer.
func (p *Partition) consumerLocked(name string) *consumers.Consumer {
	if p.state.Progress(name) != nil {
		return p.state.Consumer(name)
	}
	if d := p.unmovedLocked(name); d != nil {
		return p.deriveLocked(d)
	}
	return nil
}

// progressLocked does what consumerLocked does, but also returns a dormant consumer.
func (p *Partition) progressLocked(name string) *consumers.Consumer {
	if c := p.state.Progress(name); c != nil {
		return c
	}
	return p.consumerLocked(name)
}

// unmovedLocked returns the definition of the consumer with this name if that is unmoved here, and otherwise nil.
func (p *Partition) unmovedLocked(name string) *definitions.Consumer {
	p.scanLocked()
	seen := p.catalogSync.seen
	if !seen.derives {
		return nil
	}
	if d := seen.table.Reading(name, seen.stream.ForConsumers()); d != nil && p.isUnmovedLocked(d) {
		return d
	}
	return nil
}

// allUnmovedLocked yields the consumers that are unmoved here, in the order of their names.
func (p *Partition) allUnmovedLocked(yield func(*definitions.Consumer) bool) {
	for _, d := range p.derivableLocked() {
		if p.isUnmovedLocked(d) && !yield(d) {
			return
		}
	}
}

// derivableLocked returns the consumers that read the stream, or none if the partition has to store them all.
func (p *Partition) derivableLocked() []*definitions.Consumer {
	p.scanLocked()
	if seen := p.catalogSync.seen; seen.derives {
		return p.node.readers.of(seen.table, seen.stream)
	}
	return nil
}

// isUnmovedLocked reports whether a consumer that reads the stream is unmoved here.
func (p *Partition) isUnmovedLocked(d *definitions.Consumer) bool {
	if !p.catalogSync.seen.derives || p.state.Progress(d.Name) != nil {
		return false
	}
	return !slices.ContainsFunc(d.Moves, func(m definitions.Move) bool {
		target, here := m.In(p.part.Stream().ID, p.part.Number)
		if !here || m.Kind == definitions.Widen { // it has passed no record to which it would have to return
			return false
		}
		return target != wire.Start{From: wire.FromOffset, Value: p.unmovedFloorLocked(d)}
	})
}

// unmovedFloorLocked returns where a consumer begins that has no stored state here.
func (p *Partition) unmovedFloorLocked(d *definitions.Consumer) uint64 {
	if offset, upTo := p.state.Start(d.Since(p.part.Stream().ID)); upTo != 0 {
		return offset
	}
	return p.part.Start()
}

// deriveLocked returns the state of an unmoved consumer.
func (p *Partition) deriveLocked(d *definitions.Consumer) *consumers.Consumer {
	floor := p.unmovedFloorLocked(d)
	return &consumers.Consumer{
		ID:          unmovedID(&d.Config, floor),
		Name:        d.Name,
		Config:      d.Config,
		Floor:       floor,
		PausedUntil: d.PausedUntil,
		Definition:  d.ID,
		Revision:    d.Revision,
	}
}

var unmovedSeed = maphash.MakeSeed()

// unmovedID returns the ID of a derived state. Consumers with the same kind, filters and floor have the same lag and
// losses, so they share an ID, and the node counts for them once.
func unmovedID(config *wire.ConsumerConfig, floor uint64) uint64 {
	id := maphash.Comparable(unmovedSeed, [2]uint64{uint64(config.Kind), floor})
	for _, f := range config.Filters {
		id += maphash.String(unmovedSeed, f)
	}
	return id | unmovedBit
}

// maxUnmovedCounts is for how many IDs of derived states a partition remembers a counted lag or loss. The numbers of
// the others can be upper limits, as they are when the budget for reading is used up.
const maxUnmovedCounts = 128

// AwaitStored does what AwaitCatalog does, and makes the partition store the consumer if that is unmoved. The error is
// retriable, unless the node has no memory for the consumer.
func (p *Partition) AwaitStored(ctx context.Context, name string) error {
	if p.Unmoved(name) {
		if err := p.node.roomToMove(p.part, name); err != nil {
			return err
		}
	}
	p.want(name, 1)
	defer p.want(name, -1)
	return p.AwaitCatalog(ctx, name)
}

// storeIfUnmoved calls AwaitStored if the consumer is unmoved here.
func (p *Partition) storeIfUnmoved(name string) error {
	if !p.Unmoved(name) {
		return nil
	}
	return p.AwaitStored(p.node.Ctx, name)
}

// Unmoved reports whether the partition derives the state of the consumer with this name.
func (p *Partition) Unmoved(name string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.state.Progress(name) == nil && p.unmovedLocked(name) != nil
}

// want changes the number of requests that wait for the partition to store a consumer.
func (p *Partition) want(name string, change int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	cat := &p.catalogSync
	if cat.wanted == nil {
		cat.wanted = make(map[string]int)
	}
	cat.wanted[name] += change
	if cat.wanted[name] == 0 {
		delete(cat.wanted, name)
	}
}

// storeStart stores the log start for the consumers without state that no stored start covers yet. It must be called
// before the log start moves, or they would not learn of their loss.
func (p *Partition) storeStart() {
	p.mu.Lock()
	used := make(map[uint64]bool)
	for _, d := range p.derivableLocked() {
		if p.state.Progress(d.Name) == nil {
			_, upTo := p.state.Start(d.Since(p.part.Stream().ID))
			used[upTo] = true
		}
	}
	table := p.catalogSync.seen.table
	if p.catalogSync.seen.derives { // an import may yet bring back consumers that the catalog has lost
		for since := range table.LastLost {
			_, upTo := p.state.Start(since)
			used[upTo] = true
		}
	}
	var out consumers.Commands
	if uncovered := used[0]; uncovered {
		unused := slices.DeleteFunc(p.state.Starts(), func(upTo uint64) bool { return used[upTo] || table.Lost(upTo) })
		out.Start(table.Last, p.part.Start(), unused)
	}
	p.mu.Unlock()
	for _, entry := range out.Entries() {
		// The entry does not go through flush, because a follower with a full disk must take it, as it takes the
		// deletion. If it fails, this node has stopped leading, and so the deletion fails too.
		if err := p.part.Raft.ControlToFree(entry); err != nil && p.part.Leads() {
			p.part.TaskFailed("consumer_start", fmt.Errorf("the start of unmoved consumers: %w", err))
		}
	}
}

// removeOffsetLocked adds the commands that remove a consumer's progress. A consumer of the catalog begins again at the
// first record. It stays stored, because a derived state would have the floor of its creation.
func (p *Partition) removeOffsetLocked(c *consumers.Consumer) {
	p.commands.Remove(c.ID)
	if c.Definition != 0 && p.catalogSync.seen.derives {
		p.commands.Bind(&consumers.Bind{
			Binding:     c.Binding,
			Name:        c.Name,
			Config:      c.Config,
			PausedUntil: c.PausedUntil,
			Offset:      p.part.Start(),
		})
	}
}

// readerLists caches the consumers that read each stream, so that its partitions share one list.
type readerLists struct {
	mu    sync.Mutex // taken after Partition.mu
	table *definitions.Table
	known map[uint64]readerList // by the ID of the stream
}

type readerList struct {
	stream  *catalog.Stream
	readers []*definitions.Consumer
}

// of returns the result of table.Readers. The caller must not change it.
func (l *readerLists) of(table *definitions.Table, st *catalog.Stream) []*definitions.Consumer {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.table != table {
		l.table = table
		l.known = make(map[uint64]readerList)
	}
	if l.known[st.ID].stream != st {
		l.known[st.ID] = readerList{stream: st, readers: table.Readers(st.ForConsumers())}
	}
	return l.known[st.ID].readers
}
