package recorder

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/catalog/streamsettings"
	"github.com/tidewire/tidewire/internal/timeline"
)

// accessEvents returns the events for the changes of ACLs, tokens, revoked certificates and quotas between two states.
func accessEvents(before, after *catalog.State) (all []timeline.Event) {
	was, is := before.CurrentAccess(), after.CurrentAccess()
	if was == is {
		return nil
	}
	ruleID := func(r auth.Rule) uint64 { return r.ID }
	tokenID := func(t catalog.Token) string { return t.ID }
	for _, r := range without(is.Rules, was.Rules, ruleID) {
		all = append(all, ruleEvent(timeline.ACLAdded, &r, "rm", fmt.Sprint(r.ID)))
	}
	for _, r := range without(was.Rules, is.Rules, ruleID) {
		if r.Effect == auth.Member {
			all = append(all, ruleEvent(timeline.ACLRemoved, &r, "member", r.Who, r.Role))
		} else {
			all = append(all, ruleEvent(timeline.ACLRemoved, &r, string(r.Effect), r.Who,
				auth.JoinRights(r.Rights), r.Subject))
		}
	}
	created := without(is.Tokens, was.Tokens, tokenID)
	for _, t := range created {
		all = append(all, timeline.Event{
			Kind:   timeline.TokenCreated,
			Name:   t.ID,
			Detail: "for " + cmp.Or(t.Name, "new nodes"),
		})
	}
	if len(created) == 0 { // tokens that disappear when one is created have expired, and were not revoked
		for _, t := range without(was.Tokens, is.Tokens, tokenID) {
			all = append(all, timeline.Event{
				Kind:   timeline.TokenRevoked,
				Name:   t.ID,
				Holder: t.Name,
				Detail: "of " + cmp.Or(t.Name, "new nodes"),
			})
		}
	}
	for _, r := range without(is.Revoked, was.Revoked, func(r catalog.Revocation) string { return r.Key }) {
		e := timeline.Event{Kind: timeline.CertificateRevoked, Name: r.Key, Holder: r.Name}
		if r.Name != "" {
			e.Detail = "of " + r.Name
		}
		all = append(all, e)
	}
	return append(all, quotaEvents(was.Quotas, is.Quotas)...)
}

// without returns the elements of all whose key is not in others.
func without[T any, K comparable](all, others []T, key func(T) K) []T {
	has := make(map[K]bool, len(others))
	for _, other := range others {
		has[key(other)] = true
	}
	return slices.DeleteFunc(slices.Clone(all), func(one T) bool { return has[key(one)] })
}

func detailOf(r *auth.Rule) string { return "(" + r.String() + ")" }

// ruleEvent returns the event for an ACL. undo has the arguments of the `tidewire acl` command that reverts the change.
func ruleEvent(kind timeline.Kind, r *auth.Rule, undo ...string) timeline.Event {
	e := timeline.Event{Kind: kind, Name: fmt.Sprint(r.ID), Detail: detailOf(r)}
	e.Grants = kind == timeline.ACLAdded && r.Effect != auth.Deny
	if !slices.ContainsFunc(undo, looksLikeFlag) {
		e.Undo = append([]string{"acl"}, undo...)
	}
	if r.Effect == auth.Member {
		e.Holder = r.Role
	} else {
		e.Filters = r.Filters()
	}
	return e
}

// quotaEvents returns an event for each quota whose limits differ.
func quotaEvents(before, after []auth.Quota) (all []timeline.Event) {
	limits := make(map[string][2]auth.Amounts) // by holder: before and after
	for side, quotas := range [][]auth.Quota{before, after} {
		for _, q := range quotas {
			both := limits[q.Who]
			both[side] = q.Limits
			limits[q.Who] = both
		}
	}
	for who, both := range limits {
		if both[0] == both[1] {
			continue
		}
		e := timeline.Event{
			Kind:    timeline.QuotaChanged,
			Name:    who,
			Holder:  who,
			Undo:    []string{"quota", "set", who},
			Changes: timeline.Differences(valuesOfQuota(both[0]), valuesOfQuota(both[1])),
		}
		for _, c := range e.Changes {
			e.Undo = append(e.Undo, "--"+strings.ReplaceAll(c.Field, "_", "-"), cmp.Or(c.Before, "none"))
		}
		all = append(all, e)
	}
	return all
}

func valuesOfQuota(limits auth.Amounts) map[string]string {
	values := make(map[string]string)
	for l, n := range limits {
		name := auth.Limit(l).String()
		unit := streamsettings.Count
		if strings.HasSuffix(name, "_bytes") {
			unit = streamsettings.Bytes
		}
		values[name] = valueOf(unit, n)
	}
	return values
}
