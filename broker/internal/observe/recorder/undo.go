package recorder

import (
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/catalog/definitions"
	"github.com/tidewire/tidewire/internal/timeline"
)

// Events returns the timeline as users see it, the oldest event first. It removes the undo command from events that can
// no longer be undone:
//   - The catalog does not have the result of the change any more. The catalog is asked, because later events may have
//     been evicted, or have an earlier time.
//   - A later event changes the same setting.
func (r *Recorder) Events() []timeline.Event {
	all := r.Timeline.Read()
	state := r.Catalog.State()
	changedLater := make(map[setting]bool)
	for i := range slices.Backward(all) {
		e := &all[i]
		for _, c := range e.Changes {
			s := setting{kind: e.Kind, name: e.Name, node: e.Node, field: c.Field}
			if changedLater[s] {
				e.Undo = nil
			}
			changedLater[s] = true
		}
		if e.Undo != nil && !inForce(state, e) {
			e.Undo = nil
		}
	}
	return all
}

// setting names one field of one stream, quota, node or cluster.
type setting struct {
	kind  timeline.Kind
	name  string
	node  uint64
	field string
}

// inForce reports whether the catalog still has the result of a change that can be undone.
func inForce(state *catalog.State, e *timeline.Event) bool {
	// has reports whether the current values are those that the event has set.
	has := func(values map[string]string) bool {
		return !slices.ContainsFunc(e.Changes, func(c timeline.Change) bool { return values[c.Field] != c.After })
	}
	var st *catalog.Stream
	if len(e.Streams) > 0 {
		st = state.Streams[e.Streams[0].ID]
	}
	access := state.CurrentAccess()
	switch e.Kind {
	case timeline.StreamChanged:
		if st == nil || st.Deleted != 0 || st.Sealed {
			return false
		}
		return has(effectiveValuesOfStream(st)) || has(valuesOfStream(st)) // events of release 0.3.0 have no defaults
	case timeline.StreamDeleted:
		return st != nil && st.Deleted != 0 && state.Stream(st.Name) == nil
	case timeline.ConsumerPaused:
		return slices.ContainsFunc(state.Consumers.Named(e.Name), func(c *definitions.Consumer) bool {
			return c.PausedUntil > time.Now().UnixMilli() && definitions.Subset(e.Filters, c.Config.Filters)
		})
	case timeline.QuotaChanged:
		var limits auth.Amounts
		if i := slices.IndexFunc(access.Quotas, func(q auth.Quota) bool { return q.Who == e.Name }); i >= 0 {
			limits = access.Quotas[i].Limits
		}
		return has(valuesOfQuota(limits))
	case timeline.ACLAdded:
		return slices.ContainsFunc(access.Rules, func(r auth.Rule) bool {
			return fmt.Sprint(r.ID) == e.Name && detailOf(&r) == e.Detail
		})
	case timeline.ACLRemoved:
		return !slices.ContainsFunc(access.Rules, func(r auth.Rule) bool { return detailOf(&r) == e.Detail })
	case timeline.NodeChanged:
		return state.Nodes[e.Node] != nil && has(valuesOfNode(state.Nodes[e.Node]))
	case timeline.ClusterChanged:
		return has(valuesOfCluster(state))
	}
	return false
}
