package catalog

import (
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/storage"
)

// change proposes an operation on a node and fails the test if it is refused.
func (s *stateTest) change(o op, n Node) *Node {
	s.Helper()
	r := s.do(command{Op: o, Member: &n})
	if r.err != nil {
		s.Fatalf("%s of node %d: %v", o, n.ID, r.err)
	}
	return r.node
}

func (s *stateTest) create(name string, partitions uint32, replicas uint8) *Stream {
	s.Helper()
	r := s.do(command{Op: opCreate, Node: 1, Create: &StreamSpec{Name: name, Subjects: []string{name}, Partitions: partitions, Replicas: replicas}})
	if r.err != nil {
		s.Fatal(r.err)
	}
	return r.stream
}

// arrive is what the partition's leader says when its Raft group has the members that it shall have.
func (s *stateTest) arrive(group uint64) error {
	_, p := s.partition(group)
	return s.do(command{Op: opMoved, Group: group, Target: p.Wanted(), Since: p.Since}).err
}

// settle carries out plans until nothing is left to do, and returns how many replicas were moved.
func (s *stateTest) settle() (moved int) {
	s.Helper()
	for range 10_000 {
		moves, forget, balanced := s.Plan(2)
		if len(moves)+len(forget) == 0 && !balanced {
			return moved
		}
		for _, m := range moves {
			_, p := s.partition(m.Group)
			moved += len(without(m.Target, p.Nodes...))
		}
		s.do(command{Op: opMoveReplicas, Moves: moves})
		for _, m := range moves {
			if err := s.arrive(m.Group); err != nil {
				s.Fatal(err)
			}
			_, p := s.partition(m.Group)
			for _, node := range p.Leaving {
				s.do(command{Op: opReplicaRemoved, Group: m.Group, Node: node})
			}
		}
		for _, id := range forget {
			s.change(opForgetNode, Node{ID: id})
		}
		if balanced {
			s.do(command{Op: opRebalance})
		}
	}
	s.Fatal("the plans never end")
	return 0
}

// held returns how many replicas each node has, by id from 1 on.
func (s *stateTest) held() (replicas, leaders []int) {
	for id := range s.LastNode {
		replicas, leaders = append(replicas, s.loads[id+1].replicas), append(leaders, s.loads[id+1].leaders)
	}
	return replicas, leaders
}

