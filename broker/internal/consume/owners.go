package consume

import (
	"slices"
	"strings"
	"sync"

	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/proto/wire"
)

// owners caches the assignment of partitions to members, for consumer groups with several members. The partitions of a
// stream all ask for it, one after the other.
type owners struct {
	mu    sync.Mutex
	known map[string]*assignment // by the name of the consumer
}

// assignment says which member owns each partition of one consumer.
type assignment struct {
	basis ownersBasis
	by    map[replica.Key]string // the member's name
}

// ownersBasis has the inputs of an assignment. The cached assignment is valid while they stay the same.
type ownersBasis struct {
	streams uint64 // catalog.State.MapVersion
	members string
	filters string
}

// maxAssignments is how many assignments the cache holds. A full cache is emptied.
const maxAssignments = 1024

// of returns the member that should own the partition of the group.
func (o *owners) of(g *group) *Member {
	if len(g.members) == 1 {
		return g.members[0]
	}
	names := make([]string, len(g.members))
	for i, m := range g.members {
		names[i] = m.Name
	}
	slices.Sort(names)
	p := g.partition
	state := p.node.Catalog.State()
	basis := ownersBasis{
		streams: state.MapVersion,
		members: strings.Join(names, "\x00"),
		filters: strings.Join(g.consumer.Config.Filters, "\n"),
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	k := o.known[g.consumer.Name]
	if k == nil || k.basis != basis {
		k = &assignment{basis: basis, by: make(map[replica.Key]string)}
		var parts []wire.PartitionRef
		for _, st := range state.Reached(g.consumer.Config.Filters) {
			for i := range st.Partitions {
				parts = append(parts, wire.PartitionRef{Stream: st.ID, Partition: uint32(i)})
			}
		}
		for i, owner := range consumers.Owners(names, parts) {
			k.by[replica.Key{Stream: parts[i].Stream, Number: parts[i].Partition}] = names[owner]
		}
		if o.known == nil || len(o.known) >= maxAssignments {
			o.known = make(map[string]*assignment)
		}
		o.known[g.consumer.Name] = k
	}
	name := k.by[replica.Key{Stream: p.part.Stream().ID, Number: p.part.Number}]
	for _, m := range g.members {
		if m.Name == name {
			return m
		}
	}
	return g.members[0] // this node does not know of a change of the stream yet
}
