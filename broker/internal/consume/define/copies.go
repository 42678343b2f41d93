package define

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/catalog/definitions"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/proto/wire"
)

// This file turns the copies of consumers that partitions have stored into definitions for the catalog. Such an import
// follows a migration of old data, a restore from a backup, or the promotion of a standby stream; see import.go.
//
// Copies with one name can differ. For example, the streams orders and logs each have a consumer "app", with the
// filters orders.> and logs.>. They become two consumers named "app". The catalog allows that as long as at most one
// consumer of a name reads each stream.

// streamCopies are the copies with one name in the partitions of a stream.
type streamCopies struct {
	stream *catalog.Stream
	views  []*consume.View
}

// fromCopies returns the consumers that the copies of a name become. Streams whose copies have the same kind and
// filters share a consumer. Other streams get their own, because they may belong to other applications. unreported has
// the streams that have not reported their copies yet. The result includes earlier consumers that lose a stream.
func fromCopies(state *catalog.State, name string, copies []streamCopies,
	unreported []*catalog.Stream) (imported []*definitions.Consumer) {
	owners := make(map[uint64]*definitions.Consumer) // by stream
	views := make(map[*definitions.Consumer][]*consume.View)
	for _, inStream := range copies {
		config := unitedFilters(inStream.views)
		sameRecords := func(c *definitions.Consumer) bool { return definitions.SameRecords(&c.Config, &config) }
		i := slices.IndexFunc(imported, sameRecords)
		if i < 0 {
			i = len(imported)
			imported = append(imported, &definitions.Consumer{Name: name, Config: config, Restored: true})
		}
		c := imported[i]
		owners[inStream.stream.ID] = c
		views[c] = append(views[c], inStream.views...)

		// The consumer counts as restored from a backup only if no copy comes from a migration, or has been used.
		used := func(v *consume.View) bool { return v.Live || v.Definition != 0 }
		migrated := state.Consumers.Unsurveyed[inStream.stream.ID]
		if migrated || slices.ContainsFunc(inStream.views, used) {
			c.Restored = false
		}

		if state.DerivesConsumers() {
			keepLostArrival(state.Consumers, c, inStream)
		}

		// Partitions without a copy begin at the time at which the others began.
		somePartitionsLackIt := len(inStream.views) < len(inStream.stream.Partitions)
		if since := earliestSince(inStream.views); since != 0 && somePartitionsLackIt {
			start := wire.Start{From: wire.FromTime, Value: uint64(since)}
			addMove(c, definitions.Begin, []*catalog.Stream{inStream.stream}, start)
		}
	}
	for _, c := range imported {
		mergeSettings(c, views[c])
		for _, st := range unreported {
			if c.Reads(st.ForConsumers()) {
				c.Awaits = append(c.Awaits, st.ID)
			}
		}
	}
	if old := consumerToUpdate(state, imported[0], copies); old != nil && len(imported) == 1 {
		next := old.Next()
		next.Config = imported[0].Config
		next.PausedUntil = imported[0].PausedUntil
		next.Moves = append(next.Moves, imported[0].Moves...)
		return []*definitions.Consumer{next}
	}
	if len(imported) > 1 || state.Consumers.Named(name) != nil {
		return assignStreams(state, imported, owners)
	}
	return imported
}

// keepLostArrival makes c read a stream since the creation of the consumer that the catalog has lost, if the copies are
// of such a one. So it learns of the records that were deleted since then in the partitions without a copy.
func keepLostArrival(table *definitions.Table, c *definitions.Consumer, copies streamCopies) {
	for _, v := range copies.views {
		since, known := c.Arrivals[copies.stream.ID]
		if !table.Lost(v.Definition) || (known && since < v.Definition) {
			continue
		}
		if c.Arrivals == nil {
			c.Arrivals = make(map[uint64]uint64)
		}
		c.Arrivals[copies.stream.ID] = v.Definition
	}
}

