package auth

import (
	"fmt"
	"math/rand/v2"
	"testing"
)

// A client's part of a large policy decides as the whole policy does, and names the same rule.
func TestPartDecidesAsTheWhole(t *testing.T) {
	random := rand.New(rand.NewPCG(27, 1))
	names := []string{"a", "b", "c", "d", "e", "f", "g", "h"}
	subjects := []string{">", "x.>", "x.*", "x.a", "x.b", "*.a", "y.>", "y.a.b", "y", "x"}
	pick := func(from []string) string { return from[random.IntN(len(from))] }
	for round := range 20 {
		var rules []Rule
		for i := range 60 {
			r := Rule{ID: uint64(i + 1), Effect: Allow, Who: pick(names), Rights: []Right{Rights[random.IntN(4)]}, Subject: pick(subjects)}
			switch random.IntN(12) {
			case 0:
				r.Effect = Deny
			case 1:
				r.Who = "*"
			case 2, 3:
				r = Rule{ID: r.ID, Effect: Member, Who: r.Who, Role: fmt.Sprint("role-", random.IntN(4))}
			case 4, 5:
				r.Who = fmt.Sprint("role-", random.IntN(4))
			}
			rules = append(rules, r)
		}
		p, err := NewPolicy(1, rules)
		if err != nil {
			t.Fatal(err)
		}
		whole, _ := NewPolicy(1, rules)
		whole.all = nil // so it has no parts
		for _, who := range append(names, "stranger") {
			for _, subject := range subjects {
				for _, right := range append([]Right{rightSee}, Rights...) {
					got, want := p.Decide(who, right, subject), whole.Decide(who, right, subject)
					if got.Allowed != want.Allowed || (got.Rule == nil) != (want.Rule == nil) || got.Rule != nil && got.Rule.ID != want.Rule.ID {
						t.Fatalf("round %d: %s %s %s: %+v (rule %v), the whole policy says %+v (rule %v)", round, who, right, subject, got, got.Rule, want, want.Rule)
					}
				}
			}
		}
	}
}

func BenchmarkDecide(b *testing.B) {
	for _, count := range []int{1, 10, 100, MaxRules} {
		rules := DefaultRules()
		for i := 2; i <= count; i++ {
			rules = append(rules, Rule{ID: uint64(i), Effect: Allow, Who: fmt.Sprint("client-", i), Rights: []Right{RightPublish, RightRead}, Subject: fmt.Sprintf("s%d.>", i)})
		}
		p, err := NewPolicy(1, rules)
		if err != nil {
			b.Fatal(err)
		}
		b.Run(fmt.Sprint("rules=", count), func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				p.Decide("client-2", RightPublish, "s2.a")
			}
		})
	}
}
