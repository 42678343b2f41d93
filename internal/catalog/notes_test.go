package catalog

import (
	"errors"
	"fmt"
	"maps"
	"strings"
	"testing"
)

func TestNotes(t *testing.T) {
	m := newMachine(nil, func(err error) { t.Error(err) })
	do := func(cmd command, want Notes) {
		t.Helper()
		next, r := step(m.current, &cmd)
		if r.err != nil || !maps.Equal(r.stream.Notes, want) {
			t.Fatalf("%+v, %v, want %v", r.stream, r.err, want)
		}
		m.current = next
	}
	do(command{Op: opCreate, Create: &StreamSpec{Name: "a", Subjects: []string{"a"}, Partitions: 1, Replicas: 1, Notes: Notes{NoteNamed("x"): "1"}}}, Notes{NoteNamed("x"): "1"})
	before := m.current.Stream("a")
	do(command{Op: opUpdate, Name: "a", Update: &StreamUpdate{Notes: Notes{NoteNamed("y"): "2"}}}, Notes{NoteNamed("x"): "1", NoteNamed("y"): "2"})
	do(command{Op: opUpdate, Name: "a", Update: &StreamUpdate{Notes: Notes{NoteNamed("x"): "", NoteNamed("z"): ""}}}, Notes{NoteNamed("y"): "2"})
	do(command{Op: opUpdate, Name: "a", Update: &StreamUpdate{Subjects: []string{"a", "b"}}}, Notes{NoteNamed("y"): "2"})
	if len(before.Notes) != 1 {
		t.Error("a published stream has changed")
	}
	many := make(Notes)
	for i := range MaxNotes {
		many[NoteNamed(fmt.Sprint(i))] = "text"
	}
	cmd := command{Op: opUpdate, Name: "a", Update: &StreamUpdate{Notes: many}}
	if _, r := step(m.current, &cmd); !errors.Is(r.err, ErrLimit) {
		t.Errorf("too many notes: %v", r.err)
	}
	for _, bad := range []Notes{{NoteNamed("x"): strings.Repeat("a", MaxNoteBytes)}} {
		if err := (&StreamUpdate{Notes: bad}).validate("a"); !errors.Is(err, ErrLimit) {
			t.Errorf("a note that is too long: %v", err)
		}
	}
}
