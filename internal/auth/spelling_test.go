package auth

import (
	"slices"
	"testing"
)

func TestOnlyDeniesIgnoreCase(t *testing.T) {
	read := func(effect Effect, who, subject string) Rule {
		return Rule{Effect: effect, Who: who, Rights: []Right{RightRead}, Subject: subject}
	}
	p, err := NewPolicy(1, []Rule{
		read(Allow, Everyone, "open.>"),
		read(Allow, "corp:ann@example.org", "own"),
		read(Deny, "corp:ann@example.org", "open.user"),
		read(Deny, "corp:group:οδός", "open.group"),
		{Effect: Member, Who: "corp:group:temps", Role: "guests"},
		{Effect: Member, Who: "guests", Role: "outsiders"},
		read(Allow, "outsiders", "lobby"),
		read(Deny, "outsiders", "open.role"),
		read(Deny, "shop", "open.local"),
		read(Deny, "spiffe://example.org/shop", "open.local"),
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		who, subject string
		allowed      bool
	}{
		{"corp:ann@example.org", "own", true},
		{"corp:Ann@Example.org", "own", false},
		{"corp:Ann@Example.org", "open.user", false},
		{"corp:Ann@Example.org", "open.other", true},
		{"k8s:Ann@Example.org", "open.user", true},
		{"corp:bob,corp:group:ΟΔΌΣ", "open.group", false},
		{"corp:bob,corp:group:temps", "lobby", true},
		{"corp:bob,corp:group:Temps", "lobby", false},
		{"corp:bob,corp:group:Temps", "open.role", false},
		{"Shop", "open.local", true},
		{"spiffe://example.org/Shop", "open.local", true},
	} {
		if got := p.Decide(c.who, RightRead, c.subject); got.Allowed != c.allowed {
			t.Errorf("%s reads %s: %t, by %v", c.who, c.subject, got.Allowed, got.Rule)
		}
	}
}

func TestQuotasIgnoreCase(t *testing.T) {
	rules := []Rule{
		{Effect: Member, Who: "corp:group:web", Role: "team"},
		{Effect: Allow, Who: "corp:group:Web", Rights: []Right{RightCreate}, Subject: "web"},
	}
	holders := Holders(rules, "team")
	if want := []string{"team", "corp:group:web", "corp:group:Web"}; !slices.Equal(holders, want) {
		t.Errorf("the holders are %q", holders)
	}
	for principal, want := range map[string]bool{"corp:ann,corp:group:WEB": true, "corp:ann,corp:group:WEB2": false, "Team": false} {
		if Holds(holders, principal) != want {
			t.Errorf("%s: want %t", principal, want)
		}
	}
	got := Relevant("corp:Ann,corp:group:DB,corp:group:WEB,corp:group:x", rules, []Quota{{Who: "corp:group:db"}})
	if got != "corp:Ann,corp:group:DB,corp:group:WEB" {
		t.Errorf("the relevant names are %s", got)
	}
}
