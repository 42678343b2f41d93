package access

import (
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/proto/creds"
)

// AnyOf returns a function that reports whether one of these clients may do something with all of the subjects. It audits nothing. Only one
// goroutine at a time may call it.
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

// AnyPublishes reports whether one of these clients may publish a subject that one of the filters matches.
func (a *Rules) AnyPublishes(names, filters []string) bool {
	return slices.ContainsFunc(names, func(name string) bool {
		return slices.ContainsFunc(filters, func(filter string) bool { return a.policy.HasSome(name, auth.RightPublish, filter) })
	})
}

// Claimed returns the name that a call proves with its connection and its Authorization header, or "". Unlike Bearer, it asks no other node and audits
// nothing.
func (gd *Guard) Claimed(id auth.Identity, header string) string {
	if scheme, text, _ := strings.Cut(header, " "); strings.EqualFold(scheme, "bearer") {
		if t, err := creds.ParseToken(text); err != nil || gd.Identify(&id, t.Credentials()) != nil {
			return ""
		}
	}
	if gd.Known(&id) != nil || gd.Valid(&id, time.Now()) != nil {
		return ""
	}
	return id.Name
}
