package define

import (
	"context"
	"maps"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/catalog/definitions"
	"github.com/tidewire/tidewire/proto/wire"
)

// Each partition stores a copy of the definition of its consumers. A stray is a copy that the catalog does not know.
// Strays exist after a migration of old data, after a restore from a backup, and after the catalog was recovered from
// an older state. Any node imports them into the catalog. The leaders then bind their progress to the new consumers, so
// no offset moves. Each step can be repeated.

// strayRetry is the least time between two attempts to import copies.
const strayRetry = 100 * time.Millisecond

// importStrays imports the strays of the partitions that this node leads. If a partition has seen a later revision than
// the catalog has, it advances the catalog's revision first. Partition.Strays triggers the next attempt.
func (d *Definer) importStrays() {
	ctx, cancel := context.WithTimeout(d.Ctx, env.RequestTimeout)
	defer cancel()
	copies := 0
	newestRevision := uint64(0)
	for p := range d.consumers.Led {
		some, revision, _ := p.Strays()
		copies += len(some)
		newestRevision = max(newestRevision, revision)
	}
	if copies == 0 && newestRevision == 0 {
		return
	}
	switch {
	case d.Catalog.Confirm(ctx) != nil:
		// Without a majority, this node cannot tell what the catalog lacks.
	case newestRevision > d.Catalog.State().Consumers.Last:
		d.Log.Warn("the catalog lacks changes of consumers that a partition has stored, so it may be an older copy")
		d.warn(d.Catalog.ChangeConsumers(ctx, &definitions.Change{Skip: newestRevision}))
	case copies > 0:
		d.warn(d.importCopies(ctx))
	}
	d.Pause(strayRetry)
}

// unsurveyed returns the streams that have not reported their copies since the migration: the upgrade from a release in
// which only the partitions stored consumers.
func unsurveyed(state *catalog.State) []*catalog.Stream {
	if len(state.Consumers.Unsurveyed) == 0 {
		return nil
	}
	return filterStreams(state.Living(), func(st *catalog.Stream) bool {
		return state.Consumers.Unsurveyed[st.ID] && !st.HoldsCopies()
	})
}

// awaitImport returns a retriable error while a stream that has been down since the migration may have the consumer of
// q. Otherwise the request could create a second consumer with that name.
func (d *Definer) awaitImport(ctx context.Context, q *wire.Consume, who consume.Applicant) error {
	if len(unsurveyed(d.Catalog.State())) == 0 {
		return nil
	}
	d.warn(d.importCopies(ctx))
	state := d.Catalog.State()
	known := slices.ContainsFunc(state.Consumers.Named(q.Consumer), func(c *definitions.Consumer) bool {
		return q.Config.Filters == nil || definitions.Subset(q.Config.Filters, c.Config.Filters)
	})
	reached := streamsOf(state, &definitions.Consumer{Config: q.Config})
	if known || len(reached) == 0 {
		return nil
	}
	for _, st := range unsurveyed(state) {
		// A client that may not read everything could take over another team's consumer of any stream.
		restricted := who.ByRules && !who.ReadsAll
		if restricted || slices.Contains(reached, st) {
			return errMayExist(q.Consumer, reached[0])
		}
	}
	return nil
}

// importCopies imports the copies of all partitions that answer.
func (d *Definer) importCopies(ctx context.Context) error {
	d.importing.Lock()
	defer d.importing.Unlock()
	state := d.Catalog.State()
	s := d.survey(ctx, state.Living(), question{Strays: true})
	copies := make(map[string][]streamCopies) // by name
	var surveyed []uint64
	for _, st := range state.Living() {
		reports := s.in(st)
		if len(reports) > 0 && state.Consumers.Unsurveyed[st.ID] {
			surveyed = append(surveyed, st.ID)
		}
		here := make(map[string][]*consume.View)
		for _, r := range reports {
			for _, v := range r.Strays {
				here[v.Name] = append(here[v.Name], v)
			}
		}
		for name, views := range here {
			copies[name] = append(copies[name], streamCopies{st, views})
		}
	}
	unreported := filterStreams(slices.Collect(maps.Values(state.Streams)), func(st *catalog.Stream) bool {
		return len(s.in(st)) == 0
	})
	names := slices.Sorted(maps.Keys(copies))
	imports := state.Consumers.Imports
	for len(names) > 0 || len(surveyed) > 0 {
		imports++
		c := definitions.Change{Import: imports}
		for ; len(names) > 0 && len(c.Edits) < editsAtOnce; names = names[1:] {
			imported := fromCopies(state, names[0], copies[names[0]], unreported)
			c.Edits = append(c.Edits, state.Consumers.Edit(names[0], imported...))
		}
		if len(names) == 0 {
			// Only the last command marks the streams as surveyed, when the catalog has all their consumers.
			c.Surveyed = surveyed
			surveyed = nil
		}
		if err := d.Catalog.ChangeConsumers(ctx, &c); err != nil {
			return err
		}
		if len(c.Edits) > 0 {
			d.Log.Info("consumers have moved into the catalog", zap.Int("names", len(c.Edits)), zap.Int("left", len(names)))
		}
	}
	return nil
}
