package auth

import (
	"slices"
	"strings"

	"github.com/tidewire/tidewire/proto/wire"
)

// andBelow ends the subject of a rule that concerns a subject and all below it: a.** stands for a and a.>. No filter
// ends like this.
const andBelow = ".**"

// filtersOf returns the filters that the subject of a rule stands for.
func filtersOf(subject string) []string {
	if top, ok := strings.CutSuffix(subject, andBelow); ok {
		return []string{top, top + ".>"}
	}
	return []string{subject}
}

// Filters returns the filters that the rule concerns: one, or two if its subject ends with .**. A rule for a member has
// none.
func (r *Rule) Filters() []string {
	if r.Effect == Member {
		return nil
	}
	return filtersOf(r.Subject)
}

// SubjectFor returns the subject to write in a rule for one filter of a list. That is the filter itself, unless the list
// has both a and a.>: then it is a.** for either.
func SubjectFor(filter string, all []string) string {
	if top := strings.TrimSuffix(filter, ".>"); slices.Contains(all, top) && slices.Contains(all, top+".>") {
		return top + andBelow
	}
	return filter
}

// covered reports whether each subject that filter matches is matched by one of the others.
func covered(filter string, others []string) bool {
	if slices.ContainsFunc(others, func(other string) bool { return wire.Covers(other, filter) }) {
		return true
	}
	// Several longer filters can cover an open-ended one together, as a.* and a.*.> cover a.>. So split the filter into
	// those two halves, and check each. The recursion ends when the filter is as long as the longest other one.
	prefix, openEnded := strings.CutSuffix(filter, ">")
	longer := func(other string) bool { return strings.Count(other, ".") > strings.Count(filter, ".") }
	if !openEnded || !slices.ContainsFunc(others, longer) {
		return false
	}
	return covered(prefix+"*", others) && covered(prefix+"*.>", others)
}
