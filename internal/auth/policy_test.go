package auth

import (
	"slices"
	"testing"
)

func TestPolicyDecides(t *testing.T) {
	p, err := NewPolicy(1, []Rule{
		{ID: 1, Effect: Allow, Who: "admin", Rights: []Right{RightAdmin}, Subject: ">"},
		{ID: 2, Effect: Allow, Who: "readers", Rights: []Right{RightRead}, Subject: "orders.>"},
		{ID: 3, Effect: Member, Who: "alice", Role: "readers"},
		{ID: 4, Effect: Deny, Who: "*", Rights: []Right{RightRead}, Subject: "orders.secret.>"},
		{ID: 5, Effect: Allow, Who: "shop", Rights: []Right{RightPublish, RightCreate}, Subject: "orders.eu.*"},
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		who     string
		right   Right
		subject string
		allowed bool
		rule    uint64 // 0: none
	}{
		{"alice", RightRead, "orders.eu.new", true, 2},
		{"alice", RightRead, "orders.eu.>", true, 2},
		{"alice", RightRead, "orders.>", false, 4}, // it would include orders.secret.>
		{"alice", RightRead, ">", false, 4},
		{"alice", RightRead, "orders.secret.x", false, 4},
		{"alice", RightPublish, "orders.eu.new", false, 0},
		{"bob", RightRead, "orders.eu.new", false, 0},
		{"shop", RightPublish, "orders.eu.new", true, 5},
		{"shop", RightPublish, "orders.eu.new.more", false, 0},
		{"shop", RightPublish, "orders.eu.>", false, 0},
		{"shop", RightCreate, "orders.eu.*", true, 5},
		{"admin", RightPublish, "anything", true, 1},
		{"admin", RightAdmin, ">", true, 1},
		{"admin", RightRead, "orders.secret.x", false, 4},
	} {
		d := p.Decide(c.who, c.right, c.subject)
		var rule uint64
		if d.Rule != nil {
			rule = d.Rule.ID
		}
		if d.Allowed != c.allowed || rule != c.rule {
			t.Errorf("%s %s %s: allowed %t by rule %d, want %t by %d", c.who, c.right, c.subject, d.Allowed, rule, c.allowed, c.rule)
		}
	}
	if !p.Sees("alice", "orders.>") || !p.Sees("shop", "orders.>") || p.Sees("bob", "orders.>") || p.Sees("alice", "billing.>") {
		t.Error("Sees is wrong")
	}
	for who, want := range map[string][]string{
		"alice": {"orders.>", "orders.secret.>"}, // her role's, and that for everybody
		"shop":  {"orders.eu.*", "orders.secret.>"},
		"bob":   {"orders.secret.>"},
	} {
		if got := p.Filters(who); !slices.Equal(got, want) {
			t.Errorf("filters for %s: %q", who, got)
		}
	}
}

func TestAdministrators(t *testing.T) {
	admin := Rule{Effect: Allow, Who: "ops", Rights: []Right{RightRead, RightAdmin}, Subject: ">"}
	member := func(who, role string) Rule { return Rule{Effect: Member, Who: who, Role: role} }
	denied := Rule{Effect: Deny, Who: "eu", Rights: []Right{RightAdmin}, Subject: "x"}
	for name, c := range map[string]struct {
		rules       []Rule
		administers []string // of ops, eu, alice and bob
	}{
		"no rule":               {nil, nil},
		"a role":                {[]Rule{admin, member("alice", "eu"), member("eu", "ops")}, []string{"ops", "eu", "alice"}},
		"a role that is denied": {[]Rule{admin, member("alice", "eu"), member("eu", "ops"), denied}, []string{"ops"}},
		"roles in a circle":     {[]Rule{admin, member("ops", "eu"), member("eu", "ops")}, []string{"ops", "eu"}},
		"a part of the cluster": {[]Rule{{Effect: Allow, Who: "ops", Rights: []Right{RightAdmin}, Subject: "x.>"}}, nil},
		"everybody":             {[]Rule{{Effect: Allow, Who: Everyone, Rights: []Right{RightAdmin}, Subject: ">"}}, []string{"ops", "eu", "alice", "bob"}},
	} {
		if got := Administered(c.rules); got != (len(c.administers) > 0) {
			t.Errorf("%s: administered %t", name, got)
		}
		for _, who := range []string{"ops", "eu", "alice", "bob"} {
			if got := Administers(c.rules, who); got != slices.Contains(c.administers, who) {
				t.Errorf("%s: %s administers: %t", name, who, got)
			}
		}
	}
}
