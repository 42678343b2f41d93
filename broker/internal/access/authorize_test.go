package access

import (
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
)

// An expired token is like a revoked one.
func TestExpiredToken(t *testing.T) {
	now := time.Now()
	a := &catalog.Access{Tokens: []catalog.Token{{ID: "a", Expires: now.UnixMilli()}}}
	for id, valid := range map[string]bool{"": true, "a": false, "b": false} {
		if err := checkValid(a, &auth.Identity{Token: id}, now); (err == nil) != valid {
			t.Errorf("%q: %v", id, err)
		}
	}
	if err := checkValid(a, &auth.Identity{Token: "a"}, now.Add(-time.Millisecond)); err != nil {
		t.Error(err)
	}
}

// A refusal names the rule that denies, because no rule that allows would help.
func TestRefusalNamesTheRule(t *testing.T) {
	policy, err := auth.NewPolicy(1, []auth.Rule{
		{ID: 1, Effect: auth.Allow, Who: "ann", Rights: []auth.Right{auth.RightRead}, Subject: "orders.>"},
		{ID: 7, Effect: auth.Deny, Who: "*", Rights: []auth.Right{auth.RightRead}, Subject: "orders.secret"}})
	if err != nil {
		t.Fatal(err)
	}
	known := new(Answers)
	known.resetIfStale(&Rules{policy: policy}, "ann")
	for subject, advice := range map[string]string{"orders.secret": "`tidewire acl rm 7`", "orders.*": "`tidewire acl rm 7`", "users": "`tidewire acl allow`"} {
		if err := known.decide(&auth.Identity{Name: "ann"}, auth.Read, "", []string{subject}); err == nil || !strings.Contains(err.Error(), advice) {
			t.Errorf("%s: %v, want %s", subject, err, advice)
		}
	}
}

func TestRefusalNamesOneRuleForAStream(t *testing.T) {
	policy, _ := auth.NewPolicy(1, nil)
	known := new(Answers)
	known.resetIfStale(&Rules{policy: policy}, "ann")
	err := known.decide(&auth.Identity{Name: "ann"}, auth.CreateStream, "orders", NewSubjects("orders", nil))
	if err == nil || !strings.Contains(err.Error(), "the permission create on orders.**,") {
		t.Error(err)
	}
}

// The remembered answers are those of the policy, whatever the rules are.
func TestAnswersAreThoseOfThePolicy(t *testing.T) {
	random := rand.New(rand.NewPCG(27, 2))
	pick := func(from ...string) string { return from[random.IntN(len(from))] }
	subjects := []string{">", "x.>", "x.*", "*.a", "x.a", "x.b", "y", "y.>", "y.a.b", "*.*.b", "x.a.b"}
	for range 50 {
		var rules []auth.Rule
		for i := range 1 + random.IntN(8) {
			rules = append(rules, auth.Rule{ID: uint64(i + 1), Effect: auth.Effect(pick("allow", "allow", "deny")), Who: pick("*", "ann", "bob"),
				Rights: []auth.Right{auth.Rights[random.IntN(len(auth.Rights))]}, Subject: pick(subjects...)})
		}
		policy, err := auth.NewPolicy(1, rules)
		if err != nil {
			t.Fatal(err)
		}
		known := new(Answers)
		known.resetIfStale(&Rules{policy: policy}, "ann")
		for _, subject := range subjects {
			for _, right := range auth.Rights {
				if got, want := known.allows(right, subject), policy.Decide("ann", right, subject).Allowed; got != want {
					t.Fatalf("%s %s: %t, the policy says %t: %v", right, subject, got, want, rules)
				}
			}
			if got, want := known.allows(anyRight, subject), policy.Sees("ann", subject); got != want {
				t.Fatalf("any right to %s: %t, the policy says %t: %v", subject, got, want, rules)
			}
		}
	}
}
