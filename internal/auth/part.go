package auth

import (
	"fmt"
	"slices"
	"strconv"
	"sync"

	"github.com/casbin/casbin/v3"
	"github.com/casbin/casbin/v3/model"

	"github.com/tidewire/tidewire/proto/wire"
)

// maxParts limits how many parts a policy caches. Each takes some 20 KB, and 50 µs to make.
const maxParts = 256

// part is the subset of a policy's rules that allow or deny something to one client, with the enforcer of the library
// Casbin that decides by them. Casbin takes 1 to 2 µs for each rule in every decision, and a node decides on its event
// loops, so Casbin gets only these rules. It gets no roles, because it follows a chain of at most 10 roles. The
// function Concerning resolves them beforehand.
type part struct {
	rules    []Rule
	enforcer *casbin.Enforcer
}

// parts caches the part of each principal.
type parts struct {
	mu sync.Mutex
	of map[string]*part // by principal
}

// partModel is the model for Casbin. The function meets compares permissions and subjects, because Casbin's own
// functions cannot match these wildcards. at is the index of a rule in part.rules.
const partModel = `
[request_definition]
r = right, subject
[policy_definition]
p = right, subject, eft, at
[policy_effect]
e = some(where (p.eft == allow)) && !some(where (p.eft == deny))
[matchers]
m = meets(r.right, r.subject, p.right, p.subject, p.eft)
`

// partFor returns the part of the policy that applies to the principal who.
func (p *Policy) partFor(who string) *part {
	p.parts.mu.Lock()
	defer p.parts.mu.Unlock()
	if known := p.parts.of[who]; known != nil {
		return known
	}
	made, err := newPart(Concerning(p.all, who))
	if err != nil {
		panic(fmt.Sprintf("auth: Casbin refuses the model or the checked rules of %s: %v", who, err))
	}
	// A full cache starts again empty. Parts are cheap to make, so it tracks no order of use.
	if p.parts.of == nil || len(p.parts.of) >= maxParts {
		p.parts.of = make(map[string]*part)
	}
	p.parts.of[who] = made
	return made
}

func newPart(rules []Rule) (*part, error) {
	p := &part{rules: slices.DeleteFunc(rules, func(r Rule) bool { return r.Effect == Member })}
	if len(p.rules) == 0 {
		return p, nil
	}
	m, err := model.NewModelFromString(partModel)
	if err != nil {
		return nil, err
	}
	p.enforcer, err = casbin.NewEnforcer(m)
	if err != nil {
		return nil, err
	}
	p.enforcer.AddFunction("meets", func(args ...any) (any, error) {
		var a [5]string // in the order of the matcher in partModel
		for i := range a {
			a[i], _ = args[i].(string)
		}
		return meets(Right(a[0]), a[1], Right(a[2]), a[3], Effect(a[4])), nil
	})
	var lines [][]string
	for i, r := range p.rules {
		for _, right := range r.Normal().Rights {
			for _, filter := range r.Filters() {
				lines = append(lines, []string{string(right), filter, string(r.Effect), strconv.Itoa(i)})
			}
		}
	}
	_, err = p.enforcer.AddPolicies(lines)
	return p, err
}

// includes reports whether the right in a rule includes the requested one. RightAdmin includes all rights, in an allow
// as in a deny.
func includes(inRule, requested Right) bool { return inRule == requested || inRule == RightAdmin }

// meets reports whether a rule applies to a request. An allow must cover the whole requested filter, and a deny only
// has to overlap with it. A plain subject is a filter without wildcards.
func meets(right Right, subject string, ruleRight Right, ruleSubject string, effect Effect) bool {
	if effect == Allow {
		return includes(ruleRight, right) && wire.Covers(ruleSubject, subject)
	}
	return includes(ruleRight, right) && wire.Overlap(ruleSubject, subject)
}

// decide asks Casbin whether the rules give a right to a subject or filter.
func (p *part) decide(right Right, subject string) (d Decision) {
	if p.enforcer == nil {
		return d
	}
	ok, why, err := p.enforcer.EnforceEx(string(right), subject)
	d.Allowed = ok && err == nil
	if len(why) == 4 { // the fields of the deciding policy line: right, subject, eft, at
		at, _ := strconv.Atoi(why[3]) // newPart has written it
		d.Rule = &p.rules[at]
	}
	return d
}

// filters returns the filters of the rules that have this effect on a right. It leaves out those that share no subject
// with within, which is a filter too.
func (p *part) filters(effect Effect, right Right, within string) (found []string) {
	for i := range p.rules {
		r := &p.rules[i]
		if r.Effect != effect || !slices.ContainsFunc(r.Rights, func(named Right) bool { return includes(named, right) }) {
			continue
		}
		for _, f := range r.Filters() {
			if wire.Overlap(f, within) {
				found = append(found, f)
			}
		}
	}
	return found
}
