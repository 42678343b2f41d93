package consume

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/admin"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/scope"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/wire"
)

// A consumer belongs to every stream that its filters reach, but a partition stores it only from the first join on. So before a leader makes a
// consumer, it asks the leaders of the other streams for that name. If the consumer of another stream reaches this one, the leader decides about
// the join as if it had that consumer itself. A consumer whose filters do not reach this stream only has the same name.

// elsewhere returns the consumers in other streams that have the name of q and reach this stream. The first one is the one that q joins: it has
// the same filters if any has, and is that of the oldest stream.
//
// If a stream that could change the decision does not answer, the error is retriable. One partition answers for its stream.
func (a *Partition) elsewhere(ctx context.Context, q *wire.Consume, who Applicant) ([]admin.ConsumerState, error) {
	here := a.part.Stream()
	others := slices.DeleteFunc(slices.Clone(a.consumers.Catalog.State().Living()), func(st *cluster.Stream) bool { return st.ID == here.ID })
	ctx, cancel := context.WithTimeout(ctx, peer.StatusTime)
	defer cancel()
	found, _, _ := a.consumers.everywhere(ctx, consumersRequest{Name: q.Consumer, Routine: true, Settings: true, For: here.ID}, func(answered map[uint64]bool) bool {
		others = slices.DeleteFunc(others, func(st *cluster.Stream) bool {
			return slices.ContainsFunc(st.Partitions, func(p cluster.Partition) bool { return answered[p.Group] })
		})
		return len(others) == 0
	})
	found = slices.DeleteFunc(found, func(c admin.ConsumerState) bool {
		return c.Stream.ID == here.ID || c.Stream.Deleted != 0 || !scope.Reaches(c.Config.Filters, here)
	})
	slices.SortFunc(found, func(a, b admin.ConsumerState) int { return cmp.Compare(a.Stream.ID, b.Stream.ID) })
	if i := slices.IndexFunc(found, func(c admin.ConsumerState) bool { return slices.Equal(c.Config.Filters, q.Config.Filters) }); i >= 0 {
		found[0], found[i] = found[i], found[0]
		return found, nil
	}
	for _, silent := range others {
		// Any stream may have a consumer that the client must not use. Only a stream that the filters reach can have the settings of its queue.
		if who.ByRules && !who.ReadsAll || q.Config.Kind == wire.KindQueue && !hasSettings(&q.Config) && scope.Reaches(q.Config.Filters, silent) {
			return nil, &wire.Error{Code: wire.CodeUndecided, Bits: wire.ErrorRetriable, RetryAfter: time.Second / 4, Message: fmt.Sprintf(
				"consumer %q is new in stream %q, and may exist in another stream that does not answer: `tidewire why` shows an administrator which", q.Consumer, here.Name)}
		}
	}
	return found, nil
}

// beginsHere reports whether a consumer that this partition lacks begins where its CONSUME says. If it is older than the stream, it must read all that the
// stream has got since.
func beginsHere(elsewhere []admin.ConsumerState) bool {
	return len(elsewhere) == 0 || slices.ContainsFunc(elsewhere, func(c admin.ConsumerState) bool { return !c.Older })
}

// noteStreams remembers the other streams in which a consumer begins where q says: those that its filters reach only through q. That is not
// replicated. After a new leader, the consumer counts as older than the streams that still lack it, which loses nothing.
func (a *Partition) noteStreams(q *wire.Consume) {
	a.mu.Lock()
	defer a.mu.Unlock()
	var before []string
	var reached []uint64
	if c := a.state.Consumer(q.Consumer); c != nil {
		before, reached = c.Config.Filters, a.madeFor[q.Consumer]
	}
	for _, st := range a.consumers.Catalog.State().Living() {
		if st.ID != a.part.Stream().ID && scope.Reaches(q.Config.Filters, st) && !scope.Reaches(before, st) && !slices.Contains(reached, st.ID) {
			reached = append(reached, st.ID)
		}
	}
	if delete(a.madeFor, q.Consumer); len(reached) > 0 {
		maps.DeleteFunc(a.madeFor, func(name string, _ []uint64) bool { return a.state.Consumer(name) == nil && a.claims[name] == nil })
		a.madeFor[q.Consumer] = reached
	}
}

// MayCapture returns an error if a stream with these subjects would make one consumer of two that only have the same name. It decides by the streams that answer.
func (cs *Consumers) MayCapture(ctx context.Context, st *cluster.Stream, subjects []string) error {
	added := &cluster.Stream{Subjects: slices.DeleteFunc(slices.Clone(subjects), func(s string) bool { return slices.Contains(st.AllSubjects(), s) })}
	if len(added.Subjects) == 0 {
		return nil
	}
	all, _ := cs.Routine(ctx)
	here := make(map[string]bool)
	for _, c := range all {
		here[c.Name] = here[c.Name] || c.Stream.ID == st.ID
	}
	for _, c := range all {
		if here[c.Name] && c.Stream.ID != st.ID && c.Stream.Deleted == 0 && scope.Reaches(c.Config.Filters, added) && !scope.Reaches(c.Config.Filters, st) {
			return &wire.Error{Code: wire.CodeConsumerExists, Message: fmt.Sprintf("stream %q has a consumer %q, and another consumer with that name reads the new subjects, "+
				"so the two would become one: give the subjects to another stream", st.Name, c.Name)}
		}
	}
	return nil
}

// settingsHere returns the settings of a consumer, once for each stream in which this node leads a partition with it. It leaves out the consumers
// of a door, because each of them reads only its own stream.
func (cs *Consumers) settingsHere(name string, asking uint64) (all []State) {
	done := make(map[uint64]bool)
	for _, p := range cs.replicas.Partitions.All() {
		st, a := p.Stream(), Of(p)
		if done[st.ID] || p.Gone.Load() || !p.Raft.IsLeader() {
			continue
		}
		a.mu.Lock()
		if c := a.state.Consumer(name); c != nil && !ofDoor(st, c) {
			all, done[st.ID] = append(all, State{StreamID: st.ID, ConsumerState: admin.ConsumerState{Name: name, Config: c.Config,
				Older: !slices.Contains(a.madeFor[name], asking)}}), true
		}
		a.mu.Unlock()
	}
	return all
}