// Each step of a move can be repeated, and a report that comes too late changes nothing.
func TestReplicaMoves(t *testing.T) {
	s := nodes(t, 5)
	s.create("a", 1, 3)
	where := func(when string, want Partition) {
		t.Helper()
		got := s.Stream("a").Partitions[0]
		want.Group, want.Servers, want.Since = 1, got.Servers, got.Since
		if !reflect.DeepEqual(got, want) {
			t.Errorf("%s: %+v, want %+v", when, got, want)
		}
	}
	move := func(target ...uint64) { s.do(command{Op: opMoveReplicas, Moves: []Move{{1, target}}}) }
	revision := s.Stream("a").ETag()
	for range 2 {
		move(1, 2, 4)
		where("on the way", Partition{Nodes: []uint64{1, 2, 3, 4}, Target: []uint64{1, 2, 4}, Joining: []uint64{4}})
	}
	move(1, 2, 5)
	where("another move meanwhile", Partition{Nodes: []uint64{1, 2, 3, 4}, Target: []uint64{1, 2, 4}, Joining: []uint64{4}})
	first := s.Stream("a").Partitions[0].Since

	s.change(opRemoveNode, Node{ID: 4, Removing: true})
	move(1, 2, 5)
	where("the new node leaves the cluster", Partition{Nodes: []uint64{1, 2, 3, 4, 5}, Target: []uint64{1, 2, 5}, Joining: []uint64{4, 5}})
	s.change(opRemoveNode, Node{ID: 4})
	s.change(opRemoveNode, Node{ID: 5, Removing: true})
	move(1, 2, 4)
	if r := s.do(command{Op: opMoved, Group: 1, Target: []uint64{1, 2, 4}, Since: first}); !errors.Is(r.err, ErrChanged) {
		t.Errorf("a report of the first move to the same nodes: %v", r.err)
	}
	for range 2 {
		if err := s.arrive(1); err != nil {
			t.Fatal(err)
		}
		where("arrived", Partition{Nodes: []uint64{1, 2, 4}, Leaving: []uint64{3, 5}, Moved: true})
	}
	move(1, 2, 3)
	where("to a node that still removes its old replica", Partition{Nodes: []uint64{1, 2, 4}, Leaving: []uint64{3, 5}, Moved: true})
	for range 2 {
		s.do(command{Op: opReplicaRemoved, Group: 1, Node: 3})
		where("removed", Partition{Nodes: []uint64{1, 2, 4}, Leaving: []uint64{5}, Moved: true})
	}
	move(4, 1, 2)
	where("another preferred leader", Partition{Nodes: []uint64{4, 1, 2}, Leaving: []uint64{5}, Moved: true})
	for name, target := range map[string][]uint64{"too few": {1, 2}, "twice": {1, 1, 2}, "leaving": {1, 2, 5}, "unknown": {1, 2, 9}, "none": nil} {
		move(target...)
		where(name, Partition{Nodes: []uint64{4, 1, 2}, Leaving: []uint64{5}, Moved: true})
	}
	if s.Stream("a").ETag() != revision {
		t.Error("a move changed the etag")
	}

	// All nodes with data remove them after a purge, also those that the replica was leaving or on its way to.
	move(3, 1, 2)
	s.do(command{Op: opPurge, ID: 1, Force: true})
	if err := s.do(command{Op: opMoved, Group: 1, Target: []uint64{3, 1, 2}}).err; !errors.Is(err, ErrUnknownStream) {
		t.Errorf("arrived after the purge: %v", err)
	}
	if got := s.Purged[1].Partitions[0]; !slices.Equal(got.Nodes, []uint64{4, 1, 2, 3, 5}) || got.Target != nil || got.Leaving != nil {
		t.Errorf("purged: %+v", got)
	}
	s.change(opForgetNode, Node{ID: 5}) // this node never answers
	for _, id := range []uint64{1, 2, 3, 4} {
		if s.Purged[1] == nil {
			t.Errorf("gone before node %d has removed its data", id)
		}
		s.do(command{Op: opRemoved, ID: 1, Node: id})
	}
	if len(s.Purged) != 0 || len(s.loads) != 0 {
		t.Errorf("left are %+v, %v", s.Purged, s.loads)
	}
}

func TestStreamGetsReplicasAndPartitions(t *testing.T) {
	s := nodes(t, 4)
	old := s.create("a", 2, 1)
	edit := func(replicas uint8, partitions uint32) error {
		return s.do(command{Op: opUpdate, Name: "a", Update: &StreamUpdate{Replicas: &replicas, Partitions: &partitions}}).err
	}
	if err := edit(3, 5); err != nil {
		t.Fatal(err)
	}
	st := s.Stream("a")
	if len(st.Partitions) != 5 || st.MapVersion != old.MapVersion+1 || st.Partitions[4].Group != 5 || len(st.Partitions[4].Nodes) != 3 || len(old.Partitions) != 2 {
		t.Errorf("%+v", st)
	}
	if b := s.create("b", 1, 1); b.Partitions[0].Group != 6 {
		t.Errorf("the next stream has group %d", b.Partitions[0].Group)
	}
	s.settle()
	for _, replicas := range []uint8{3, 1, 4} {
		if err := edit(replicas, 5); err != nil {
			t.Fatal(err)
		}
		s.settle()
		for _, p := range s.Stream("a").Partitions {
			if len(p.Nodes) != int(replicas) || p.Target != nil {
				t.Errorf("with %d replicas: %+v", replicas, p)
			}
		}
	}
	if s.Stream("a").MapVersion != st.MapVersion {
		t.Error("producers must look for the partitions again although there are equally many")
	}
	if err := edit(4, 4); !errors.Is(err, ErrUnsupported) {
		t.Errorf("fewer partitions: %v", err)
	}
	if err := edit(5, 5); !errors.Is(err, ErrUnsafe) {
		t.Errorf("more replicas than nodes: %v", err)
	}
	s.do(command{Op: opCreate, Create: &StreamSpec{Name: "kv", Subjects: []string{"kv"}, Partitions: 1, Replicas: 1, KeepLatest: 1}})
	two := uint32(2)
	if err := s.do(command{Op: opUpdate, Name: "kv", Update: &StreamUpdate{Partitions: &two}}).err; !errors.Is(err, ErrUnsupported) || !strings.Contains(err.Error(), "copy") {
		t.Errorf("more partitions of a key-value store: %v", err)
	}
}

