package define

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/consume/settings"
	"github.com/tidewire/tidewire/broker/internal/env"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/consumers"
	"github.com/tidewire/tidewire/internal/definitions"
	"github.com/tidewire/tidewire/proto/wire"
)

// streamCopies are the copies of one name in the partitions of a stream.
type streamCopies struct {
	stream *cluster.Stream
	views  []*consume.View
}

// fromCopies returns the consumers that the copies of a name become. Streams whose copies have the same kind and filters
// share a consumer. Other streams get their own, because they may belong to other applications. unheard are the
// streams whose copies are still unknown. The result includes earlier consumers that lose a stream.
func fromCopies(state *cluster.State, name string, all []streamCopies, unheard []*cluster.Stream) (made []*definitions.Consumer) {
	owners := make(map[uint64]*definitions.Consumer) // by stream
	views := make(map[*definitions.Consumer][]*consume.View)
	for _, one := range all {
		config := commonFilters(one.views)
		i := slices.IndexFunc(made, func(c *definitions.Consumer) bool { return settings.SameRecords(&c.Config, &config) })
		if i < 0 {
			i, made = len(made), append(made, &definitions.Consumer{Name: name, Config: config})
		}
		c := made[i]
		owners[one.stream.ID], views[c] = c, append(views[c], one.views...)
		if since := earliestSince(one.views); since != 0 && len(one.views) < len(one.stream.Partitions) {
			addMove(c, definitions.Begin, []*cluster.Stream{one.stream}, wire.Start{From: wire.FromTime, Value: uint64(since)})
		}
	}
	for _, c := range made {
		takeSettings(c, views[c])
		for _, st := range unheard {
			if c.Reads(st.ForConsumers()) {
				c.Awaits = append(c.Awaits, st.ID)
			}
		}
		if len(made) == 1 && state.Consumers.Named(name) == nil {
			break
		}
		for _, id := range slices.Sorted(maps.Keys(state.Streams)) { // a deleted stream can return
			st := state.Streams[id]
			if !c.Reads(st.ForConsumers()) {
				continue
			}
			if owners[id] = cmp.Or(owners[id], reading(state, name, st), c); owners[id] != c {
				cede(c, id)
			}
		}
	}
	for _, old := range state.Consumers.Named(name) {
		next := old.Next()
		for _, one := range all {
			if old.Reads(one.stream.ForConsumers()) {
				cede(next, one.stream.ID)
			}
		}
		if next.Awaits = old.Awaits; len(next.Without) > len(old.Without) {
			made = append(made, next)
		}
	}
	for _, c := range made {
		dropCeded(state, c)
	}
	return made
}

// dropCeded removes the filters that reach only ceded streams. No member could join with them, and no file declare them.
func dropCeded(state *cluster.State, c *definitions.Consumer) {
	if len(c.Without) == 0 {
		return
	}
	kept := slices.DeleteFunc(slices.Clone(c.Config.Filters), func(f string) bool {
		own, ceded := false, false
		for id, st := range state.Streams {
			if left := slices.Contains(c.Without, id); env.Overlaps(st, f) {
				own, ceded = own || !left, ceded || left
			}
		}
		return ceded && !own
	})
	if len(kept) > 0 {
		c.Config.Filters = kept
	}
}

// cede leaves a stream to another consumer with the same name.
func cede(c *definitions.Consumer, stream uint64) {
	c.Without, c.Differed = append(c.Without, stream), "its filters reached a stream of another consumer with its name"
}

// commonFilters returns the kind and the filters of a stream's copies: those of the running members, or else all.
func commonFilters(views []*consume.View) wire.ConsumerConfig {
	if live := slices.DeleteFunc(slices.Clone(views), func(v *consume.View) bool { return !v.Live }); len(live) > 0 {
		views = live
	}
	config := wire.ConsumerConfig{Kind: views[0].Config.Kind}
	for _, v := range views {
		for _, f := range v.Config.Filters {
			if !slices.Contains(config.Filters, f) && len(config.Filters) < wire.MaxStreamSubjects {
				config.Filters = append(config.Filters, f)
			}
		}
	}
	return config
}

func earliestSince(views []*consume.View) (since int64) {
	for _, v := range views {
		if v.Since != 0 {
			since = min(cmp.Or(since, v.Since), v.Since)
		}
	}
	return since
}

// takeSettings gives c the settings of its copies that drop least, and notes a difference.
func takeSettings(c *definitions.Consumer, views []*consume.View) {
	to, first := &c.Config, true
	for _, v := range views {
		from := &v.Config
		if c.PausedUntil = max(c.PausedUntil, v.PausedUntil); from.Kind != to.Kind {
			continue
		}
		if first {
			to.AckWait, to.MaxDeliveries, to.Backoff, to.Expire, first = from.AckWait, from.MaxDeliveries, from.Backoff, from.Expire, false
		}
		if cmp.Or(from.AckWait, consumers.DefaultAckWait) > cmp.Or(to.AckWait, consumers.DefaultAckWait) {
			to.AckWait = from.AckWait
		}
		to.MaxDeliveries, to.Expire = looser(to.MaxDeliveries, from.MaxDeliveries), looser(to.Expire, from.Expire)
		if env.CoversFilters(filtersFor(from.DeadLetter, views, from.Filters, to.Filters), to.Filters) {
			to.DeadLetter = cmp.Or(to.DeadLetter, from.DeadLetter)
		}
	}
	for _, v := range views {
		if v.Config.DeadLetter != "" && to.DeadLetter == "" { // it would drop what it has kept
			to.MaxDeliveries = 0
		}
	}
	for _, v := range views {
		from := v.Config
		if definitions.SameFilters(from.Filters, to.Filters) {
			from.Filters = to.Filters
		}
		if changes := settings.Differences(&from, to); changes != "" || from.Kind != to.Kind {
			c.Differed = "its partitions had different settings, and some have changed " + cmp.Or(changes, "the kind")
		}
	}
}

// filtersFor returns the filters for which clients have chosen a dead-letter subject, starting with own, as far as they are
// needed to cover wanted. The readers of that subject may lack the permission for any others.
func filtersFor(deadLetter string, views []*consume.View, own, wanted []string) []string {
	for i := 0; i < len(views) && !env.CoversFilters(own, wanted); i++ {
		if c := &views[i].Config; c.DeadLetter == deadLetter && !definitions.Subset(c.Filters, own) {
			own = slices.Concat(own, c.Filters)
		}
	}
	return own
}

// looser returns the higher of two limits, of which 0 means none.
func looser[T uint32 | time.Duration](a, b T) T {
	if a == 0 || b == 0 {
		return 0
	}
	return max(a, b)
}
