package admin

import (
	"slices"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/catalog/definitions"
	"github.com/tidewire/tidewire/proto/wire"
)

// named is what a caller may know of the consumers with one name. Usually there is one.
type named struct {
	name    string
	defined []*definitions.Consumer // in the catalog
	states  []api.ConsumerState     // sorted; also of local consumers, which only their partitions know
	silent  []api.SilentPartition   // of all streams
}

func (n *named) empty() bool { return len(n.defined)+len(n.states) == 0 }

// config returns the settings of the first consumer.
func (n *named) config() *wire.ConsumerConfig {
	if len(n.defined) > 0 {
		return &n.defined[0].Config
	}
	return &n.states[0].Config
}

// definedIn returns the consumer of the catalog that reads a stream, or nil.
func (n *named) definedIn(st *catalog.Stream) *definitions.Consumer {
	for _, c := range n.defined {
		if st != nil && c.Reads(st.ForConsumers()) {
			return c
		}
	}
	return nil
}

// only returns one consumer of the catalog, or the local ones for nil.
func (n *named) only(c *definitions.Consumer) *named {
	one := &named{name: n.name, silent: n.silent}
	for i := range n.states {
		if n.definedIn(n.states[i].Stream) == c {
			one.states = append(one.states, n.states[i])
		}
	}
	if c != nil {
		one.defined = append(one.defined, c)
	}
	return one
}

func (n *named) local() *named { return n.only(nil) }

// reading leaves out the consumers without a stream, unless there is no other. So what remains of a deleted stream does
// not disturb the clients of its namesake.
func (n *named) reading() *named {
	some := *n
	some.defined = slices.DeleteFunc(slices.Clone(n.defined), func(c *definitions.Consumer) bool {
		hasState := slices.ContainsFunc(n.states, func(s api.ConsumerState) bool { return c.Reads(s.Stream.ForConsumers()) })
		return !hasState && len(n.only(c).missing()) == 0
	})
	if some.empty() {
		return n
	}
	return &some
}

// in returns the part that concerns a stream, which is empty for nil.
func (n *named) in(st *catalog.Stream) *named {
	if st == nil {
		return &named{name: n.name}
	}
	one := n.only(n.definedIn(st))
	one.states = slices.DeleteFunc(one.states, func(c api.ConsumerState) bool { return c.Stream.ID != st.ID })
	one.silent = slices.DeleteFunc(slices.Clone(n.silent), func(p api.SilentPartition) bool { return p.Stream.ID != st.ID })
	return one
}

// each returns the consumers one by one.
func (n *named) each() (all []*named) {
	for _, c := range n.defined {
		all = append(all, n.only(c))
	}
	for _, states := range separate(n.local().states) {
		all = append(all, &named{name: n.name, states: states, silent: n.silent})
	}
	return all
}

// missing returns the silent partitions that the consumers read.
func (n *named) missing() (all []api.SilentPartition) {
	if len(n.silent) == 0 {
		return nil
	}
	local := n.local().states
	for _, p := range n.silent {
		localReads := len(local) > 0 && scope.Reaches(local[0].Config.Filters, p.Stream)
		if localReads || n.definedIn(p.Stream) != nil {
			all = append(all, p)
		}
	}
	return all
}

// hasReaders reports whether Kafka clients are members.
func (n *named) hasReaders() bool {
	return slices.ContainsFunc(n.states, func(c api.ConsumerState) bool { return c.Readers })
}

// separate splits the local states of one name into those of consumers that have nothing else in common. Each group is sorted.
func separate(states []api.ConsumerState) (groups [][]api.ConsumerState) {
	for _, c := range states {
		same := func(other api.ConsumerState) bool {
			return c.Stream.ID == other.Stream.ID || scope.Reaches(c.Config.Filters, other.Stream) || scope.Reaches(other.Config.Filters, c.Stream)
		}
		var joined []api.ConsumerState
		groups = slices.DeleteFunc(groups, func(g []api.ConsumerState) bool {
			if !slices.ContainsFunc(g, same) {
				return false
			}
			joined = append(g, joined...)
			return true
		})
		groups = append(groups, append(joined, c))
	}
	for _, g := range groups {
		slices.SortFunc(g, byPartition)
	}
	return groups
}
