package catalog

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/raft"
)

func TestNodeLeaves(t *testing.T) {
	s := nodes(t, 4)
	for i := range 8 {
		s.create(fmt.Sprintf("s%d", i), 1, 3)
	}
	s.change(opRemoveNode, Node{ID: 3, Removing: true})
	if err := s.do(command{Op: opForgetNode, Member: &Node{ID: 3}}).err; !errors.Is(err, ErrUnsafe) {
		t.Errorf("forgotten with replicas: %v", err)
	}
	if err := s.start(3, 1, 5, "r5", "n3:4222"); err != nil || !s.Nodes[3].Removing {
		t.Errorf("started again: %v, %+v", err, s.Nodes[3])
	}
	if err := s.join("n3:4222", 3).err; !errors.Is(err, ErrUnsupported) || !strings.Contains(err.Error(), "--cancel") {
		t.Errorf("replaced while it leaves: %v", err)
	}
	if moved := s.settle(); moved != 6 {
		t.Errorf("%d replicas moved, and node 3 had 6", moved)
	}
	if replicas, leaders := s.held(); !slices.Equal(replicas, []int{8, 8, 0, 8}) || slices.Max(leaders) > 3 {
		t.Errorf("replicas %v, leaders %v", replicas, leaders)
	}
	if err := s.NodeKnown(3, 1, 9, "r"); !errors.Is(err, ErrNodeRemoved) || !strings.Contains(err.Error(), "--join") {
		t.Errorf("the node is back: %v", err)
	}
	if r := s.do(command{Op: opForgetNode, Member: &Node{ID: 3}}); r.err != nil {
		t.Errorf("forgotten again: %v", r.err)
	}
	if err := s.do(command{Op: opDrainNode, Member: &Node{ID: 3, Drained: true}}).err; !errors.Is(err, ErrNodeRemoved) {
		t.Errorf("drained after it has left: %v", err)
	}

	// Ids are not used again, even if the newest node leaves.
	s.join("n5:4222", 0)
	s.change(opRemoveNode, Node{ID: 5, Removing: true})
	s.settle()
	if r := s.join("n5:4222", 0); r.err != nil || r.node.ID != 6 {
		t.Errorf("the next node: %+v, %v", r.node, r.err)
	}
}

// A successor gets what the node had, except where it has a replica already.
func TestSuccessor(t *testing.T) {
	s := nodes(t, 5)
	for i := range 10 {
		s.create(fmt.Sprintf("s%d", i), 1, 3)
	}
	before := make(map[uint64][]uint64)
	for _, st := range s.Living() {
		before[st.ID] = st.Partitions[0].Nodes
	}
	s.change(opRemoveNode, Node{ID: 2, Removing: true, Successor: 5})
	s.settle()
	for _, st := range s.Living() {
		old, now := before[st.ID], st.Partitions[0].Nodes
		stayed := without(old, 2)
		if len(without(stayed, now...)) != 0 || slices.Contains(old, 2) && !slices.Contains(now, 5) {
			t.Errorf("%s was on %v and is on %v", st.Name, old, now)
		}
	}
	if s.Nodes[2] != nil {
		t.Error("the node is still there")
	}
}

