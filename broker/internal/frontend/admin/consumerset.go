package admin

import (
	"slices"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/catalog/definitions"
	"github.com/tidewire/tidewire/proto/wire"
)

// consumerSet holds all consumers with one name, as far as the caller may see them. Usually there is one, but consumers
// of different streams can share a name. A consumer is either defined in the catalog, or local: stored only by its
// partitions.
type consumerSet struct {
	name    string
	defined []*definitions.Consumer // in the catalog
	states  []api.ConsumerState     // sorted; also of local consumers, which only their partitions know
	silent  []api.SilentPartition   // partitions of any stream that did not answer
}

func (n *consumerSet) empty() bool { return len(n.defined)+len(n.states) == 0 }

// config returns the settings of the first consumer.
func (n *consumerSet) config() *wire.ConsumerConfig {
	if len(n.defined) > 0 {
		return &n.defined[0].Config
	}
	return &n.states[0].Config
}

// definedIn returns the consumer of the catalog that reads a stream, or nil.
func (n *consumerSet) definedIn(st *catalog.Stream) *definitions.Consumer {
	for _, c := range n.defined {
		if st != nil && c.Reads(st.ForConsumers()) {
			return c
		}
	}
	return nil
}

// only returns the subset for c, a consumer of the catalog. If c is nil, it returns the local consumers.
func (n *consumerSet) only(c *definitions.Consumer) *consumerSet {
	one := &consumerSet{name: n.name, silent: n.silent}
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

// local returns the subset of local consumers.
func (n *consumerSet) local() *consumerSet { return n.only(nil) }

// withStreams leaves out the consumers that read no stream, unless no other would remain. So a consumer that is left
// over from a deleted stream does not disturb the clients of another consumer with the same name.
func (n *consumerSet) withStreams() *consumerSet {
	some := *n
	some.defined = slices.DeleteFunc(slices.Clone(n.defined), func(c *definitions.Consumer) bool {
		hasState := slices.ContainsFunc(n.states, func(s api.ConsumerState) bool {
			return c.Reads(s.Stream.ForConsumers())
		})
		return !hasState && len(n.only(c).unansweredPartitions()) == 0
	})
	if some.empty() {
		return n
	}
	return &some
}

// inStream returns the subset that concerns a stream. It is empty if st is nil.
func (n *consumerSet) inStream(st *catalog.Stream) *consumerSet {
	if st == nil {
		return &consumerSet{name: n.name}
	}
	one := n.only(n.definedIn(st))
	one.states = slices.DeleteFunc(one.states, func(c api.ConsumerState) bool { return c.Stream.ID != st.ID })
	one.silent = slices.DeleteFunc(slices.Clone(n.silent), func(p api.SilentPartition) bool { return p.Stream.ID != st.ID })
	return one
}

// split returns one set for each consumer.
func (n *consumerSet) split() (all []*consumerSet) {
	for _, c := range n.defined {
		all = append(all, n.only(c))
	}
	for _, states := range groupByConsumer(n.local().states) {
		all = append(all, &consumerSet{name: n.name, states: states, silent: n.silent})
	}
	return all
}

// unansweredPartitions returns the partitions that the consumers read, and that did not answer.
func (n *consumerSet) unansweredPartitions() (all []api.SilentPartition) {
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

// hasKafkaMembers reports whether Kafka clients are members.
func (n *consumerSet) hasKafkaMembers() bool {
	return slices.ContainsFunc(n.states, func(c api.ConsumerState) bool { return c.Readers })
}

// groupByConsumer splits the local states of one name into one sorted group for each consumer. Two states belong
// together if they are in the same stream, or if the filters of one match the stream of the other.
func groupByConsumer(states []api.ConsumerState) (groups [][]api.ConsumerState) {
	for _, c := range states {
		same := func(other api.ConsumerState) bool {
			return c.Stream.ID == other.Stream.ID || scope.Reaches(c.Config.Filters, other.Stream) ||
				scope.Reaches(other.Config.Filters, c.Stream)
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
