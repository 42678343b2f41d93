package auth

import (
	"strings"
	"testing"
)

func TestOnlyDeniesReachAShortenedGroup(t *testing.T) {
	read := func(effect Effect, who, subject string) Rule {
		return Rule{Effect: effect, Who: who, Rights: []Right{RightRead}, Subject: subject}
	}
	earlier := []Rule{read(Allow, "corp:group:web", "open.>")}
	short := Shorten("corp:ann,corp:group:Guests,corp:group:temps,corp:group:web", earlier, nil)
	if want := "corp:ann,corp:group:web,*G2SFtKZJkhU"; short != want {
		t.Errorf("got %s, want %s", short, want)
	}
	p, err := NewPolicy(2, append(earlier,
		read(Deny, "corp:group:guests", "open.group"),
		Rule{Effect: Member, Who: "corp:group:temps", Role: "outsiders"},
		read(Deny, "outsiders", "open.role"),
		read(Deny, "corp:group:leavers", "open.other"),
		read(Allow, "corp:group:temps", "lobby"),
	))
	if err != nil {
		t.Fatal(err)
	}
	for subject, want := range map[string]bool{"open.group": false, "open.role": false, "open.other": true, "lobby": false} {
		if got := p.Decide(short, RightRead, subject); got.Allowed != want {
			t.Errorf("%s: %t, by %v", subject, got.Allowed, got.Rule)
		}
	}
	for end := strings.Index(short, digestsMark); end < len(short); end++ { // a backup may have any text
		if !p.Decide(short[:end]+"!", RightRead, "open.other").Allowed {
			t.Errorf("%s! is denied", short[:end])
		}
	}
}