func TestNodeMayNotLeave(t *testing.T) {
	for name, tc := range map[string]struct {
		nodes  uint64
		before func(*stateTest)
		member Node
		want   error
		says   string
	}{
		"unknown":              {3, nil, Node{ID: 9}, ErrUnknownNode, "no node 9"},
		"alone":                {0, nil, Node{ID: 1}, ErrUnsafe, "one node"},
		"the last one":         {1, nil, Node{ID: 1}, ErrUnsafe, "last node"},
		"needed by a stream":   {3, func(s *stateTest) { s.create("a", 1, 3) }, Node{ID: 2}, ErrUnsafe, "stream edit a --replicas 2"},
		"itself as successor":  {3, nil, Node{ID: 2, Successor: 2}, ErrUnsafe, "cannot take"},
		"an unknown successor": {3, nil, Node{ID: 2, Successor: 7}, ErrUnknownNode, "no node 7"},
		"only a drained node could take over": {4, func(s *stateTest) {
			s.create("a", 1, 3)
			s.change(opDrainNode, Node{ID: 4, Drained: true})
		}, Node{ID: 2}, ErrUnsafe, "undrain"},
		"a deleted stream is only there": {3, func(s *stateTest) {
			s.create("a", 1, 1)
			s.do(command{Op: opDelete, Name: "a", Now: 5})
		}, Node{ID: 1}, ErrUnsafe, "undelete"},
	} {
		s := &stateTest{t, newState()}
		if tc.nodes > 0 {
			s = nodes(t, tc.nodes)
		}
		if tc.before != nil {
			tc.before(s)
		}
		tc.member.Removing = true
		if err := s.do(command{Op: opRemoveNode, Member: &tc.member}).err; !errors.Is(err, tc.want) || !strings.Contains(err.Error(), tc.says) {
			t.Errorf("%s: %v, want %v with %q", name, err, tc.want, tc.says)
		}
	}
}

// The replicas of a deleted stream cannot move. A removal goes on without them if most of them stay, and the stream is repaired when it is
// undeleted.
func TestNodeLeavesDeletedStream(t *testing.T) {
	s := nodes(t, 5)
	st := s.create("a", 1, 3)
	s.do(command{Op: opDelete, Name: "a", Now: 5})
	s.change(opRemoveNode, Node{ID: 1, Removing: true})
	s.settle()
	if s.Nodes[1] != nil {
		t.Fatal("the node is still there")
	}
	if err := s.do(command{Op: opRemoveNode, Member: &Node{ID: 2, Removing: true}}).err; !errors.Is(err, ErrUnsafe) {
		t.Errorf("the second of three replicas leaves: %v", err)
	}
	if r := s.do(command{Op: opUndelete, ID: st.ID}); r.err != nil {
		t.Fatal(r.err)
	}
	s.settle()
	if p := s.Stream("a").Partitions[0]; !s.fits(st, p.Nodes) || p.Leaving != nil {
		t.Errorf("undeleted: %+v", p)
	}
}

func TestDrained(t *testing.T) {
	s := nodes(t, 3)
	if n := s.change(opDrainNode, Node{ID: 1, Drained: true}); !n.Drained {
		t.Errorf("%+v", n)
	}
	if p := s.create("a", 1, 2).Partitions[0]; !slices.Equal(p.Nodes, []uint64{2, 3}) {
		t.Errorf("a new stream is on nodes %v", p.Nodes)
	}
	if p := s.create("b", 1, 0).Partitions[0]; !slices.Equal(p.Nodes, []uint64{2, 3, 1}) && !slices.Equal(p.Nodes, []uint64{3, 2, 1}) {
		t.Errorf("one with three replicas is on nodes %v", p.Nodes)
	}
	if err := s.start(1, 1, 5, "r5", "n1:4222"); err != nil || !s.Nodes[1].Drained {
		t.Errorf("started again: %v, %+v", err, s.Nodes[1])
	}
	if r := s.join("n1:4222", 1); r.err != nil || !r.node.Drained {
		t.Errorf("replaced: %v, %+v", r.err, r.node)
	}
	s.change(opDrainNode, Node{ID: 2, Drained: true})
	if err := s.do(command{Op: opDrainNode, Member: &Node{ID: 3, Drained: true}}).err; !errors.Is(err, ErrUnsafe) {
		t.Errorf("the last node that may lead: %v", err)
	}
	before := s.State
	if s.change(opDrainNode, Node{ID: 2, Drained: true}); s.State != before {
		t.Error("a repetition changed the state")
	}
}

