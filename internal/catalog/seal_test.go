package catalog

import (
	"errors"
	"slices"
	"testing"

	"github.com/tidewire/tidewire/proto/wire"
)

func TestRemoveSubjectAndSeal(t *testing.T) {
	c, _ := openSized(t, t.TempDir(), 4<<10, nil)
	if _, err := c.CreateStream(t.Context(), StreamSpec{Name: "a", Subjects: []string{"a", "b.*", "c"}, KeepLatest: 1}); err != nil {
		t.Fatal(err)
	}
	// An older version has refused this command. It stays refused when a newer one applies the log again.
	if _, r := step(c.State(), &command{Format: 2, Op: opUpdate, Name: "a", Update: &StreamUpdate{Subjects: []string{"a"}}}); r.err == nil {
		t.Fatal("a command of format 2 has removed a subject")
	}
	two := uint32(2)
	for i, change := range []struct {
		update StreamUpdate
		all    []string
		err    error
	}{
		{StreamUpdate{RemoveSubjects: true, Subjects: []string{"c"}}, []string{"c", "a", "b.*"}, nil},
		{StreamUpdate{RemoveSubjects: true, Subjects: []string{"b.>"}}, []string{"b.>", "a", "c"}, nil},
		{StreamUpdate{Seal: true, Retention: &wire.Retention{MaxRecords: 5}}, []string{"b.>", "a", "c"}, nil},
		{StreamUpdate{RemoveSubjects: true, Subjects: []string{"b.>"}, Retention: &wire.Retention{MaxRecords: 5}}, []string{"b.>", "a", "c"}, nil},
		{StreamUpdate{RemoveSubjects: true, Subjects: []string{"b.>", "d"}}, nil, ErrSealed},
		{StreamUpdate{RemoveSubjects: true, Subjects: []string{"d"}}, nil, ErrSealed},
		{StreamUpdate{Retention: &wire.Retention{}}, nil, ErrSealed},
		{StreamUpdate{KeepLatest: &two}, nil, ErrSealed},
	} {
		st, err := c.UpdateStream(t.Context(), "a", change.update)
		if !errors.Is(err, change.err) || err == nil && !slices.Equal(st.AllSubjects(), change.all) {
			t.Fatalf("change %d: %+v, %v", i, st, err)
		}
	}
	if _, err := c.CreateStream(t.Context(), StreamSpec{Name: "c"}); err != nil {
		t.Errorf("another stream takes the subject: %v", err)
	}
	if _, err := c.DeleteStream(t.Context(), "a"); err != nil {
		t.Error(err)
	}
}
