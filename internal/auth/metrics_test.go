package auth

import "testing"

func TestReadsMetrics(t *testing.T) {
	rule := func(effect Effect, right Right, subject string) Rule {
		return Rule{Effect: effect, Who: "ann", Rights: []Right{right}, Subject: subject}
	}
	readAll, secret := rule(Allow, RightRead, ">"), rule(Deny, RightRead, "secret.>")
	for _, c := range []struct {
		rules []Rule
		want  bool
	}{
		{nil, false},
		{[]Rule{rule(Allow, RightRead, MetricsSubject)}, true},
		{[]Rule{rule(Allow, RightRead, "$SYS.>")}, true},
		{[]Rule{rule(Allow, RightPublish, MetricsSubject)}, false},
		{[]Rule{rule(Allow, RightRead, "*.*")}, false},
		{[]Rule{readAll}, true},
		{[]Rule{readAll, secret}, false},
		{[]Rule{readAll, secret, rule(Allow, RightRead, MetricsSubject)}, true},
		{[]Rule{readAll, rule(Deny, RightRead, MetricsSubject)}, false},
		{[]Rule{rule(Allow, RightAdmin, ">"), secret}, true},
	} {
		p, err := NewPolicy(1, c.rules)
		if err != nil {
			t.Fatal(err)
		}
		if got := p.ReadsMetrics("ann"); got != c.want {
			t.Errorf("%v: got %t", c.rules, got)
		}
		if got := p.Explain("ann", RightRead, MetricsSubject); got.Allowed != c.want {
			t.Errorf("%v: Explain gives %+v", c.rules, got)
		}
	}
}
