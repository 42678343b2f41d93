package erase

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/internal/record/offsets"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/storage"
)

// An erasure takes the same subjects as the filter that it was made from, although it does not have its words.
func TestErasureTakesWhatItsFilterTakes(t *testing.T) {
	subjects := []string{"users", "users.alice", "users.alice.mail", "users.bob", "users.bob.mail", "alice", "alice.users"}
	for _, filter := range []string{"users", "users.alice", "users.alice.>", "users.*", "users.*.mail", "*", ">", "*.alice", "users.>", "alice.users.x"} {
		e := New("id", filter, nil, 10)
		if text := string(Begin(&e)); strings.Contains(text, "alice") || strings.Contains(text, "users") {
			t.Errorf("the command tells what it erases: %s", text)
		}
		m := NewMatcher([]Erasure{e})
		for range 2 { // the second time from memory
			for _, subject := range subjects {
				if got, want := m.Match(9, &wire.Record{Subject: []byte(subject)}), wire.Match(filter, subject); got != want {
					t.Errorf("%s takes %s: %t, want %t", filter, subject, got, want)
				}
			}
		}
	}
}

func TestMatch(t *testing.T) {
	long := strings.Repeat("k", 64<<10)
	all := []Erasure{New("1", "users.>", []byte("alice"), 10), New("2", "", []byte(long), 20), New("3", "", nil, 5)}
	m := NewMatcher(all)
	if m.Below() != 20 {
		t.Errorf("below %d", m.Below())
	}
	for _, tc := range []struct {
		at           storage.Offset
		subject, key string
		want         bool
	}{
		{9, "users.x", "alice", true}, {10, "users.x", "alice", false}, {9, "other", "alice", false}, {9, "users.x", "bob", false}, {9, "users.x", "", false},
		{19, "other", long, true}, {20, "other", long, false}, {4, "other", "", true}, {5, "other", "", false},
	} {
		if got := m.Match(tc.at, &wire.Record{Subject: []byte(tc.subject), Key: []byte(tc.key)}); got != tc.want {
			t.Errorf("%d %s %.9q: %t", tc.at, tc.subject, tc.key, got)
		}
	}
}

func TestState(t *testing.T) {
	var s State
	if s.Snapshot() != nil {
		t.Error("a state without erasures has a snapshot")
	}
	a, b := New("a", "x", nil, 1), New("b", "", []byte("k"), 2)
	for _, c := range [][]byte{Begin(&a), Begin(&b), Begin(&a), End("c")} {
		if err := s.Apply(c); err != nil || !Written(c) {
			t.Fatal(err, string(c))
		}
	}
	var again State
	if err := again.Restore(s.Snapshot()); err != nil || fmt.Sprint(again) != fmt.Sprint(s) || len(again.Erasures()) != 2 {
		t.Errorf("%v, %+v, want %+v", err, again, s)
	}
	if bytes.Contains(s.Snapshot(), []byte("\n")) {
		t.Error("the snapshot has several lines")
	}
	if err := errors.Join(s.Apply(End("a")), s.Apply(End("a"))); err != nil || len(s.Erasures()) != 1 || s.Erasures()[0].ID != "b" {
		t.Errorf("%v, %+v", err, s)
	}
	if err := s.Apply([]byte(`{"later":1}`)); !errors.Is(err, ErrFormat) {
		t.Errorf("a command of a newer program: %v", err)
	}
	if err := s.Restore(nil); err != nil || len(s.Erasures()) != 0 {
		t.Errorf("%v, %+v", err, s)
	}
	err := errors.Join(s.Apply(Remove(offsets.Of(7), false)[0]), s.Apply(Collect("c", 1)), s.Apply(End("c")), again.Restore(s.Snapshot()))
	var other State
	if err := errors.Join(err, other.Apply(Remove(offsets.Of(8), false)[0])); err != nil || again.Removals() == 0 || again.Removals() == other.Removals() {
		t.Errorf("after its erasure, a snapshot has the removals %d, and another removal gives %d: %v", again.Removals(), other.Removals(), err)
	}
}

func TestConsumedOutlastsItsErasure(t *testing.T) {
	var s State
	apply := func(commands ...[]byte) {
		for _, c := range commands {
			if err := errors.Join(s.Apply(c), s.Restore(s.Snapshot())); err != nil {
				t.Fatal(err)
			}
		}
	}
	apply(Drop(offsets.Of(1), true)[0], Remove(offsets.Of(2), false)[0], Collect("id", 1), End("id"))
	if got := string(Drop(offsets.Of(1), true)[0]); got != `{"remove":"AQE","dropped":true,"consumed":true}` || !slices.Equal(s.Consumed(), offsets.Of(1)) {
		t.Errorf("%s leaves %v", got, s.Consumed())
	}
	removals, deletions := s.Revision(), s.Deletions()
	if apply(Drop(offsets.Of(0), false)...); s.Revision() == removals || s.Deletions() != deletions || deletions == 0 || s.Consumed().Has(0) {
		t.Errorf("a dropped record leaves the revision %d, the deletions %d and %v; before: %d and %d", s.Revision(), s.Deletions(), s.Consumed(), removals, deletions)
	}
	var many offsets.Set
	for i := range uint64(maxConsumedRanges) {
		many.Append(offsets.Range{Start: 3 + 2*i, End: 4 + 2*i})
	}
	if apply(Drop(many, true)...); !slices.Equal(s.Consumed(), many) {
		t.Errorf("%d ranges from %v, want the newest", len(s.Consumed()), s.Consumed()[0])
	}
}
