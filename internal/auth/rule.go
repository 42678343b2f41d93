package auth

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/proto/wire"
)

// Right is what a rule allows or denies.
type Right string

// The rights.
const (
	RightPublish Right = "publish"
	RightRead    Right = "read"
	RightCreate  Right = "create" // create, change and delete streams whose subjects are all in the rule's
	// RightAdmin: everything, also in a rule that denies; with subject > also nodes, settings, rules and tokens.
	RightAdmin Right = "admin"
)

// Rights lists all rights.
var Rights = []Right{RightPublish, RightRead, RightCreate, RightAdmin}

// Effect is what a rule does.
type Effect string

// The effects.
const (
	Allow  Effect = "allow"
	Deny   Effect = "deny"   // goes before every Allow
	Member Effect = "member" // gives Who all rules of Role
)

// Everyone stands for every client in Rule.Who.
const Everyone = "*"

// Rule is one line of the policy.
type Rule struct {
	ID     uint64  `json:"id"`
	Effect Effect  `json:"effect"`
	Who    string  `json:"who"` // a client, a role, or Everyone
	Rights []Right `json:"rights,omitempty"`
	// Subject is a filter, or a.** for both a and a.>. Allow concerns requests that it covers, Deny also those that it
	// only meets.
	Subject string `json:"subject,omitempty"`
	Role    string `json:"role,omitempty"` // only for Member
}

// String returns the rule as the command line shows it.
func (r *Rule) String() string {
	if r.Effect == Member {
		return fmt.Sprintf("%s has role %s", r.Who, r.Role)
	}
	return fmt.Sprintf("%s %s %s %s", r.Effect, r.Who, JoinRights(r.Rights), r.Subject)
}

// DeniesAll reports whether the rule denies every right on every subject. That shuts out the holder of a JWT.
func (r *Rule) DeniesAll() bool {
	return r.Effect == Deny && r.Subject == ">" && slices.Contains(r.Rights, RightAdmin)
}

// JoinRights returns the rights with commas between them.
func JoinRights(rights []Right) string {
	names := make([]string, len(rights))
	for i, right := range rights {
		names[i] = string(right)
	}
	return strings.Join(names, ",")
}

// MaxRules is how many rules a policy can have.
const MaxRules = 1000

// maxName is the length of a name in bytes.
const maxName = 200

// DefaultRules are those of a new cluster: the client called admin may do everything, and nobody else anything.
func DefaultRules() []Rule {
	return []Rule{{ID: 1, Effect: Allow, Who: "admin", Rights: []Right{RightAdmin}, Subject: ">"}}
}

// ErrRule means that a rule cannot be in a policy.
var ErrRule = errors.New("invalid ACL")

// Check returns an error that unwraps to ErrRule if the rule cannot be added to a policy. The error repeats no token.
func (r *Rule) Check() error {
	if err := creds.NoToken(string(r.Effect), r.Who, r.Role, JoinRights(r.Rights), r.Subject); err != nil {
		return fmt.Errorf("%w: %w", ErrRule, err)
	}
	return r.checkForm()
}

// checkForm checks a rule as Check does, but accepts a token in it, because a stored rule may have one.
func (r *Rule) checkForm() error {
	bad := func(format string, args ...any) error {
		return fmt.Errorf("%w: %s", ErrRule, fmt.Sprintf(format, args...))
	}
	if r.Who == "" {
		return bad("it does not say whom it concerns: name a client, a role, or * for every client")
	}
	if r.Who != Everyone {
		if err := checkSpelling(r.Who); err != nil {
			return bad("%v", err)
		}
	}
	switch r.Effect {
	case Member:
		if r.Who == Everyone || r.Role == Everyone {
			return bad("a role cannot have every client as a member: give the permissions to * instead")
		}
		if r.Role == r.Who {
			return bad("%q cannot be a member of itself", r.Who)
		}
		if err := checkSpelling(r.Role); err != nil {
			return bad("the role: %v", err)
		}
		return nil
	case Allow, Deny:
	default:
		return bad("effect %q is not allow, deny or member", r.Effect)
	}
	if len(r.Rights) == 0 {
		return bad("it names no permission: give publish, read, create or admin")
	}
	for _, right := range r.Rights {
		if !slices.Contains(Rights, right) {
			return bad("%q is not a permission: give publish, read, create or admin", right)
		}
	}
	if strings.HasSuffix(r.Subject, ">"+andBelow) {
		return bad("subject %q has something after >: end it with either > or **", r.Subject)
	}
	for _, filter := range r.Filters() {
		if err := wire.ValidFilter(filter); err != nil {
			return bad("%v", err)
		}
	}
	return nil
}

// checkName returns an error if a client or role cannot get this name. The error repeats no token.
func checkName(name string) error { return cmp.Or(creds.NoToken(name), checkSpelling(name)) }

