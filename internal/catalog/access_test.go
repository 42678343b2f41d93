package catalog

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/creds"
)

func allow(who string, right auth.Right, subject string) auth.Rule {
	return auth.Rule{Effect: auth.Allow, Who: who, Rights: []auth.Right{right}, Subject: subject}
}

func deny(who string, right auth.Right, subject string) auth.Rule {
	r := allow(who, right, subject)
	r.Effect = auth.Deny
	return r
}

func (s *stateTest) rules(add ...auth.Rule) result { return s.do(command{Op: opAddRules, Rules: add}) }

func (s *stateTest) remove(ids ...uint64) result {
	cmd := command{Op: opRemoveRules}
	for _, id := range ids {
		cmd.Rules = append(cmd.Rules, auth.Rule{ID: id})
	}
	return s.do(cmd)
}

func TestRulesChange(t *testing.T) {
	s := &stateTest{t, newState()}
	if a := s.CurrentAccess(); a.Version != 0 || len(a.Rules) != 1 || a.Rules[0].Who != "admin" {
		t.Errorf("a new catalog has %+v", a)
	}
	r := s.rules(allow("a", auth.RightRead, "x"), allow("b", auth.RightRead, "x"))
	if r.err != nil || len(r.rules) != 2 || r.rules[0].ID != 2 || r.rules[1].ID != 3 || s.CurrentAccess().Version != 1 {
		t.Fatalf("%+v", r)
	}
	before := s.State
	if r := s.rules(allow("b", auth.RightRead, "x")); r.err != nil || r.rules[0].ID != 3 || s.State != before {
		t.Errorf("added again: %+v", r)
	}
	if r := s.remove(2); r.err != nil || len(r.rules) != 1 || r.rules[0].Who != "a" || len(s.CurrentAccess().Rules) != 2 || len(before.CurrentAccess().Rules) != 3 {
		t.Errorf("removed: %+v", r)
	}
	before = s.State
	if r := s.remove(2); r.err != nil || len(r.rules) != 0 || s.State != before {
		t.Errorf("removed again: %+v", r)
	}
	if r := s.remove(3, 4); !errors.Is(r.err, ErrUnknownRule) || len(s.CurrentAccess().Rules) != 2 {
		t.Errorf("a rule that never was: %+v", r)
	}
	if r := s.rules(allow("a", auth.RightRead, "x")); r.err != nil || r.rules[0].ID != 4 {
		t.Errorf("a rule that was removed gets a new id: %+v", r)
	}

	if r := s.remove(1); !errors.Is(r.err, ErrLockout) {
		t.Errorf("without an administrator: %+v", r)
	}
	if r := s.rules(deny("*", auth.RightAdmin, "x")); !errors.Is(r.err, ErrLockout) {
		t.Errorf("admin denied to everybody: %+v", r)
	}
	if r := s.rules(allow("ops", auth.RightAdmin, ">"), auth.Rule{Effect: auth.Member, Who: "alice", Role: "ops"}); r.err != nil {
		t.Fatal(r.err)
	}
	for who, refused := range map[string]bool{"admin": true, "alice": false} { // admin cannot know whether anybody is called alice
		_, r := step(s.State, &command{Op: opRemoveRules, Rules: []auth.Rule{{ID: 1}}, By: who})
		if errors.Is(r.err, ErrLockout) != refused {
			t.Errorf("%s removes the rule for admin: %v", who, r.err)
		}
	}
	if _, r := step(s.State, &command{Op: opAddRules, Rules: []auth.Rule{deny("ops", auth.RightAdmin, "x")}, By: "alice"}); !errors.Is(r.err, ErrLockout) {
		t.Errorf("alice denies herself admin: %v", r.err)
	}
	if r := s.remove(1); r.err != nil {
		t.Errorf("somebody else is an administrator: %v", r.err)
	}

	var many []auth.Rule
	for i := range auth.MaxRules - len(s.CurrentAccess().Rules) {
		many = append(many, allow(fmt.Sprint("c", i), auth.RightRead, "x"))
	}
	if r := s.rules(append(many, allow("last", auth.RightRead, "x"))...); !errors.Is(r.err, ErrLimit) {
		t.Errorf("one rule too many: %v", r.err)
	}
	if r := s.rules(many...); r.err != nil || len(s.CurrentAccess().Rules) != auth.MaxRules {
		t.Errorf("as many rules as there can be: %v", r.err)
	}
}

