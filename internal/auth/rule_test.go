package auth

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/internal/auth/creds"
)

func rule(effect Effect, who string, right Right, subject string) Rule {
	return Rule{Effect: effect, Who: who, Rights: []Right{right}, Subject: subject}
}

func policyOf(t *testing.T, rules ...Rule) *Policy {
	t.Helper()
	for i := range rules {
		rules[i].ID = uint64(i + 1)
	}
	p, err := NewPolicy(1, rules)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestDenyingAdminDeniesEverything(t *testing.T) {
	p := policyOf(t, rule(Allow, "bob", RightAdmin, ">"), rule(Allow, "bob", RightRead, "a.x"), rule(Deny, "bob", RightAdmin, "a.**"))
	for _, right := range Rights {
		if p.Decide("bob", right, "a").Allowed || p.Decide("bob", right, "a.x").Allowed || !p.Decide("bob", right, "b").Allowed {
			t.Errorf("the rule does not deny %s on just its subjects", right)
		}
	}
	if p.Sees("bob", "a") || p.Sees("bob", "a.>") || !p.Sees("bob", "*.x") {
		t.Error("bob does not see just the filters in which he has a right left")
	}
}

func TestRolesAtAnyDepth(t *testing.T) {
	const depth = 500
	last := fmt.Sprint("r", depth)
	rules := []Rule{rule(Allow, last, RightPublish, "a"), rule(Allow, "r0", RightRead, ">"), rule(Deny, last, RightRead, "pay"), {Effect: Member, Who: last, Role: "r0"}}
	for i := range depth {
		rules = append(rules, Rule{Effect: Member, Who: fmt.Sprint("r", i), Role: fmt.Sprint("r", i+1)})
	}
	p := policyOf(t, rules...)
	for _, who := range []string{"r0", "r7", last} {
		if !p.Decide(who, RightPublish, "a").Allowed || !p.Decide(who, RightRead, "a").Allowed || p.Decide(who, RightRead, "pay").Allowed {
			t.Errorf("%s lacks the rules of a role in its circle", who)
		}
	}
}

func TestSubjectAndAllBelow(t *testing.T) {
	p := policyOf(t, rule(Allow, "ann", RightRead, "a.**"), rule(Allow, "ann", RightRead, "b.>"), rule(Deny, "ann", RightRead, "c.x"))
	for subject, want := range map[string]string{"a": "true 1", "a.>": "true 1", "a.x.y": "true 1", "a.**": "true 1", "a.x.**": "true 1",
		"ab": "false 0", "*": "false 0", "b.**": "false 0", "c.**": "false 3"} {
		d, id := p.Explain("ann", RightRead, subject), uint64(0)
		if d.Rule != nil {
			id = d.Rule.ID
		}
		if got := fmt.Sprint(d.Allowed, id); got != want {
			t.Errorf("%s: allowed and rule are %s, want %s", subject, got, want)
		}
	}
	for _, subject := range []string{"**", ".**", "a**", "a.**.b", "a.>.**", ">.**", "a.**.**"} {
		if r := rule(Allow, "ann", RightRead, subject); !errors.Is(r.Check(), ErrRule) {
			t.Errorf("a rule can have the subject %s", subject)
		}
	}
}

func TestTokenIsNoName(t *testing.T) {
	token := creds.NewToken(creds.Fingerprint{})
	for _, text := range []string{token.String(), token.String()[1:] + " ", token.Credentials()} {
		errs := []error{creds.ValidName(text), (&Quota{Who: text, Limits: Amounts{1}}).Check()}
		for _, r := range []Rule{rule(Allow, text, RightRead, "a"), rule(Deny, "ann", Right(text), "a"), rule(Allow, "ann", RightRead, text), {Effect: Member, Who: "ann", Role: text}} {
			errs = append(errs, r.Check())
		}
		for i, err := range errs {
			if err == nil || strings.Contains(err.Error(), token.Secret) {
				t.Errorf("check %d: %v", i, err)
			}
		}
	}
	policyOf(t, rule(Allow, token.String(), RightRead, "a")) // a stored rule loads
	if r := rule(Allow, "DEVICEABCDEFGHIJKLMNOPQRSTUVWXYZ", RightRead, "a"); r.Check() != nil {
		t.Error("a serial number counts as a token")
	}
}
