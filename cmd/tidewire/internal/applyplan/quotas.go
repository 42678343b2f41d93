package applyplan

import (
	"slices"

	"github.com/tidewire/tidewire/internal/auth"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// quotas returns the steps for quotas: those that only raise limits, the other ones that set limits, and those that
// remove a quota.
func (p *planner) quotas() (raised, set, removals []Step) {
	old := map[string]*auth.Quota{}
	for _, q := range p.now.Quotas {
		old[q.Who] = &q
	}
	for _, q := range p.want.Quotas {
		step := Step{Action: Create, Thing: Thing{KindQuota, q.Who}, Quota: q}
		has := old[q.Who]
		step.Differences, _ = compare(nil, quotaFields(&q))
		delete(old, q.Who)
		if has != nil {
			step.Action = Change
			step.Differences, _ = compare(quotaFields(has), quotaFields(&q))
		}
		switch {
		case len(step.Differences) == 0:
		case has != nil && onlyRaises(has.Limits, q.Limits):
			raised = append(raised, step)
		default:
			set = append(set, step)
		}
	}
	for _, q := range p.now.Quotas {
		t := Thing{KindQuota, q.Who}
		notInFile := old[q.Who] != nil
		if notInFile && p.shouldRemove(t) {
			removals = append(removals, Step{Action: Remove, Thing: t, Quota: auth.Quota{Who: q.Who}})
		}
	}
	all := slices.Concat(raised, set, removals)
	isAdmin := len(p.now.Rules) > 0 // only an administrator sees the rules
	if len(all) > 0 && !isAdmin {
		p.refuse(all[0].Thing, "differs, but quotas need the admin permission on >: remove the section quotas, "+
			"or let an administrator apply the file")
	}
	return raised, set, removals
}

// OverQuota returns the first step that creates a stream beyond a quota of the user, and the limit at that time. It
// returns nil if there is none.
func OverQuota(steps []Step, q *adminv1.Quota) (over *Step, limit uint64) {
	used, limit := q.Used.GetStreams(), q.Limits.GetStreams()
	for i, s := range steps {
		switch {
		case s.Thing == Thing{KindQuota, q.Who}:
			limit = s.Quota.Limits[auth.Streams]
		case s.Kind == KindStream && s.Action == Remove && used > 0:
			used--
		case s.Kind == KindStream && s.Action == Create:
			used++
			if limit > 0 && used > limit {
				return &steps[i], limit
			}
		}
	}
	return nil, 0
}

// onlyRaises reports whether next has the same limits as old, and none of them is lower.
func onlyRaises(old, next auth.Amounts) bool {
	for l := range old {
		if (old[l] == 0) != (next[l] == 0) || next[l] < old[l] {
			return false
		}
	}
	return true
}
