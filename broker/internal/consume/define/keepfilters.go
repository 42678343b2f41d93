package define

import (
	"context"
	"slices"

	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/catalog/definitions"
	"github.com/tidewire/tidewire/proto/wire"
)

// All filters of a consumer share one offset in a partition, so removing a filter skips its unprocessed records. Only
// an update may do that. A join adds filters, and the consumer keeps those that the member leaves out.

// keepFilters adds the consumer's filters that a joining member leaves out to x.next.
//
// For example, the consumer reads orders.> and refunds.>, and a member joins with only orders.>. If refunds.> is in
// another stream, its records wait there for another member. If both are in one stream, the member would skip the
// refunds. It is then refused, unless it may be an older instance in a rolling deploy.
func (x *declaration) keepFilters(ctx context.Context) error {
	if x.who.Intent != scope.ToJoin || len(x.old) == 0 {
		return nil
	}
	memberFilters := x.q.Config.Filters
	all := x.filtersAfterJoin()
	if len(all) > wire.MaxStreamSubjects {
		return errTooManyFilters(x.q.Consumer, len(all))
	}
	x.next.Config.Filters = all
	x.next.Without = x.stillWithout()

	reads := streamsOf(x.state, &definitions.Consumer{Config: x.q.Config})
	// In a mixed stream, the consumer reads more subjects than the member does.
	mixed := filterStreams(reads, func(st *catalog.Stream) bool {
		return definitions.Widens(memberFilters, all, st.ForConsumers())
	})
	if len(mixed) == 0 {
		return nil
	}
	onlyFewer := len(x.old) == 1 && definitions.Subset(memberFilters, x.old[0].Config.Filters)
	if onlyFewer && x.hasLocalMember(x.old[0]) { // a shortcut for the next check, which needs a survey
		return nil
	}
	streams := streamsOf(x.state, x.old...)
	s := x.survey(ctx, streams, question{Name: x.q.Consumer, Details: true})
	if onlyFewer && s.mayHaveMembers(streams) { // in a rolling deploy that adds a filter, old instances can restart
		return nil
	}
	if err := x.checkMembers(s); err != nil {
		return err
	}
	// The member is refused. Sort the filters that it leaves out for the error: those whose records it would skip, and
	// those of other streams.
	hasNamesakes := len(x.state.Consumers.Named(x.q.Consumer)) > 1
	var skipped, elsewhere []string
	for _, f := range definitions.Uncovered(all, memberFilters) {
		skips := func(st *catalog.Stream) bool {
			return definitions.Widens(memberFilters, []string{f}, st.ForConsumers())
		}
		if slices.ContainsFunc(mixed, skips) {
			skipped = append(skipped, f)
		} else {
			elsewhere = append(elsewhere, f)
		}
	}
	return errLeavesOut(x.q, skipped, elsewhere, mixed[0].Name, hasNamesakes)
}

// filtersAfterJoin returns the filters of the member and of the consumers that it joins. A new filter replaces those
// that it covers, which skips nothing.
func (x *declaration) filtersAfterJoin() []string {
	own := x.q.Config.Filters
	if current := x.old[0].Config.Filters; len(x.old) == 1 && definitions.Subset(own, current) {
		return current
	}
	var kept []string
	for _, c := range x.old {
		kept = append(kept, definitions.Uncovered(c.Config.Filters, own)...)
	}
	if len(kept) == 0 {
		return own
	}
	return slices.Compact(slices.Sorted(slices.Values(append(kept, own...))))
}

// stillWithout returns the streams that stay excluded from the consumer after the join. The consumer has left them, and
// only filters that the member leaves out match them. They may belong to another consumer with the same name.
func (x *declaration) stillWithout() (ids []uint64) {
	read := streamsOf(x.state, x.old...)
	for _, c := range x.old {
		for _, id := range c.Without {
			st := x.state.Streams[id]
			if st == nil || slices.Contains(read, st) || slices.Contains(ids, id) {
				continue
			}
			if scope.Reaches(x.next.Config.Filters, st) && !scope.Reaches(x.q.Config.Filters, st) {
				ids = append(ids, id)
			}
		}
	}
	return ids
}

// hasLocalMember reports whether the consumer has a member in a partition that this node leads.
func (d *Definer) hasLocalMember(c *definitions.Consumer) bool {
	for _, st := range streamsOf(d.Catalog.State(), c) {
		for p := range d.consumers.LedIn(st.ID) {
			if v := p.View(c.Name); v != nil && v.Live && c.Owns(v.Definition) {
				return true
			}
		}
	}
	return false
}

// mayHaveMembers reports whether the consumer has members in the streams, or a leader cannot tell.
func (s *survey) mayHaveMembers(streams []*catalog.Stream) bool {
	rejoining := slices.ContainsFunc(s.in(streams...), func(r *report) bool { return r.Rejoining })
	return len(s.members) > 0 || rejoining || !s.complete(streams...)
}