// Nodes that join get their share when an operator asks for it, and no replica moves that need not.
func TestRebalance(t *testing.T) {
	for _, tc := range []struct {
		old, all   uint64
		partitions uint32
		replicas   uint8
		moved      int
	}{
		{3, 5, 20, 3, 24}, {1, 2, 7, 1, 3}, {1, 3, 10, 1, 6}, {2, 7, 9, 2, 12}, {4, 5, 3, 3, 1}, {4, 6, 1, 3, 0}, {5, 5, 8, 3, 0},
	} {
		s := nodes(t, tc.old)
		s.create("a", tc.partitions, tc.replicas)
		for id := tc.old + 1; id <= tc.all; id++ {
			address := fmt.Sprintf("n%d:4222", id)
			s.join(address, 0)
			if err := s.start(id, 1, 1, "r", address); err != nil {
				t.Fatal(err)
			}
		}
		if moved := s.settle(); moved != 0 {
			t.Errorf("%+v: %d replicas moved although nobody asked", tc, moved)
		}
		s.do(command{Op: opRebalance, On: true})
		moved := s.settle()
		replicas, leaders := s.held()
		if moved != tc.moved || slices.Max(replicas)-slices.Min(replicas) > 1 || slices.Max(leaders)-slices.Min(leaders) > 1 || s.Rebalance {
			t.Errorf("%+v: %d moved; replicas %v, leaders %v, goes on: %v", tc, moved, replicas, leaders, s.Rebalance)
		}
	}
}

// A leadership can have to pass through a third node, if the two that are uneven have no partition in common.
func TestLeadersPassThrough(t *testing.T) {
	s := nodes(t, 3)
	s.create("a", 3, 2)
	st := *s.Stream("a")
	st.Partitions = slices.Clone(st.Partitions)
	for i, on := range [][]uint64{{1, 2}, {1, 2}, {2, 3}} {
		st.Partitions[i].Nodes = on
	}
	s.State = s.with(nil, &st)
	p := newPlanner(s.State, 0, nil)
	for i := 0; !p.spreadLeaders(); i++ {
		if i > 5 {
			t.Fatal("it never ends")
		}
	}
	if p.loads[1].leaders != 1 || p.loads[2].leaders != 1 || p.loads[3].leaders != 1 {
		t.Errorf("loads %v", p.loads)
	}
}

// A state without the fields of moves opens.
func TestStateBeforeMovesOpens(t *testing.T) {
	s := nodes(t, 3)
	data, err := json.Marshal(s.State)
	if err != nil {
		t.Fatal(err)
	}
	old := strings.Replace(string(data), `"last_node":3`, `"last_node":0`, 1)
	m := newMachine(nil, func(err error) { t.Error(err) })
	if err := m.Restore([]byte(old)); err != nil || old == string(data) || !reflect.DeepEqual(m.current, s.State) {
		t.Errorf("%v\n%+v\nwant\n%+v", err, m.state.Load(), s.State)
	}
	told := 0
	m.nodesChanged = func() { told++ }
	m.Apply(storage.Entry{Index: 9, Payload: []byte(`{"format":7,"op":"rebalance","on":true}`)})
	if !m.state.Load().Rebalance || m.state.Load().Format != 7 || told != 1 {
		t.Errorf("%+v, told %d times", m.state.Load(), told)
	}
}
