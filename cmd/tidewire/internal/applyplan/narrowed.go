package applyplan

import (
	"slices"

	"github.com/tidewire/tidewire/internal/auth"
)

// refuseWider reports a mistake if the file seems to narrow a stored ACL that would stay in force. For example, the
// cluster has "allow shop read orders.>", and the file has only "allow shop read orders.eu.>". Adding the file's
// rule would restrict nothing, because the stored rule still allows all of orders.>.
func (p *planner) refuseWider(stored auth.Rule) {
	if narrower, found := findNarrower(stored, p.want.Rules); found {
		p.refuse(Thing{Kind: KindRule, Name: RuleText(stored)},
			"is not in the file, and would stay in force although it allows more than the file's %s: "+
				"remove it with --prune or `tidewire acl rm %d`, or add it to the file",
			RuleText(narrower), stored.ID)
	}
}

// findNarrower looks in fileRules for a narrower version of the stored allow rule: an allow rule for the same
// client or role, with at least one permission that the stored rule already grants. It finds none if the file's
// rules together grant all that the stored rule does, as after a rule was widened or split.
func findNarrower(stored auth.Rule, fileRules []auth.Rule) (narrower auth.Rule, found bool) {
	if stored.Effect != auth.Allow {
		return auth.Rule{}, false
	}
	isNotAllow := func(r auth.Rule) bool { return r.Effect != auth.Allow }
	fileAllows := slices.DeleteFunc(auth.Concerning(fileRules, stored.Who), isNotAllow)
	isWithinStored := func(r auth.Rule) bool { return r.Who == stored.Who && len(coveredRights(r, stored)) > 0 }
	i := slices.IndexFunc(fileAllows, isWithinStored)
	if i < 0 {
		return auth.Rule{}, false
	}
	fileCoversStored := len(coveredRights(stored, fileAllows...)) == len(stored.Rights)
	if fileCoversStored {
		return auth.Rule{}, false
	}
	return fileAllows[i], true
}

// coveredRights returns those permissions of r that the other rules grant on all of r's subject. It ignores which
// client or role the other rules are for.
func coveredRights(r auth.Rule, others ...auth.Rule) []auth.Right {
	others = slices.Clone(others)
	for i := range others {
		others[i].Who = auth.Everyone
	}
	policy, err := auth.NewPolicy(0, others)
	if err != nil { // a rule of a newer version
		return nil
	}
	return slices.DeleteFunc(slices.Clone(r.Rights), func(right auth.Right) bool {
		return !policy.Explain(r.Who, right, r.Subject).Allowed
	})
}
