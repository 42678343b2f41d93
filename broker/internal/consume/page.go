package consume

import (
	"context"
	"slices"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/internal/catalog"
)

// Page is Consumers for a range. Each node describes only its first names in the range.
func (cs *Consumers) Page(ctx context.Context, r api.ConsumerRange) api.ConsumerPage {
	streams := slices.DeleteFunc(slices.Clone(cs.Catalog.State().Living()), func(st *catalog.Stream) bool { return !r.HasStream(st.ID) })
	got, silent := cs.askPatiently(ctx, consumersRequest{Name: r.Name, Range: r}, streams)
	page := api.ConsumerPage{Catalog: cs.Catalog.State(), Through: got.through, Kafka: make(map[api.ConsumerIn]bool)}
	page.Silent = got.fit(page.Catalog, silent)
	page.States = got.described()
	for i := range got.states {
		if s := &got.states[i]; s.Kafka {
			page.Kafka[api.ConsumerIn{Stream: s.StreamID, Name: s.Name}] = true
		}
	}
	return page
}

// fit removes the states that contradict a catalog, because one of the two is newer. Otherwise the rest of a deleted
// consumer would pass for a local one, and a change would create it again. If another consumer of that name reads the
// stream, fit adds the partition to silent.
func (a *answers) fit(state *catalog.State, silent []api.SilentPartition) []api.SilentPartition {
	a.states = slices.DeleteFunc(a.states, func(s State) bool {
		st := state.Streams[s.StreamID]
		if st == nil || st.Deleted != 0 {
			return true
		}
		if s.Definition == 0 || st.Standby() {
			return false
		}
		c := state.Consumers.Reading(s.Name, st.ForConsumers())
		replaced := c != nil && !c.Owns(s.Definition)
		if p := (api.SilentPartition{Stream: st, Partition: s.Partition}); replaced && !slices.Contains(silent, p) {
			silent = append(silent, p)
		}
		return c == nil || replaced
	})
	return silent
}

// lastOfPage returns the name with which this node ends its answer for a range, or "" if it leaves out none.
func (cs *Consumers) lastOfPage(r api.ConsumerRange) (through string) {
	if r.Most <= 0 {
		return ""
	}
	var names []string
	keepFirst := func() {
		slices.Sort(names)
		names = slices.Compact(names)
		if len(names) > r.Most {
			names = names[:r.Most]
			through = names[r.Most-1]
		}
	}
	for a := range cs.Led {
		if !r.HasStream(a.part.Stream().ID) {
			continue
		}
		a.mu.Lock()
		for c := range a.state.All() {
			if !r.HasName(c.Name, through) {
				continue
			}
			names = append(names, c.Name)
			if len(names) > 2*r.Most {
				keepFirst()
			}
		}
		a.mu.Unlock()
	}
	keepFirst()
	return through
}