func TestTokensChange(t *testing.T) {
	s := &stateTest{t, newState()}
	shown := creds.NewToken(creds.Fingerprint{1})
	add := func(shown creds.Token, now, lifetime int64) result {
		hash := shown.Hash()
		return s.do(command{Op: opAddToken, Now: now, Lifetime: lifetime, Token: &Token{ID: shown.ID, Name: "a", Hash: hash[:]}})
	}
	if r := add(shown, 1000, 500); r.err != nil || r.token.Created != 1000 || r.token.Expires != 1500 {
		t.Fatalf("%+v", r)
	}
	before := s.State
	if r := add(shown, 1200, 500); r.err != nil || r.token.Expires != 1500 || s.State != before {
		t.Errorf("added again: %+v", r)
	}
	other := shown
	other.Secret += "X"
	if r := add(other, 1200, 500); !errors.Is(r.err, ErrToken) {
		t.Errorf("another secret with the same id: %+v", r)
	}
	a := s.CurrentAccess()
	if got := a.Verify(shown, time.UnixMilli(1499)); got == nil || got.Name != "a" {
		t.Errorf("shown in time: %+v", got)
	}
	if a.Verify(shown, time.UnixMilli(1500)) != nil || a.Verify(other, time.UnixMilli(1200)) != nil || a.Verify(creds.NewToken(shown.CA), time.UnixMilli(1200)) != nil {
		t.Error("an expired, a wrong or an unknown token is accepted")
	}
	for i := range MaxTokens - 1 {
		if r := add(creds.NewToken(shown.CA), 1300, 500); r.err != nil {
			t.Fatal(i, r.err)
		}
	}
	last := creds.NewToken(shown.CA)
	if r := add(last, 1499, 500); !errors.Is(r.err, ErrLimit) {
		t.Errorf("one token too many: %+v", r)
	}
	if r := add(last, 1500, 500); r.err != nil || len(s.CurrentAccess().Tokens) != MaxTokens || s.CurrentAccess().Token(shown.ID) != nil {
		t.Errorf("a token in place of one that has expired: %+v", r)
	}
	revoke := command{Op: opRevokeToken, Token: &Token{ID: last.ID}}
	if r := s.do(revoke); r.err != nil || r.token.ID != last.ID || s.CurrentAccess().Verify(last, time.UnixMilli(1501)) != nil {
		t.Errorf("revoked: %+v", r)
	}
	before = s.State
	if r := s.do(revoke); r.err != nil || r.token != nil || s.State != before {
		t.Errorf("revoked again: %+v", r)
	}
}

// A change of who may do what survives restarts, from commands and from a snapshot.
func TestAccessSurvivesRestart(t *testing.T) {
	dir := t.TempDir()
	c, stop := openSized(t, dir, 4<<10, nil)
	if _, err := c.CreateStream(t.Context(), StreamSpec{Name: "a"}); err != nil {
		t.Fatal(err)
	}
	if _, err := c.AddRules(t.Context(), []auth.Rule{{Effect: auth.Allow, Who: "a", Subject: "x"}}); !errors.Is(err, auth.ErrRule) {
		t.Errorf("a rule without rights: %v", err)
	}
	both := auth.Rule{ID: 9, Effect: auth.Allow, Who: "a", Rights: []auth.Right{auth.RightRead, auth.RightPublish, auth.RightRead}, Subject: "x"}
	rules, err := c.AddRules(t.Context(), []auth.Rule{both})
	if err != nil || rules[0].ID != 2 || rules[0].String() != "allow a publish,read x" {
		t.Fatalf("%+v, %v", rules, err)
	}
	shown := creds.NewToken(creds.Fingerprint{1})
	hash := shown.Hash()
	for name, bad := range map[string]Token{
		"no name":     {ID: shown.ID, Hash: hash[:]},
		"a bad name":  {ID: shown.ID, Hash: hash[:], Name: "a b"},
		"name, node":  {ID: shown.ID, Hash: hash[:], Name: "a", Node: true},
		"no secret":   {ID: shown.ID, Name: "a"},
		"no id":       {Hash: hash[:], Name: "a"},
		"no lifetime": {ID: shown.ID, Hash: hash[:], Name: "never"},
	} {
		lifetime := time.Hour
		if bad.Name == "never" {
			lifetime = 0
		}
		if _, err := c.AddToken(t.Context(), bad, lifetime); !errors.Is(err, ErrToken) {
			t.Errorf("%s: %v", name, err)
		}
	}
	if _, err := c.AddToken(t.Context(), Token{ID: shown.ID, Hash: hash[:], Name: "a"}, time.Hour); err != nil {
		t.Fatal(err)
	}
	for _, full := range []bool{false, true} { // once only with commands, once with a snapshot
		for i := 0; full && i < 40; i++ {
			if _, err := c.CreateStream(t.Context(), StreamSpec{Name: fmt.Sprint("s", i)}); err != nil {
				t.Fatal(err)
			}
		}
		want := c.State()
		stop()
		if got, _, err := inspected(t, dir); err != nil || !sameState(got, want) {
			t.Errorf("read %+v, %v\nwant %+v", got, err, want)
		}
		c, stop = openSized(t, dir, 4<<10, nil)
		a := c.State().CurrentAccess()
		if a.Version != 2 || len(a.Rules) != 2 || a.Verify(shown, time.Now()) == nil {
			t.Errorf("after a restart: %+v", a)
		}
	}
	if gone, err := c.RemoveRules(t.Context(), []uint64{2}); err != nil || len(gone) != 1 {
		t.Errorf("removed: %+v, %v", gone, err)
	}
	if gone, err := c.RevokeToken(t.Context(), shown.ID); err != nil || gone == nil {
		t.Errorf("revoked: %+v, %v", gone, err)
	}
	want := c.State()
	stop()
	c, _ = open(t, dir, nil)
	if !sameState(c.State(), want) {
		t.Errorf("opened again\n%+v\nwant\n%+v", c.State().Access, want.Access)
	}
}

// Any node can change who may do what, and all nodes get the change. Nobody can while a node would not understand it.
func TestAccessOnThreeNodes(t *testing.T) {
	c, all := newTestCluster(t, 3, nil)
	for i, m := range all {
		rules, err := m.AddRules(t.Context(), []auth.Rule{allow(fmt.Sprint("c", i), auth.RightRead, "x")})
		if err != nil || m.State().CurrentAccess().Version != uint64(i+1) {
			t.Fatalf("through node %d: %+v, %v", i+1, rules, err)
		}
	}
	if _, err := all[1].RemoveRules(t.Context(), []uint64{1}); !errors.Is(err, ErrLockout) {
		t.Errorf("without an administrator: %v", err)
	}
	if a := c.same(all...).CurrentAccess(); len(a.Rules) != 4 || a.Version != 3 {
		t.Errorf("%+v", a)
	}
}
