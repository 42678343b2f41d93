package consume

import (
	"cmp"
	"context"
	"slices"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/failures"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/proto/wire"
)

// failure describes a failure of the group's consumer for Env.Failures, from which `tidewire why` makes its findings.
// errorText is what a worker has reported, if anything.
func (g *group) failure(kind, errorText string) diagnose.Failure {
	return diagnose.Failure{
		Words:    errorText,
		Filters:  g.filters,
		Kind:     kind,
		Stream:   g.partition.part.Stream().ID,
		Consumer: g.consumer.Name,
	}
}

// countRedeliveriesLocked counts the redeliveries among taken as one failure, with the first error text that it finds.
func (g *group) countRedeliveriesLocked(taken []consumers.Delivery) {
	count := uint64(0)
	errorText := ""
	for _, d := range taken {
		if d.Deliveries > 1 {
			count++
			errorText = cmp.Or(errorText, g.queue.LastError(d.Offset))
		}
	}
	if count > 0 {
		f := g.failure(diagnose.Redelivered, errorText)
		f.Total = count
		if errorText == consumers.ReasonMemberLost {
			f.About.Detail = wire.DetailMemberLost
		}
		g.partition.node.Failures.Add(f)
	}
}

// countDead counts a record that has gone to the dead-letter subject, or was dropped because the queue has none
// (subject is empty). For the oldest dropped record it also reads the timestamp, so that an operator can seek back to
// it. timeRead reports whether it has read one.
func (g *group) countDead(subject string, d consumers.Dead, oldest bool) (timeRead bool) {
	f := g.failure(diagnose.DeadLettered, d.Reason)
	if subject == "" {
		f.Kind = diagnose.Dropped
	}
	if subject == "" && oldest {
		// The error is ignored: if the record cannot be read, a seek to its time would not help.
		_, _ = g.partition.part.At(d.Offset, func(r *replica.Record) { f.Stored = r.Stored })
	}
	g.partition.node.Failures.Add(f)
	return f.Stored != 0
}

// countExitLocked counts that the owner of the partition has left.
func (g *group) countExitLocked(m *Member, lost bool) {
	reason := failures.ExitReason(lost, len(g.members))
	if slices.ContainsFunc(g.members, func(other *Member) bool { return other.Name == m.Name }) {
		reason = diagnose.MemberReplaced
	}
	g.partition.node.Failures.Add(failures.Exit(g.partition.part.Stream().ID, g.consumer.Name, m.Name, reason))
}

// noteRedriven tells all nodes that a queue's dead letters were redriven, because any node may have counted some.
func (cs *Consumers) noteRedriven(ctx context.Context, r api.Redrive) {
	ctx, cancel := context.WithTimeout(ctx, peer.StatusTime)
	defer cancel()
	request := consumersRequest{Name: r.Consumer, Redriven: &r}
	for range peer.AskAll[[]State](ctx, cs.peers, cs.peers.Everyone(cs.Catalog.State()), peer.AskConsumers, request) {
		// Only wait for the answers.
	}
}

// forgetDeadLetters drops this node's count of a queue's dead letters, which ends the finding about them.
func (cs *Consumers) forgetDeadLetters(r *api.Redrive) {
	streams := cs.Catalog.State().Streams
	cs.Failures.Forget(func(c *diagnose.Cause) bool {
		st := streams[c.Stream] // another team may have a queue with this name
		ofName := c.Kind == diagnose.DeadLettered && c.Consumer == r.Consumer
		return ofName && st != nil &&
			slices.ContainsFunc(r.Filters, func(filter string) bool { return env.Overlaps(st, filter) })
	})
}

// minRewind is how many records an offset must move back to count as a rewind. Reordered commits move it back less.
const minRewind = 100

// countRewind counts a failure if the offset of a consumer moves far back.
func (p *Partition) countRewind(c *consumers.Consumer, to uint64) {
	if p.part.Span(to, c.Floor) >= minRewind {
		p.node.Failures.Add(diagnose.Failure{Kind: diagnose.Rewound, Stream: p.part.Stream().ID, Consumer: c.Name})
	}
}
