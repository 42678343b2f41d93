package catalog

import (
	"fmt"
	"slices"
	"testing"
	"time"
)

func TestFullDisks(t *testing.T) {
	stream := func(id uint64, target ...uint64) *Stream {
		return &Stream{ID: id, Name: fmt.Sprint(id), Partitions: []Partition{{Group: id, Nodes: []uint64{1}, Target: target}}}
	}
	s := newState()
	s.Nodes = map[uint64]*Node{1: {}, 2: {}}
	for id := range uint64(100) {
		s = s.with(nil, stream(id+1))
	}
	now := time.Now()
	observe := func(used int64) *Observations {
		return &Observations{Time: now, Fill: 0.8, Nodes: map[uint64]Observed{
			1: {Used: used, Capacity: 100, Replicas: map[uint64]int64{1: 50}},
			2: {Capacity: 100},
		}}
	}
	o := observe(90)
	var f FullDisks
	want := func(after string, s *State, o *Observations, nodes ...uint64) {
		t.Helper()
		if got := f.TooFull(s, o, now); !slices.Equal(got, nodes) {
			t.Errorf("after %s, %v are too full, want %v", after, got, nodes)
		}
	}
	want("the start", s, o, 1)
	want("a move", s.with(nil, stream(1, 2)), o)
	want("its cancellation", s, o, 1)

	grown := []*State{s.with(nil, stream(101))}
	grown = append(grown, grown[0].with(nil, stream(102)))
	allocations := testing.AllocsPerRun(1, func() {
		f.TooFull(grown[0], o, now)
		s = grown[0]
		grown = grown[1:]
	})
	if allocations > 10 {
		t.Errorf("a new stream costs %v allocations", allocations)
	}
	want("new observations", s, observe(70))
	now = now.Add(2 * staleAfter)
	want("a long time", s, o)
}