// consumerToUpdate returns the consumer of the catalog that the import only has to update with the settings of c. That
// is the case if all copies come from promoted standby streams that this consumer reads. It returns nil if there is
// none.
func consumerToUpdate(state *catalog.State, c *definitions.Consumer, all []streamCopies) *definitions.Consumer {
	old := state.Consumers.Reading(c.Name, all[0].stream.ForConsumers())
	if old == nil || !definitions.SameRecords(&old.Config, &c.Config) {
		return nil
	}
	for _, one := range all {
		if !old.Reads(one.stream.ForConsumers()) || !state.Consumers.Stale(old, &c.Config, one.stream.ID) {
			return nil
		}
	}
	return old
}

// assignStreams gives each stream to exactly one of the consumers with a name. The others cede it: they list it in
// Without. made has the new consumers, and owners maps the streams with new copies to them. The result has the new
// consumers, and the earlier ones that lose a stream.
func assignStreams(state *catalog.State, made []*definitions.Consumer,
	owners map[uint64]*definitions.Consumer) []*definitions.Consumer {
	streams := slices.SortedFunc(maps.Values(state.Streams), func(a, b *catalog.Stream) int { return cmp.Compare(a.ID, b.ID) })
	// An earlier consumer keeps its streams, except those with new copies.
	for _, old := range state.Consumers.Named(made[0].Name) {
		next := old.Next()
		loses := false
		for _, st := range filterStreams(streams, func(st *catalog.Stream) bool { return old.Reads(st.ForConsumers()) }) {
			loses = loses || owners[st.ID] != nil
			owners[st.ID] = cmp.Or(owners[st.ID], next)
		}
		next.Awaits = old.Awaits
		next.Restored = old.Restored
		if loses {
			made = append(made, next)
		}
	}
	narrowStale(made, streams, owners)
	// Each remaining stream goes to the first consumer that reads it.
	for _, c := range made {
		for _, st := range streams { // also deleted ones, because they can be undeleted
			if !c.Reads(st.ForConsumers()) {
				continue
			}
			owners[st.ID] = cmp.Or(owners[st.ID], c)
			if owners[st.ID] != c {
				c.Without = append(c.Without, st.ID)
				c.Differed = reachedAnother
			}
		}
		dropCeded(state, c)
	}
	return made
}

// reachedAnother is the text for Consumer.Differed if the import has taken a stream or a filter from a consumer.
const reachedAnother = "its filters reached a stream of another consumer with its name"

// narrowStale limits the filters of stale copies to the streams that they own, so that they collide with no future
// stream.
//
// A copy is stale if its filters overlap those of another one and match that one's stream: a member with these filters
// would have changed the other copy too. Usually the application has narrowed its filters since. That conclusion holds
// only for the copies of a migration: backups can be of different times, and clients may rely on a consumer that is in
// the catalog.
func narrowStale(all []*definitions.Consumer, streams []*catalog.Stream, owners map[uint64]*definitions.Consumer) {
	narrowed := make(map[*definitions.Consumer][]string)
	for _, c := range all {
		var own []string
		stale := false
		for _, st := range streams {
			if owner := owners[st.ID]; owner == c {
				own = append(own, st.AllSubjects()...)
			} else if owner != nil && st.Deleted == 0 && c.Reads(st.ForConsumers()) {
				stale = stale || definitions.Overlap(c.Config.Filters, owner.Config.Filters)
			}
		}
		ofMigration := c.ID == 0 && !c.Restored
		if stale && ofMigration {
			narrowed[c] = intersect(c.Config.Filters, own)
		}
	}
	// The filters change only now, so that the loop above compares the original ones, in whatever order.
	for c, filters := range narrowed {
		if len(filters) > 0 && len(filters) <= wire.MaxStreamSubjects {
			c.Config.Filters = filters
			c.Differed = reachedAnother
		}
	}
}

// intersect returns filters for the subjects that match both lists.
func intersect(filters, subjects []string) (both []string) {
	for _, f := range filters {
		for _, subject := range subjects {
			if wire.Overlap(f, subject) {
				both = append(both, wire.Intersection(f, subject))
			}
		}
	}
	slices.Sort(both)
	return slices.Compact(both)
}

