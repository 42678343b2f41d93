package consume

import (
	"context"
	"slices"

	"github.com/tidewire/tidewire/broker/internal/api"
	"github.com/tidewire/tidewire/cluster"
)

// Page is Consumers for a range. Each node describes only its first names in the range.
func (cs *Consumers) Page(ctx context.Context, r api.ConsumerRange) api.ConsumerPage {
	streams := slices.DeleteFunc(slices.Clone(cs.Catalog.State().Living()), func(st *cluster.Stream) bool { return !r.HasStream(st.ID) })
	got, silent := cs.askPatiently(ctx, consumersRequest{Range: r}, streams)
	page := api.ConsumerPage{States: got.described(), Silent: silent, Through: got.through, Kafka: make(map[api.ConsumerIn]bool)}
	for i := range got.states {
		if s := &got.states[i]; s.Kafka {
			page.Kafka[api.ConsumerIn{Stream: s.StreamID, Name: s.Name}] = true
		}
	}
	return page
}

// lastOfPage returns the name with which this node ends its answer for a range, or "" if it leaves out none.
func (cs *Consumers) lastOfPage(r api.ConsumerRange) (through string) {
	if r.Most <= 0 {
		return ""
	}
	var names []string
	keepFirst := func() {
		slices.Sort(names)
		if names = slices.Compact(names); len(names) > r.Most {
			names, through = names[:r.Most], names[r.Most-1]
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
			if names = append(names, c.Name); len(names) > 2*r.Most {
				keepFirst()
			}
		}
		a.mu.Unlock()
	}
	keepFirst()
	return through
}
