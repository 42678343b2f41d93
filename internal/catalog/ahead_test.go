package catalog

import (
	"slices"
	"testing"
	"time"
)

// What Ahead foresees is what the plans do, one after the other.
func TestAhead(t *testing.T) {
	for name, change := range map[string]func(*stateTest){
		"nothing":       func(*stateTest) {},
		"a node leaves": func(s *stateTest) { s.change(opRemoveNode, Node{ID: 2, Removing: true}) },
		"a successor":   func(s *stateTest) { s.change(opRemoveNode, Node{ID: 2, Removing: true, Successor: 5}) },
		"more replicas": func(s *stateTest) {
			five := uint8(5)
			s.do(command{Op: opUpdate, Name: "a", Update: &StreamUpdate{Replicas: &five}})
		},
		"fewer replicas": func(s *stateTest) {
			one := uint8(1)
			s.do(command{Op: opUpdate, Name: "a", Update: &StreamUpdate{Replicas: &one}})
		},
		"already moving": func(s *stateTest) {
			s.change(opRemoveNode, Node{ID: 2, Removing: true})
			moves, _, _ := s.Plan(1)
			s.do(command{Op: opMoveReplicas, Moves: moves})
		},
	} {
		s := nodes(t, 5)
		s.create("a", 7, 3)
		s.create("b", 4, 1)
		change(s)
		copies := 0
		ahead := s.Ahead()
		for _, m := range ahead {
			_, p := s.partition(m.Group)
			for _, id := range m.Target {
				if !slices.Contains(p.Nodes, id) || slices.Contains(p.Joining, id) {
					copies++
				}
			}
		}
		before, moved := s.State, 0
		for _, st := range before.Streams {
			for _, p := range st.Partitions {
				moved += len(p.Joining)
			}
		}
		for _, st := range before.Streams { // those that are already moving arrive first
			for _, p := range st.Partitions {
				if p.Target != nil {
					if err := s.arrive(p.Group); err != nil {
						t.Fatal(err)
					}
				}
			}
		}
		moved += s.settle()
		if copies != moved {
			t.Errorf("%s: %d replicas to copy were foreseen, and %d were copied", name, copies, moved)
		}
		if after := s.Ahead(); len(after) > 0 {
			t.Errorf("%s: afterwards, these are left: %v", name, after)
		}
	}
}

// A check tells the moves that would follow, and changes nothing.
func TestForesee(t *testing.T) {
	_, all := newTestCluster(t, 3, func(uint64) time.Time { return time.Now() })
	st, err := all[0].CreateStream(t.Context(), StreamSpec{Name: "a", Partitions: 3, Replicas: 1})
	if err != nil {
		t.Fatal(err)
	}
	leaving := st.Partitions[0].Nodes[0]
	before := all[0].State()
	var moves []Move
	if _, err := all[0].RemoveNode(t.Context(), leaving, 0, Foresee(&moves)); err != nil {
		t.Fatal(err)
	}
	if len(moves) != 1 || moves[0].Group != st.Partitions[0].Group || slices.Contains(moves[0].Target, leaving) {
		t.Errorf("without node %d, these replicas move: %v", leaving, moves)
	}
	if all[0].State() != before {
		t.Error("the check changed the catalog")
	}
}
