package consume

import (
	"slices"
	"strings"
	"sync"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/proto/wire"
)

// owners remembers who owns the partitions of consumers with several members: the partitions of one stream ask one after
// the other.
type owners struct {
	mu    sync.Mutex
	known map[string]*owned // by the name of the consumer
}

// owned is who owns the partitions of one consumer.
type owned struct {
	basis ownersBasis
	by    map[replica.Key]string // the member's name
}

// ownersBasis is all that decides the owners.
type ownersBasis struct {
	streams uint64 // catalog.State.MapVersion
	members string
	filters string
}

// mostOwned bounds the consumers that owners remembers.
const mostOwned = 1024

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
	a := g.partition
	state := a.consumers.Catalog.State()
	basis := ownersBasis{state.MapVersion, strings.Join(names, "\x00"), strings.Join(g.consumer.Config.Filters, "\n")}
	o.mu.Lock()
	defer o.mu.Unlock()
	k := o.known[g.consumer.Name]
	if k == nil || k.basis != basis {
		k = &owned{basis, make(map[replica.Key]string)}
		var parts []wire.PartitionRef
		for _, st := range state.Living() {
			if slices.ContainsFunc(g.consumer.Config.Filters, func(f string) bool { return env.Overlaps(st, f) }) {
				for i := range st.Partitions {
					parts = append(parts, wire.PartitionRef{Stream: st.ID, Partition: uint32(i)})
				}
			}
		}
		for i, owner := range consumers.Owners(names, parts) {
			k.by[replica.Key{Stream: parts[i].Stream, Number: parts[i].Partition}] = names[owner]
		}
		if o.known == nil || len(o.known) >= mostOwned {
			o.known = make(map[string]*owned)
		}
		o.known[g.consumer.Name] = k
	}
	name := k.by[replica.Key{Stream: a.part.Stream().ID, Number: a.part.Number}]
	for _, m := range g.members {
		if m.Name == name {
			return m
		}
	}
	return g.members[0] // this node does not know of a change of the stream yet
}