// checkSpelling accepts every name that a certificate can have (creds.HolderOf), except those with a *.
func checkSpelling(name string) error {
	switch {
	case name == "":
		return errors.New("a name is empty")
	case len(name) > maxName:
		return fmt.Errorf("a name has %d bytes, and the limit is %d", len(name), maxName)
	case strings.Contains(name, "*"):
		return fmt.Errorf(
			"%q cannot be a name: * stands for every client only if it is alone; to give a permission to several clients, give it to a role",
			name)
	case !utf8.ValidString(name) ||
		strings.ContainsFunc(name, func(r rune) bool { return r <= ' ' || r == ',' || r == 0x7f }):
		return fmt.Errorf("%q cannot be a name: it has spaces, commas or control characters%s", name, escapeAdvice(name))
	}
	return nil
}

// Normal returns the rule without ID, with each right once, and without the fields that its effect does not use.
func (r *Rule) Normal() Rule {
	n := Rule{Effect: r.Effect, Who: r.Who}
	if r.Effect == Member {
		n.Role = r.Role
		return n
	}
	n.Subject = r.Subject
	for _, right := range Rights {
		if slices.Contains(r.Rights, right) {
			n.Rights = append(n.Rights, right)
		}
	}
	return n
}

// Same reports whether two normal rules say the same. Their ids may differ.
func (r *Rule) Same(other *Rule) bool {
	return r.Effect == other.Effect && r.Who == other.Who && r.Role == other.Role && r.Subject == other.Subject &&
		slices.Equal(r.Rights, other.Rights)
}

// roles says which roles each name has directly.
type roles map[string][]string

func rolesIn(rules []Rule) roles {
	all := roles{}
	for i := range rules {
		if r := &rules[i]; r.Effect == Member {
			all[r.Who] = append(all[r.Who], r.Role)
		}
	}
	return all
}

// of returns the names in the principal who, Everyone and all their roles, also the roles of these roles.
func (all roles) of(who string) []string {
	names := strings.Split(who, nameSeparator)
	seen := map[string]bool{Everyone: true}
	for _, name := range names {
		seen[name] = true
	}
	for i := 0; i < len(names); i++ {
		for _, role := range all[names[i]] {
			if !seen[role] {
				seen[role] = true
				names = append(names, role)
			}
		}
	}
	if who != Everyone {
		names = append(names, Everyone)
	}
	return names
}

// Concerning returns the rules that concern a principal or role, in their order: its own, those of its roles, and those
// for Everyone. Denies also count if they concern another spelling of an issuer's name, or a group that Shorten has
// left out.
func Concerning(rules []Rule, who string) (found []Rule) {
	all := rolesIn(rules)
	exact := all.of(who)
	anySpelling := all.of(strings.Join(append(digestedNames(rules, who), WithSpellings(rules, who)), nameSeparator))
	slices.Sort(exact)
	slices.Sort(anySpelling)
	for _, r := range rules {
		names := exact
		if r.Effect == Deny {
			names = anySpelling
		}
		if _, concerns := slices.BinarySearch(names, r.Who); concerns {
			found = append(found, r)
		}
	}
	return found
}

// Administered reports whether there is a name with which a client may change the rules. Rules without such a name
// would lock everybody out.
//
// The catalog refuses changes by this function and by Administers. All nodes must come to the same result, so a change
// of these functions needs a new format of the catalog.
func Administered(rules []Rule) bool {
	a := administrators(rules)
	for who := range a.allowed {
		if a.has(who) {
			return true
		}
	}
	return false
}

// AdministeredLocally is Administered for the names that the cluster's own certificates and tokens can have.
func AdministeredLocally(rules []Rule) bool {
	return slices.ContainsFunc(Administrators(rules), func(name string) bool {
		return name == Everyone || creds.ValidName(name) == nil
	})
}

// Administers reports whether a principal may change the rules.
func Administers(rules []Rule, who string) bool { return administrators(rules).has(who) }

// Administrators returns the names with which a client may change the rules, sorted. Some may be roles, which are names
// like those of clients. Everyone stands for all others.
func Administrators(rules []Rule) (names []string) {
	a := administrators(rules)
	for i := range rules {
		if who := rules[i].Who; a.has(who) {
			names = append(names, who)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// admins says who may change the rules.
type admins struct {
	roles
	allowed, denied map[string]bool // by Rule.Who
}

func administrators(rules []Rule) admins {
	a := admins{roles: rolesIn(rules), allowed: map[string]bool{}, denied: map[string]bool{}}
	for i := range rules {
		switch r := &rules[i]; {
		case !slices.Contains(r.Rights, RightAdmin):
		case r.Effect == Deny:
			a.denied[r.Who] = true
		case r.Effect == Allow && r.Subject == ">":
			a.allowed[r.Who] = true
		}
	}
	return a
}

func (a admins) has(who string) bool {
	names := a.of(who)
	return slices.ContainsFunc(names, func(name string) bool { return a.allowed[name] }) &&
		!slices.ContainsFunc(names, func(name string) bool { return a.denied[name] })
}
