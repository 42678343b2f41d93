package applyplan

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/internal/auth"
)

// rules returns the steps that make the cluster's ACLs match the file, in a safe order. If there is no such order,
// or if the result would lock the user out, it adds a mistake instead.
func (p *planner) rules() (steps []Step) {
	if !p.want.Has[KindRule] {
		return nil
	}
	if len(p.now.Rules) == 0 {
		p.mistakes = append(p.mistakes,
			"rules need the admin permission on >: remove the section rules, or let an administrator apply the file")
		return nil
	}
	next := slices.Clone(p.want.Rules) // the cluster's rules after all steps
	had := map[string]bool{}
	wanted := map[string]bool{}
	for _, r := range p.want.Rules {
		wanted[RuleText(r)] = true
	}
	banned := bannedNames(p.now.Rules)
	for _, r := range p.now.Rules {
		t := Thing{Kind: KindRule, Name: RuleText(r)}
		had[t.Name] = true
		switch {
		case wanted[t.Name]: // next has it already
		case shutsOut(r, banned, p.now.Rules):
			next = append(next, r)
			p.notes = append(p.notes, fmt.Sprintf(
				"%s stays, because it shuts out the user of an issuer: `tidewire acl rm %d` lifts that", t, r.ID))
		case p.shouldRemove(t):
			steps = append(steps, Step{Action: Remove, Thing: t, Rule: r})
		default:
			next = append(next, r)
			p.refuseWider(r)
		}
	}
	for _, r := range p.want.Rules {
		t := Thing{Kind: KindRule, Name: RuleText(r)}
		if !had[t.Name] {
			steps = append(steps, Step{Action: Create, Thing: t, Rule: r})
		}
	}
	var mistake string
	switch {
	case len(steps) == 0:
		return nil
	case len(next) > auth.MaxRules:
		mistake = fmt.Sprintf("there would be %d rules, and the limit is %d: "+
			"give a permission to a role instead of to each client", len(next), auth.MaxRules)
	case !auth.Administered(next):
		mistake = "with these rules nobody could change the rules any more: allow somebody admin on >, and do not deny it"
	case p.now.User != "" && !p.now.administers(next):
		mistake = fmt.Sprintf("with these rules you, %s, could not change the rules any more: "+
			"keep your admin permission on >, or let another administrator apply the file", auth.NameIn(p.now.User))
	case p.now.OfIssuer && !auth.AdministeredLocally(next):
		mistake = "with these rules only the users of issuers could change the rules: " +
			"keep an administrator for whom `tidewire cert client` can make a certificate"
	default:
		if ordered, ok := orderRules(steps, p.now.Rules, next, p.now.acceptsRules); ok {
			return ordered
		}
		mistake = "in every order that was tried, these changes of rules give a client too many permissions " +
			"for a moment, lock you out, or need too many rules: apply them in two parts"
	}
	p.mistakes = append(p.mistakes, mistake)
	return nil
}

// acceptsRules reports whether the catalog would accept a change by the user that results in these rules.
func (s *State) acceptsRules(rules []auth.Rule) bool {
	keepsUser := s.User == "" || s.administers(rules)
	return keepsUser && auth.Administered(rules) && (!s.OfIssuer || auth.AdministeredLocally(rules))
}

// administers reports whether these rules let the user change them. It also checks the other spellings of the user's
// names, because a deny may use one of them.
func (s *State) administers(rules []auth.Rule) bool {
	return auth.Administers(rules, s.User) && auth.Administers(rules, auth.WithSpellings(rules, s.User))
}

// bannedNames returns the clients and roles that a rule denies everything, directly or through a role.
func bannedNames(rules []auth.Rule) map[string]bool {
	banned := map[string]bool{}
	for _, r := range rules {
		if r.DeniesAll() {
			for _, name := range auth.Holders(rules, r.Who) {
				banned[name] = true
			}
		}
	}
	return banned
}

// shutsOut reports whether r bans a user or group of a token issuer: by denying it everything, or by making it a member
// of a banned role. Such names have a prefix with a colon. An operator adds this rule in an emergency and not to the
// file, so the next apply must not remove it.
func shutsOut(r auth.Rule, banned map[string]bool, rules []auth.Rule) bool {
	bans := r.DeniesAll() || (r.Effect == auth.Member && banned[r.Role])
	return bans && slices.ContainsFunc(auth.Holders(rules, r.Who), func(name string) bool {
		_, rest, prefixed := strings.Cut(name, ":")
		return prefixed && !strings.HasPrefix(rest, "//") // a certificate may have a URI as its name
	})
}

