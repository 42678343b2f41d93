package access

import (
	"slices"

	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
)

// AnyOf returns a function that reports whether one of these principals may do something with all of the subjects. It
// audits nothing. Only one goroutine at a time may call it.
func (gd *Guard) AnyOf(names []string) func(action auth.Action, subjects []string) bool {
	known := make([]Answers, len(names))
	return func(action auth.Action, subjects []string) bool {
		for i, name := range names {
			if gd.Decide(&known[i], &auth.Identity{Name: name}, action, "", subjects) == nil {
				return true
			}
		}
		return false
	}
}

// ReadsMetrics reports whether a client may read all metrics.
func (a *Rules) ReadsMetrics(id *auth.Identity) bool { return a.policy.ReadsMetrics(id.Principal()) }

// AnyPublishes reports whether one of these clients may publish a subject that one of the filters matches.
func (a *Rules) AnyPublishes(names, filters []string) bool {
	return slices.ContainsFunc(names, func(name string) bool {
		return slices.ContainsFunc(filters, func(filter string) bool {
			return a.policy.HasSome(name, auth.RightPublish, filter)
		})
	})
}

// PublishesTo reports whether a client may publish to some subject of a stream. A Config.Authorizer is not asked.
func (gd *Guard) PublishesTo(id *auth.Identity, st *catalog.Stream) bool {
	if !gd.ByRules() || gd.Decide(new(Answers), id, auth.Publish, st.Name, st.Subjects) == nil {
		return true
	}
	rules := gd.Rules()
	return rules != nil && rules.AnyPublishes([]string{id.Principal()}, st.Subjects)
}
