package catalog

import (
	"errors"
	"fmt"
	"slices"
	"testing"
)

// TestRecoverFrom recovers from a node whose catalog has missed a replacement, a new node and new ids, while a replica moves away from it.
func TestRecoverFrom(t *testing.T) {
	s := newState()
	apply := func(cmd command) result {
		t.Helper()
		next, r := step(s, &cmd)
		if s = next; r.err != nil {
			t.Fatal(r.err)
		}
		return r
	}
	start := func(n Node) {
		t.Helper()
		n.Boot, n.Run, n.Formats = 1, "run", NewestFormat
		apply(command{Op: opAnnounce, Member: &n})
	}
	join := func(replace uint64) {
		t.Helper()
		start(*apply(command{Op: opAddNode, Member: &Node{ID: replace, Address: fmt.Sprint("node ", s.LastNode, replace)}}).node)
	}
	start(Node{ID: 1, Incarnation: 1, Address: "first"})
	join(0)
	join(0)
	st := apply(command{Op: opCreate, Create: &StreamSpec{Name: "s", Subjects: []string{"s"}, Partitions: 2}}).stream
	join(0)
	held, other := st.Partitions[0].Group, st.Partitions[1].Group
	apply(command{Op: opMoveReplicas, Moves: []Move{{held, []uint64{4, 2, 3}}}})
	apply(command{Op: opDrainNode, Member: &Node{ID: 1, Drained: true}})
	before := s

	apply(command{Op: opRecover, Node: 1, Held: []uint64{held}})
	parts := s.Stream("s").Partitions
	if p := parts[0]; p.Group != held || !slices.Equal(p.Nodes, []uint64{1, 2, 3}) || p.Target != nil || p.Joining != nil || !p.Moved {
		t.Errorf("the partition with a log: %+v", p)
	}
	if p := parts[1]; p.Group <= other || !slices.Equal(p.Nodes, []uint64{1}) || p.Moved {
		t.Errorf("the partition without a log: %+v", p)
	}
	if s.Nodes[1].Drained || s.NextProducer < before.NextProducer+skipMargin || s.NextStream < before.NextStream+skipMargin {
		t.Errorf("drained: %t; next producer %d, next stream %d", s.Nodes[1].Drained, s.NextProducer, s.NextStream)
	}
	if before.Nodes[2].Incarnation != 1 || before.Stream("s").Partitions[0].Target == nil {
		t.Error("the state before has changed")
	}
	join(2)
	join(0) // gets the id 5
	for _, old := range [][2]uint64{{2, 1}, {2, 2}, {3, 1}, {3, 2}, {5, 1}} {
		if err := s.NodeKnown(old[0], old[1], 99, "old"); !errors.Is(err, ErrNodeReplaced) {
			t.Errorf("old node %d.%d: %v", old[0], old[1], err)
		}
	}
}
