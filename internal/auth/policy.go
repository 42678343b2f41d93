package auth

import (
	"slices"

	"github.com/tidewire/tidewire/proto/wire"
)

// Policy decides access from a set of rules. It never changes, and is safe for concurrent use.
// The parameter "who" of its methods is a principal: the name of a client, followed by its groups.
type Policy struct {
	Version uint64
	all     []Rule
	parts   parts
}

// NewPolicy makes a policy of rules that Check accepts. It also accepts rules with a token in them, which a catalog may
// have stored.
func NewPolicy(version uint64, rules []Rule) (*Policy, error) {
	for i := range rules {
		if err := rules[i].checkForm(); err != nil {
			return nil, err
		}
	}
	return &Policy{Version: version, all: rules}, nil
}

// Decision is the answer of a policy, and why.
type Decision struct {
	Allowed bool
	Rule    *Rule // the rule that decided; nil: no rule allows it
}

// Decide returns whether the named client has the right to everything that the filter subject matches.
func (p *Policy) Decide(who string, right Right, subject string) Decision {
	return p.partFor(who).decide(right, subject)
}

// Explain decides as Decide does, but subject may end with .**, as in a rule. If a rule denies a part of the subject,
// the decision names that rule. For read on MetricsSubject, it answers as ReadsMetrics does.
func (p *Policy) Explain(who string, right Right, subject string) Decision {
	// All filters must be allowed. The result is the first refusal that names a rule, or else the last refusal.
	result := Decision{Allowed: true}
	for _, filter := range filtersOf(subject) {
		d := p.Decide(who, right, filter)
		namesFirstDeny := !d.Allowed && result.Rule == nil
		if result.Allowed || namesFirstDeny {
			result = d
		}
	}
	if result.Allowed && right == RightRead && subject == MetricsSubject && !p.ReadsMetrics(who) {
		return Decision{}
	}
	return result
}

// Sees reports whether the named client has any right to a subject that the filter matches. A right that a rule denies
// does not count.
func (p *Policy) Sees(who, filter string) bool {
	return slices.ContainsFunc(Rights, func(right Right) bool { return p.HasSome(who, right, filter) })
}

// HasSome reports whether the named client has the right to at least one subject that the filter matches.
func (p *Policy) HasSome(who string, right Right, filter string) bool {
	part := p.partFor(who)
	denied := part.filters(Deny, right, filter)
	return slices.ContainsFunc(part.filters(Allow, right, filter), func(allowed string) bool {
		return len(denied) == 0 || !covered(wire.Intersection(allowed, filter), denied)
	})
}

// Filters returns the filters of all rules about the client, each once. Two subjects that match the same of these
// filters get the same answers from Decide.
func (p *Policy) Filters(who string) (filters []string) {
	for _, r := range p.partFor(who).rules {
		filters = append(filters, r.Filters()...)
	}
	slices.Sort(filters)
	return slices.Compact(filters)
}
