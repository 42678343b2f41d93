package consume

import (
	"context"
	"slices"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/internal/catalog"
)

// Page describes one page of the cluster's consumers, in the order of their names. Each node describes only its first
// r.Most names in the range.
func (cs *Consumers) Page(ctx context.Context, r api.ConsumerRange) api.ConsumerPage {
	streams := slices.DeleteFunc(slices.Clone(cs.Catalog.State().Living()), func(st *catalog.Stream) bool {
		return !r.HasStream(st.ID)
	})
	got, silent := cs.askWithRetry(ctx, consumersRequest{Name: r.Name, Range: r}, streams)
	page := api.ConsumerPage{Catalog: cs.Catalog.State(), Through: got.through, Kafka: make(map[api.ConsumerIn]bool)}
	page.Silent = got.reconcile(page.Catalog, silent)
	page.States = got.described()
	for i := range got.states {
		if s := &got.states[i]; s.Kafka {
			page.Kafka[api.ConsumerIn{Stream: s.StreamID, Name: s.Name}] = true
		}
	}
	return page
}

// reconcile removes the states that contradict the catalog, which happens if one of the two is newer. Otherwise the
// remains of a deleted consumer would look like a local consumer, and a change would create it again. If another
// consumer of that name reads the stream, reconcile adds the partition to silent.
func (a *answers) reconcile(state *catalog.State, silent []api.SilentPartition) []api.SilentPartition {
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
		p := api.SilentPartition{Stream: st, Partition: s.Partition}
		if replaced && !slices.Contains(silent, p) {
			silent = append(silent, p)
		}
		return c == nil || replaced
	})
	return silent
}

// lastOfPage returns the last name that this node puts on the page, or "" if all its names in the range fit.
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
	add := func(name string) {
		if r.HasName(name, through) {
			names = append(names, name)
		}
		if len(names) > 2*r.Most {
			keepFirst()
		}
	}
	for p := range cs.Led {
		if !r.HasStream(p.part.Stream().ID) {
			continue
		}
		p.mu.Lock()
		for c := range p.state.All() {
			add(c.Name)
		}
		for d := range p.allUnmovedLocked {
			add(d.Name)
		}
		p.mu.Unlock()
	}
	keepFirst()
	return through
}
