package consume

import (
	"context"
	"slices"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/internal/consumers"
)

// Groups returns the consumer groups and queues with a name, or all for "", at least once for each stream. The states
// have only their settings and State.Kafka, so no leader reads its log. silent has the partitions for which no leader
// answers.
func (cs *Consumers) Groups(ctx context.Context, name string) (found []State, silent []api.SilentPartition) {
	ctx, cancel := context.WithTimeout(ctx, peer.StatusTime)
	defer cancel()
	streams := cs.Catalog.State().Living()
	allAnswered := func(answered map[uint64]bool) bool {
		return len(cs.unanswered(streams, answered)) == 0
	}
	got, _ := cs.askEveryone(ctx, consumersRequest{Name: name, Routine: true, Groups: true}, allAnswered)
	found = slices.DeleteFunc(got.states, func(s State) bool { return s.Stream.Deleted != 0 })
	return found, cs.unanswered(streams, got.answered)
}

// groupsHere answers Groups for the partitions that this node leads.
func (cs *Consumers) groupsHere(name string) (all []State) {
	type key struct {
		stream uint64
		name   string
		kafka  bool
	}
	done := make(map[key]bool)
	for p := range cs.Led {
		st := p.part.Stream()
		p.mu.Lock()
		for _, c := range p.namedLocked(name) {
			k := key{stream: st.ID, name: c.Name, kafka: p.ofKafkaLocked(c)}
			if !done[k] && !ofNATS(st, c) {
				done[k] = true
				all = append(all, State{
					StreamID:   st.ID,
					Kafka:      k.kafka,
					Definition: c.Definition,
					Name:       c.Name,
					Config:     c.Config,
				})
			}
		}
		p.mu.Unlock()
	}
	return all
}

// ofKafkaLocked reports whether a Kafka client has committed for a consumer, and no native member has joined it since.
func (p *Partition) ofKafkaLocked(c *consumers.Consumer) bool {
	return c.Committed && c.Holder() == "" && p.groups[c.Name] == nil
}