// dropCeded removes the filters that match only streams in c.Without. No member could join with such filters, and no
// file for `tidewire apply` could declare them.
func dropCeded(state *catalog.State, c *definitions.Consumer) {
	if len(c.Without) == 0 {
		return
	}
	kept := slices.DeleteFunc(slices.Clone(c.Config.Filters), func(f string) bool {
		matchesOwn := false
		matchesCeded := false
		for id, st := range state.Streams {
			if env.Overlaps(st, f) {
				isCeded := slices.Contains(c.Without, id)
				matchesOwn = matchesOwn || !isCeded
				matchesCeded = matchesCeded || isCeded
			}
		}
		return matchesCeded && !matchesOwn
	})
	if len(kept) > 0 {
		c.Config.Filters = kept
	}
}

// unitedFilters returns the kind and the union of the filters of a stream's copies. If some copies have members, only
// those count.
func unitedFilters(views []*consume.View) wire.ConsumerConfig {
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

// earliestSince returns the earliest start time that a copy has, in Unix ms, or 0 if none has one.
func earliestSince(views []*consume.View) (since int64) {
	for _, v := range views {
		if v.Since != 0 {
			since = min(cmp.Or(since, v.Since), v.Since)
		}
	}
	return since
}

// mergeSettings gives c the settings of its copies under which it drops the fewest records. If the copies differ, it
// says so in c.Differed.
func mergeSettings(c *definitions.Consumer, views []*consume.View) {
	to := &c.Config
	first := true
	for _, v := range views {
		from := &v.Config
		c.PausedUntil = max(c.PausedUntil, v.PausedUntil)
		if from.Kind != to.Kind {
			continue
		}
		if first {
			to.AckWait = from.AckWait
			to.MaxDeliveries = from.MaxDeliveries
			to.Backoff = from.Backoff
			to.Expire = from.Expire
			to.DiscardFailed = from.DiscardFailed
			first = false
		}
		if cmp.Or(from.AckWait, consumers.DefaultAckWait) > cmp.Or(to.AckWait, consumers.DefaultAckWait) {
			to.AckWait = from.AckWait
		}
		to.MaxDeliveries = looser(to.MaxDeliveries, from.MaxDeliveries)
		to.DiscardFailed = to.DiscardFailed && from.DiscardFailed
		to.Expire = looser(to.Expire, from.Expire)
		// Take a dead-letter subject only if the copies that have it cover all filters of c.
		covered := filtersWithDeadLetter(from.DeadLetter, views, from.Filters, to.Filters)
		if env.CoversFilters(covered, to.Filters) {
			to.DeadLetter = cmp.Or(to.DeadLetter, from.DeadLetter)
		}
	}
	for _, v := range views {
		if v.Config.DeadLetter != "" && to.DeadLetter == "" { // c would drop the records that this copy dead-lettered
			to.MaxDeliveries = 0
		}
	}
	for _, v := range views {
		from := v.Config
		if definitions.SameFilters(from.Filters, to.Filters) {
			from.Filters = to.Filters // another order is no difference
		}
		if changes := consume.Differences(&from, to); changes != "" || from.Kind != to.Kind {
			c.Differed = "its partitions had different settings, and some have changed " + cmp.Or(changes, "the kind")
		}
	}
}

// filtersWithDeadLetter extends own with the filters of the copies that have this dead-letter subject, until they cover
// wanted. The readers of that subject may lack the permission for records of any other filter.
func filtersWithDeadLetter(deadLetter string, views []*consume.View, own, wanted []string) []string {
	for i := 0; i < len(views) && !env.CoversFilters(own, wanted); i++ {
		if c := &views[i].Config; c.DeadLetter == deadLetter && !definitions.Subset(c.Filters, own) {
			own = slices.Concat(own, c.Filters)
		}
	}
	return own
}

// looser returns the higher of two limits, where 0 means no limit.
func looser[T uint32 | time.Duration](a, b T) T {
	if a == 0 || b == 0 {
		return 0
	}
	return max(a, b)
}
