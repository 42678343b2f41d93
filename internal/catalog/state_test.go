package catalog

import (
	"slices"
	"testing"
)

func streamNames(streams []*Stream) (names []string) {
	for _, st := range streams {
		names = append(names, st.Name)
	}
	return names
}

// The indexes follow each change, and agree with those that a snapshot gives.
func TestIndexesOfStreams(t *testing.T) {
	c := upgradedNode(t)
	ctx := t.Context()
	create := func(name string, partitions uint32) func() (*Stream, error) {
		return func() (*Stream, error) { return c.CreateStream(ctx, StreamSpec{Name: name, Partitions: partitions}) }
	}
	rename := StreamUpdate{Subjects: []string{"x.y"}, RemoveSubjects: true, Partitions: new(uint32(5))}
	for i, step := range []struct {
		do               func() (*Stream, error)
		changed, reached []string // reached by *.y
		partitions       int
	}{
		{create("c", 1), []string{"c"}, []string{"c"}, 1},
		{create("a", 2), []string{"a"}, []string{"a", "c"}, 3},
		{create("b", 3), []string{"b"}, []string{"a", "b", "c"}, 6},
		{func() (*Stream, error) { return c.UpdateStream(ctx, "b", rename) }, []string{"b"}, []string{"a", "b", "c"}, 8},
		{func() (*Stream, error) { return c.DeleteStream(ctx, "b") }, nil, []string{"a", "c"}, 3},
		{func() (*Stream, error) { return c.UndeleteStream(ctx, 3) }, []string{"b"}, []string{"a", "b", "c"}, 8},
	} {
		before := c.State()
		if _, err := step.do(); err != nil {
			t.Fatal(err)
		}
		rebuilt := *c.State()
		rebuilt.index()
		for _, s := range []*State{c.State(), &rebuilt} {
			changed := streamNames(s.ChangedStreams(before))
			reached := streamNames(s.Reached([]string{"*.y"}))
			partitions := s.PartitionsByReplicas()[1]
			if !slices.Equal(changed, step.changed) || !slices.Equal(reached, step.reached) || partitions != step.partitions {
				t.Errorf("step %d: changed %q, reached %q, %d partitions", i, changed, reached, partitions)
			}
		}
	}
}
