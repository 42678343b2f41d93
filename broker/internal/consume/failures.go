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

// failure describes a failure of the group's consumer. words is the error of a worker.
func (g *group) failure(kind, words string) diagnose.Failure {
	return diagnose.Failure{Words: words, Filters: g.filters,
		Kind: kind, Stream: g.partition.part.Stream().ID, Consumer: g.consumer.Name}
}

func (g *group) countRedeliveriesLocked(taken []consumers.Delivery) {
	count := uint64(0)
	words := ""
	for _, d := range taken {
		if d.Deliveries > 1 {
			count++
			words = cmp.Or(words, g.queue.LastError(d.Offset))
		}
	}
	if count > 0 {
		f := g.failure(diagnose.Redelivered, words)
		f.Total = count
		if words == consumers.ReasonMemberLost {
			f.About.Detail = wire.DetailMemberLost
		}
		g.partition.consumers.Failures.Add(f)
	}
}

// countDead counts a record that has gone to the dead-letter subject, or was dropped for lack of one.
// It reads the time of the record only if that is the oldest of its round.
func (g *group) countDead(subject string, d consumers.Dead, oldest bool) (dated bool) {
	f := g.failure(diagnose.DeadLettered, d.Reason)
	if subject == "" {
		f.Kind = diagnose.Dropped
	}
	if subject == "" && oldest {
		_, _ = g.partition.part.At(d.Offset, func(r *replica.Record) { f.Stored = r.Stored }) // if it fails, a seek would not help
	}
	g.partition.consumers.Failures.Add(f)
	return f.Stored != 0
}

// countExitLocked counts that the owner of the partition has left.
func (g *group) countExitLocked(m *Member, lost bool) {
	reason := failures.ExitReason(lost, len(g.members))
	if slices.ContainsFunc(g.members, func(other *Member) bool { return other.Name == m.Name }) {
		reason = diagnose.MemberReplaced
	}
	g.partition.consumers.Failures.Add(failures.Exit(g.partition.part.Stream().ID, g.consumer.Name, m.Name, reason))
}

// noteRedriven has all nodes forget the dead letters of a queue. Any node may have counted some.
func (cs *Consumers) noteRedriven(ctx context.Context, r api.Redrive) {
	ctx, cancel := context.WithTimeout(ctx, peer.StatusTime)
	defer cancel()
	request := consumersRequest{Name: r.Consumer, Redriven: &r}
	for range peer.AskAll[[]State](ctx, cs.peers, cs.peers.Everyone(cs.Catalog.State()), peer.AskConsumers, request) {
	}
}

// forgetDeadLetters ends the finding about the dead letters of a queue.
func (cs *Consumers) forgetDeadLetters(r *api.Redrive) {
	streams := cs.Catalog.State().Streams
	cs.Failures.Forget(func(c *diagnose.Cause) bool {
		st := streams[c.Stream] // another team may have a queue with this name
		ofName := c.Kind == diagnose.DeadLettered && c.Consumer == r.Consumer
		return ofName && st != nil && slices.ContainsFunc(r.Filters, func(filter string) bool { return env.Overlaps(st, filter) })
	})
}

// farBack exceeds the rewind that reordered commits cause, in records.
const farBack = 100

// countRewind tells the findings if the offset of a consumer moves far back.
func (a *Partition) countRewind(c *consumers.Consumer, to uint64) {
	if a.part.Span(to, c.Floor) >= farBack {
		a.consumers.Failures.Add(diagnose.Failure{Kind: diagnose.Rewound, Stream: a.part.Stream().ID, Consumer: c.Name})
	}
}