// A node cannot be drained if all others with a replica are, or all others that vote in the catalog: then it would have to go on leading.
func TestDrainLeavesALeader(t *testing.T) {
	s := nodes(t, 4)
	p := s.create("orders", 1, 3).Partitions[0]
	last := p.Nodes[2]
	var voters []raft.Member
	for id, n := range s.Nodes {
		voters = append(voters, raft.Member{Server: n.Server(), Voter: slices.Contains(p.Nodes, id)})
	}
	s.change(opDrainNode, Node{ID: p.Nodes[0], Drained: true})
	if err := s.mayDrain(last, voters); err != nil {
		t.Errorf("the second of three replicas: %v", err)
	}
	s.change(opDrainNode, Node{ID: p.Nodes[1], Drained: true})
	err := s.mayDrain(last, voters)
	if !errors.Is(err, ErrUnsafe) {
		t.Fatalf("the last of three replicas: %v", err)
	}
	drained := slices.Sorted(slices.Values(p.Nodes[:2]))
	for _, want := range []string{`"orders"`, fmt.Sprintf("(%d, %d): undrain one", drained[0], drained[1]), "stream edit orders --replicas 4"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("%v lacks %q", err, want)
		}
	}
	s.do(command{Op: opDelete, Name: "orders", Now: 5})
	if err := s.mayDrain(last, voters); !errors.Is(err, ErrUnsafe) || !strings.Contains(err.Error(), "catalog") {
		t.Errorf("the last voter: %v", err)
	}
	s.create("one", 1, 1) // on the node that is not drained and has the least
	for id := range s.Nodes {
		if err := s.mayDrain(id, nil); err != nil {
			t.Errorf("node %d, which has at most an only replica: %v", id, err)
		}
	}
}

// The catalog's leader leaves a cluster of four nodes. Each step is taken through another node.
func TestNodeLeavesTheCatalog(t *testing.T) {
	c, all := newTestCluster(t, 3, nil)
	all = append(all, c.add(all[0], "n4:1", 0))
	ctx := t.Context()
	st, err := all[1].CreateStream(ctx, StreamSpec{Name: "a", Replicas: 3})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := all[2].RemoveNode(ctx, 1, 4, CheckOnly()); err != nil || all[2].State().Nodes[1].Removing {
		t.Fatalf("only checked: %v", err)
	}
	if n, err := all[2].RemoveNode(ctx, 1, 4); err != nil || !n.Removing {
		t.Fatalf("%+v, %v", n, err)
	}
	eventually(t, "another node to vote and to lead", func() bool {
		return slices.ContainsFunc(all[1:], func(m *testNode) bool { return m.Leads() }) &&
			!slices.ContainsFunc(all[1].Group().Members(), func(m raft.Member) bool { return m.Voter == (m.Server == "1.1") })
	})
	moves, forget, _ := c.same(all...).Plan(1)
	if len(moves) != 1 || len(forget) != 0 {
		t.Fatalf("planned are %+v, %v", moves, forget)
	}
	group := st.Partitions[0].Group
	if err := all[3].MoveReplicas(ctx, moves); err != nil {
		t.Fatal(err)
	}
	if err := all[3].Moved(ctx, group, []uint64{1, 2, 3}); !errors.Is(err, ErrChanged) {
		t.Errorf("moved to where it was: %v", err)
	}
	if err := all[3].Moved(ctx, group, moves[0].Target); err != nil {
		t.Fatal(err)
	}
	if err := all[0].ReplicaRemoved(ctx, group); err != nil {
		t.Fatal(err)
	}
	if _, forget, _ = c.same(all...).Plan(1); !slices.Equal(forget, []uint64{1}) {
		t.Fatalf("to forget are %v", forget)
	}
	if err := all[1].ForgetNode(ctx, 1); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the group to be without the node", func() bool { return len(all[1].Group().Members()) == 3 })
	if got := c.same(all[1:]...); got.Nodes[1] != nil || got.Stream("a").Partitions[0].Leaving != nil {
		t.Errorf("%+v", got)
	}
	if err := all[1].State().NodeKnown(1, 1, 99, "r"); !errors.Is(err, ErrNodeRemoved) {
		t.Errorf("the node comes back: %v", err)
	}
}
