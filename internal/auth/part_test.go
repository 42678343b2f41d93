package auth

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/proto/wire"
)

// A client's part of a large policy decides as the rules say for each single subject.
func TestPartDecidesAsTheRulesSay(t *testing.T) {
	random := rand.New(rand.NewPCG(27, 1))
	names := []string{"a", "b", "c", "d", "e", "f", "g", "h"}
	subjects := []string{"x.**", ">", "x.*.>", "x.>", "x.*", "x.a", "x.b", "*.a", "y.>", "y.a.b", "y", "x"}
	single := strings.Fields("x y z x.a x.b x.z y.a y.z z.a z.z x.a.z x.z.z y.a.b y.z.z z.z.z") // one of each kind that the filters tell apart
	pick := func(from []string) string { return from[random.IntN(len(from))] }
	for round := range 10 {
		var rules []Rule
		for i := range 60 {
			r := Rule{ID: uint64(i + 1), Effect: Allow, Who: pick(names), Rights: []Right{Rights[random.IntN(4)]}, Subject: pick(subjects)}
			switch random.IntN(12) {
			case 0, 6, 7:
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
		for _, who := range append(names, "stranger") {
			concerning := Concerning(rules, who)
			has := func(right Right, subject string) bool {
				says := func(effect Effect) bool {
					return slices.ContainsFunc(concerning, func(r Rule) bool {
						return r.Effect == effect && (r.Rights[0] == right || r.Rights[0] == RightAdmin) &&
							slices.ContainsFunc(r.Filters(), func(f string) bool { return wire.Match(f, subject) })
					})
				}
				return says(Allow) && !says(Deny)
			}
			var some []string // the client has a right to these
			for _, subject := range single {
				for _, right := range Rights {
					if got := p.Decide(who, right, subject); got.Allowed != has(right, subject) {
						t.Fatalf("round %d: %s %s %s: allowed %t by rule %v", round, who, right, subject, got.Allowed, got.Rule)
					} else if got.Allowed {
						some = append(some, subject)
					}
				}
			}
			for _, filter := range subjects[1:] {
				if got := p.Sees(who, filter); got != slices.ContainsFunc(some, func(s string) bool { return wire.Match(filter, s) }) {
					t.Fatalf("round %d: %s sees %s: %t, with rights to %q", round, who, filter, got, some)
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
