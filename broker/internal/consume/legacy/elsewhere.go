package legacy

import (
	"cmp"
	"context"
	"slices"

	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/consume/refuse"
	"github.com/tidewire/tidewire/broker/internal/consume/settings"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// A consumer belongs to every stream that its filters reach, but a partition stores it only from the first join on. So before a leader makes a
// consumer, it asks the leaders of the other streams for that name. If the consumer of another stream reaches this one, the leader decides about
// the join as if it had that consumer itself. A consumer whose filters do not reach this stream only has the same name.

// elsewhere returns the consumers in other streams that have the name of q and reach the stream here. The first one is the one that q joins: it has
// the same filters if any has, and is that of the oldest stream.
//
// since is the earliest Since of that consumer in the stream here. If q needs it, elsewhere waits for all leaders of that stream, up to peer.StatusTime.
//
// If a stream that could change the decision does not answer, the error is retriable. One partition answers for its stream.
func (d *Definer) elsewhere(ctx context.Context, here *catalog.Stream, q *wire.Consume, who consume.Applicant) (found []consume.State, since int64, err error) {
	others := slices.DeleteFunc(slices.Clone(d.Catalog.State().Living()), func(st *catalog.Stream) bool { return st.ID == here.ID })
	ctx, cancel := context.WithTimeout(ctx, peer.StatusTime)
	defer cancel()
	again := q.Join == wire.JoinAgain // the partitions in which it has not expired may have newer settings than the member
	asksHere := again || moves(q.Start)
	found = d.consumers.AskSettings(ctx, q.Consumer, func(answered map[uint64]bool) bool {
		others = slices.DeleteFunc(others, func(st *catalog.Stream) bool {
			return slices.ContainsFunc(st.Partitions, func(p catalog.Partition) bool { return answered[p.Group] })
		})
		return len(others) == 0 && !(asksHere && slices.ContainsFunc(here.Partitions, func(p catalog.Partition) bool { return !answered[p.Group] }))
	})
	for i := range found {
		if found[i].StreamID == here.ID {
			since = earliest(since, found[i].Since)
		}
	}
	found = slices.DeleteFunc(found, func(c consume.State) bool {
		return c.Stream.ID == here.ID && !again || c.Stream.Deleted != 0 || !scope.Reaches(c.Config.Filters, here)
	})
	slices.SortFunc(found, func(a, b consume.State) int { return cmp.Compare(a.Stream.ID, b.Stream.ID) })
	if i := slices.IndexFunc(found, func(c consume.State) bool { return slices.Equal(c.Config.Filters, q.Config.Filters) }); i >= 0 {
		found[0], found[i] = found[i], found[0]
		return found, since, nil
	}
	// Any stream may have a consumer that the client must not use. Only a stream that the filters reach can have the settings of its queue, or tell
	// that the consumer is not new, or that it is paused.
	keeps := q.Join != wire.JoinDeclare || settings.Kept(q, who.Intent) != 0
	inherits := q.Config.Kind == wire.KindQueue && keeps || q.Start.From != wire.FromFirst ||
		d.Catalog.State().Uses(catalog.FormatPauses)
	for _, silent := range others {
		if who.ByRules && !who.ReadsAll && !who.NameIsFree || inherits && scope.Reaches(q.Config.Filters, silent) {
			return nil, 0, refuse.MayExist(q.Consumer, here)
		}
	}
	return found, since, nil
}

// Holders implements consume.Definer.
func (d *Definer) Holders(ctx context.Context, st *catalog.Stream, q *wire.Consume, who consume.Applicant) (all []wire.ConsumerConfig, err error) {
	found, _, err := d.elsewhere(ctx, st, q, who)
	for i := range found {
		all = append(all, found[i].Config)
	}
	return all, err
}

// Settings implements consume.LegacyDefiner. It answers once for each stream, and leaves out the consumers of a door,
// because each of them reads only its own stream.
func (d *Definer) Settings(name string) (all []consume.State) {
	index := make(map[uint64]int) // in all, by stream
	for a := range d.consumers.Led {
		st := a.Replica().Stream()
		i, listed := index[st.ID]
		switch c := a.View(name); {
		case c == nil || c.OfDoor:
		case listed:
			all[i].Since = earliest(all[i].Since, c.Since)
		default:
			index[st.ID] = len(all)
			made := memoryOf(a).reachOf(name)
			all = append(all, consume.State{StreamID: st.ID, Since: c.Since, MadeSince: made.since,
				Name: name, Config: c.Config, PausedUntil: c.PausedUntil,
				MadeFor: append([]uint64{st.ID}, made.streams...)})
		}
	}
	return all
}
