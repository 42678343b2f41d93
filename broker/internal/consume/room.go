package consume

import (
	"fmt"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/catalog/definitions"
	"github.com/tidewire/tidewire/proto/wire"
)

// Each replica keeps a state in memory for each consumer that it stores, and needs that memory at every start. So a
// change of the catalog is refused if its states would exceed env.MaxConsumerStates. The node that takes the change
// assumes that replicas are spread evenly, and that all nodes have its memory limit. Nothing that is stored is refused.

// StateCount counts the states of consumers that a change adds, on all nodes together.
type StateCount int64

// Add adds the states of one consumer in some partitions of a stream.
func (s *StateCount) Add(st *catalog.Stream, partitions int) {
	*s += StateCount(partitions * int(st.Replicas))
}

// Reserve returns an error if the nodes have no memory for more states. what names the change, such as `consumer "a"`.
// The states count as stored until the caller calls release.
func (cs *Consumers) Reserve(added StateCount, what string) (release func(), err error) {
	state := cs.Catalog.State()
	if added == 0 || !state.DerivesConsumers() {
		return func() {}, nil
	}
	nodes := int64(max(len(state.Nodes), 1))
	share := (int64(added) + nodes - 1) / nodes
	release = func() { cs.reserved.Add(-share) }
	if err := cs.checkStates(cs.reserved.Add(share), env.MaxConsumerStates(cs.Config()), what); err != nil {
		release()
		return nil, err
	}
	return release, nil
}

// ReserveForStream calls Reserve for the consumers that begin to read a stream, which its partition 0 stores. old is
// nil unless the stream is living.
func (cs *Consumers) ReserveForStream(old *catalog.Stream, name string, subjects []string,
	replicas int) (release func(), err error) {
	st := definitions.Stream{Subjects: subjects}
	table := cs.Catalog.State().Consumers
	added := len(table.Readers(st)) * replicas
	if old != nil {
		added -= len(table.Readers(definitions.Stream{Subjects: old.AllSubjects()})) * int(old.Replicas)
	}
	return cs.Reserve(StateCount(max(added, 0)), fmt.Sprintf("the consumers of stream %q", name))
}

// roomToMove returns an error if this node has no memory to store an unmoved consumer. Its limit is a quarter higher
// than that of Reserve, so that existing consumers can still start while new ones are refused.
func (cs *Consumers) roomToMove(p *replica.Partition, name string) error {
	limit := env.MaxConsumerStates(cs.Config())
	return cs.checkStates(1, limit+limit/4, fmt.Sprintf("consumer %q in %v", name, p))
}

// checkStates returns an error if this node would have more than limit states.
func (cs *Consumers) checkStates(added, limit int64, what string) error {
	// cs.stored does not fall when a state is removed, so only a new count can refuse.
	if cs.stored.Load()+added <= limit {
		return nil
	}
	total := cs.countStored() + added
	if total <= limit {
		return nil
	}
	return &wire.Error{Code: wire.CodeLimit, Value: uint64(limit), Message: fmt.Sprintf(
		"with %s, a node would hold %d offsets of consumers, and it has memory for %d: "+
			"raise memory.limit, or remove consumers with `tidewire consumer rm`", what, total, limit)}
}

// countStored brings cs.stored up to date, and returns it.
func (cs *Consumers) countStored() (total int64) {
	before := cs.stored.Load()
	for _, part := range cs.replicas.Partitions.All() {
		p := Of(part)
		p.mu.Lock()
		total += p.countStoredLocked()
		p.mu.Unlock()
	}
	// Keep what was added meanwhile, which the count may have missed.
	cs.stored.Store(total + max(cs.stored.Load()-before, 0))
	return total
}

// countStoredLocked returns how many consumers of the catalog the partition stores.
func (p *Partition) countStoredLocked() (n int64) {
	for name := range p.state.Names() {
		if p.state.Progress(name).Definition != 0 {
			n++
		}
	}
	return n
}
