package applyplan

import (
	"slices"

	"github.com/tidewire/tidewire/internal/auth"
)

// refuseWider refuses the file if a stored rule, which the file lacks, would cancel the narrowing of one of its rules.
func (p *planner) refuseWider(stored auth.Rule) {
	if narrower, found := narrowedTo(stored, p.want.Rules); found {
		p.refuse(Thing{KindRule, RuleText(stored)}, "is not in the file, and would stay in force although it allows more than the file's %s: "+
			"remove it with --prune or `tidewire acl rm %d`, or add it to the file", RuleText(narrower), stored.ID)
	}
}

// narrowedTo returns an allow of the file that a stored allow for the same client or role covers, for at least one of
// its permissions. It finds none if the file allows all that the stored rule does, as after a rule was widened or split.
func narrowedTo(stored auth.Rule, file []auth.Rule) (narrower auth.Rule, found bool) {
	if stored.Effect != auth.Allow {
		return auth.Rule{}, false
	}
	allowed := slices.DeleteFunc(auth.Concerning(file, stored.Who), func(r auth.Rule) bool { return r.Effect != auth.Allow })
	i := slices.IndexFunc(allowed, func(r auth.Rule) bool {
		return r.Who == stored.Who && len(granted(r, stored)) > 0
	})
	if i < 0 || len(granted(stored, allowed...)) == len(stored.Rights) {
		return auth.Rule{}, false
	}
	return allowed[i], true
}

// granted returns the permissions of r that the other rules give on its entire subject, whomever they are for.
func granted(r auth.Rule, others ...auth.Rule) []auth.Right {
	others = slices.Clone(others)
	for i := range others {
		others[i].Who = auth.Everyone
	}
	policy, err := auth.NewPolicy(0, others)
	if err != nil { // a rule of a newer version
		return nil
	}
	return slices.DeleteFunc(slices.Clone(r.Rights), func(right auth.Right) bool { return !policy.Explain(r.Who, right, r.Subject).Allowed })
}