// orderRules orders the steps that turn the rules old into next. The admin API changes one rule at a time, so
// clients see each intermediate state. Each such state must pass accepted, and must give no client a permission
// that both old and next refuse. If possible, each client also keeps the permissions that both grant. ok is false
// if orderRules finds no such order.
//
// No fixed order works, because a role brings both allow and deny rules. So orderRules is greedy: it tries each
// remaining step, and takes the first that is safe.
func orderRules(steps []Step, old, next []auth.Rule, accepted func([]auth.Rule) bool) (ordered []Step, ok bool) {
	// The order in which the steps are tried: create deny, member and allow rules, then remove member, allow and deny
	// rules.
	rank := func(s Step) int {
		i := slices.Index([]auth.Effect{auth.Deny, auth.Member, auth.Allow}, s.Rule.Effect)
		if s.Action == Remove {
			return 3 + (i+2)%3 // member: 3, allow: 4, deny: 5
		}
		return i
	}
	slices.SortStableFunc(steps, func(a, b Step) int { return cmp.Compare(rank(a), rank(b)) })
	t := &transition{old: old, next: next, both: slices.Concat(old, next), ends: map[string][2]grants{}}
	rules := old
	for len(steps) > 0 {
		best := -1 // the first step that changes no permission, or else the first that only narrows some
		for i := range steps {
			after := steps[i].applyTo(rules)
			if len(after) > auth.MaxRules || !accepted(after) {
				continue
			}
			wider, narrower := t.judge(after, steps[i].Rule.Who)
			if !wider && (best < 0 || !narrower) {
				best = i
			}
			if !wider && !narrower {
				break
			}
		}
		if best < 0 {
			return nil, false
		}
		rules = steps[best].applyTo(rules)
		ordered = append(ordered, steps[best])
		steps = slices.Delete(steps, best, best+1)
	}
	return ordered, true
}

// applyTo returns the rules after the step.
func (s *Step) applyTo(rules []auth.Rule) []auth.Rule {
	if s.Action == Create {
		return append(slices.Clip(rules), s.Rule)
	}
	return slices.DeleteFunc(slices.Clone(rules), func(r auth.Rule) bool { return r.Same(&s.Rule) })
}

// transition compares intermediate states with the rules before and after all steps.
type transition struct {
	old, next, both []auth.Rule
	ends            map[string][2]grants // a cache: the grants of each name under old and under next
}

// judge reports whether rules may give a client or role more permissions than both old and next do (wider), or
// fewer (narrower). It checks the names that a rule about who affects. It compares subjects only as strings, so it
// can give a false alarm.
func (t *transition) judge(rules []auth.Rule, who string) (wider, narrower bool) {
	names := append(auth.Holders(t.both, who), who)
	if who == auth.Everyone {
		for _, r := range t.both {
			names = append(names, r.Who)
		}
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		if _, known := t.ends[name]; !known {
			t.ends[name] = [2]grants{grantsOf(t.old, name), grantsOf(t.next, name)}
		}
		old := t.ends[name][0]
		next := t.ends[name][1]
		now := grantsOf(rules, name)

		// An allow is safe if old or next has it too, and all denies of that state are in force.
		deniesOld := isSubset(old.denied, now.denied)
		deniesNext := isSubset(next.denied, now.denied)
		for g := range now.allowed {
			safeAsOld := old.allowed[g] && deniesOld
			safeAsNext := next.allowed[g] && deniesNext
			if !safeAsOld && !safeAsNext {
				wider = true
			}
		}
		for g := range now.denied {
			if !old.denied[g] && !next.denied[g] {
				narrower = true
			}
		}
		if !isSubset(old.allowed, now.allowed) && !isSubset(next.allowed, now.allowed) {
			narrower = true
		}
	}
	return wider, narrower
}

// grant is one permission on one subject.
type grant struct {
	right   auth.Right
	subject string
}

// grants is what the rules that concern a name allow and deny.
type grants struct{ allowed, denied map[grant]bool }

func grantsOf(rules []auth.Rule, name string) grants {
	g := grants{allowed: map[grant]bool{}, denied: map[grant]bool{}}
	for _, r := range auth.Concerning(rules, name) {
		into := g.allowed
		if r.Effect == auth.Deny {
			into = g.denied
		}
		for _, right := range r.Rights {
			into[grant{right: right, subject: r.Subject}] = true
		}
	}
	return g
}

// isSubset reports whether every grant in some is also in all.
func isSubset(some, all map[grant]bool) bool {
	for g := range some {
		if !all[g] {
			return false
		}
	}
	return true
}
