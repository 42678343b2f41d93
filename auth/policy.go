package auth

import (
	"fmt"
	"slices"

	"github.com/casbin/casbin/v2"
	"github.com/casbin/casbin/v2/model"

	"github.com/tidewire/tidewire/proto/wire"
)

// rightSee is asked for by those who want to know that a stream exists. Any right to one of its subjects is enough.
const rightSee Right = "see"

// Policy decides by rules. It never changes, and is safe for concurrent use.
type Policy struct {
	Version  uint64
	rules    map[string]*Rule // by the id that Casbin knows
	enforcer *casbin.Enforcer
	all      []Rule
	parts    parts
}

// policyModel is the model for Casbin. meets compares rights and subjects, as wildcards need more than its own functions.
const policyModel = `
[request_definition]
r = who, right, subject
[policy_definition]
p = who, right, subject, eft, id
[role_definition]
g = _, _
[policy_effect]
e = some(where (p.eft == allow)) && !some(where (p.eft == deny))
[matchers]
m = (p.who == "*" || g(r.who, p.who)) && meets(r.right, r.subject, p.right, p.subject, p.eft)
`

// NewPolicy makes a policy of rules that Check accepts.
func NewPolicy(version uint64, rules []Rule) (*Policy, error) {
	m, err := model.NewModelFromString(policyModel)
	if err != nil {
		return nil, err
	}
	e, err := casbin.NewEnforcer(m)
	if err != nil {
		return nil, err
	}
	e.AddFunction("meets", func(args ...any) (any, error) {
		var a [5]string
		for i := range a {
			a[i], _ = args[i].(string)
		}
		return meets(Right(a[0]), a[1], Right(a[2]), a[3], Effect(a[4])), nil
	})
	p := &Policy{Version: version, rules: make(map[string]*Rule), enforcer: e, all: rules}
	var lines, members [][]string
	for i := range rules {
		r := &rules[i]
		if err := r.Check(); err != nil {
			return nil, err
		}
		id := fmt.Sprint(r.ID)
		p.rules[id] = r
		if r.Effect == Member {
			members = append(members, []string{r.Who, r.Role})
			continue
		}
		for _, right := range r.Rights {
			lines = append(lines, []string{r.Who, string(right), r.Subject, string(r.Effect), id})
		}
	}
	if len(lines) > 0 {
		if _, err := e.AddPolicies(lines); err != nil {
			return nil, err
		}
	}
	if len(members) > 0 {
		if _, err := e.AddGroupingPolicies(members); err != nil {
			return nil, err
		}
	}
	return p, nil
}

// meets reports whether a rule concerns a request. subject and its filter in the rule are filters; a subject is a filter without wildcards.
func meets(right Right, subject string, ruleRight Right, ruleSubject string, effect Effect) bool {
	switch {
	case right == rightSee:
		return effect == Allow && wire.Overlap(ruleSubject, subject)
	case effect == Allow:
		return (ruleRight == right || ruleRight == RightAdmin) && wire.Covers(ruleSubject, subject)
	}
	return ruleRight == right && wire.Overlap(ruleSubject, subject)
}

// Decision is the answer of a policy, and why.
type Decision struct {
	Allowed bool
	Rule    *Rule // the rule that decided; nil: no rule allows it
}

// Decide returns whether the named client has the right to everything that the filter subject matches.
func (p *Policy) Decide(who string, right Right, subject string) Decision {
	p = p.about(who)
	ok, why, err := p.enforcer.EnforceEx(who, string(right), subject)
	d := Decision{Allowed: ok && err == nil}
	if len(why) == 5 {
		d.Rule = p.rules[why[4]]
	}
	return d
}

// Sees reports whether the named client has any right to a subject that the filter matches.
func (p *Policy) Sees(who, filter string) bool { return p.Decide(who, rightSee, filter).Allowed }

// Filters returns the subjects of all rules about the client, each once. Two subjects that match the same of these filters get the same
// answers.
func (p *Policy) Filters(who string) (filters []string) {
	for _, r := range Concerning(p.all, who) {
		if r.Effect != Member {
			filters = append(filters, r.Subject)
		}
	}
	slices.Sort(filters)
	return slices.Compact(filters)
}
