package catalog

import (
	"errors"
	"fmt"
	"testing"
)

func upgradedNode(t *testing.T) *testNode {
	_, all := newTestCluster(t, 1, nil)
	if err := all[0].Upgrade(t.Context()); err != nil {
		t.Fatal(err)
	}
	return all[0]
}

func TestRolesOfAStream(t *testing.T) {
	c := upgradedNode(t)
	if _, err := c.CreateStream(t.Context(), StreamSpec{Name: "a"}); err != nil {
		t.Fatal(err)
	}
	drains, frozen := StreamUpdate{ReadOnly: &ReadOnly{MovesTo: "b", Drains: true}}, StreamUpdate{ReadOnly: &ReadOnly{MovesTo: "b"}}
	standby := StreamUpdate{Standby: &Mirror{Source: "b", Standby: true}}
	for i, step := range []struct {
		update StreamUpdate
		want   string // whether it refuses records and consumers, has a fork and has a report; empty: the update is refused
	}{
		{standby, ""},
		{drains, "true false false false"},
		{standby, ""},
		{frozen, "true true false false"},
		{StreamUpdate{Writable: true}, "false false false false"},
		{frozen, "true true false false"},
		{standby, "true true false true"},
		{frozen, ""},
		{StreamUpdate{Writable: true}, "true true false true"},
		{StreamUpdate{Restored: true, Fork: &Fork{Generation: 1}}, "false false true false"},
		{StreamUpdate{Restored: true}, "false false true false"},
		{frozen, "true true true false"},
		{StreamUpdate{Restored: true}, "true true true false"},
		{standby, "true true false true"},
	} {
		st, err := c.UpdateStream(t.Context(), "a", step.update)
		got := ""
		if err == nil {
			got = fmt.Sprint(st.RefusesRecords() != nil, st.RefusesConsumers() != nil, st.Fork != nil, len(c.State().Mirrors) > 0)
		}
		if got != step.want || err != nil && !errors.Is(err, ErrUnsupported) {
			t.Fatalf("step %d: %q, %v; want %q", i, got, err, step.want)
		}
	}
}

func TestMirrorReports(t *testing.T) {
	c := upgradedNode(t)
	st, err := c.CreateStream(t.Context(), StreamSpec{Name: "a", Restoring: true, Mirror: &Mirror{Source: "b", Standby: true}})
	if _, expected := c.State().Mirrors["a"]; err != nil || !expected {
		t.Fatalf("a new standby has no report: %v", err)
	}
	s := c.State()
	for i, step := range []struct {
		now  int64
		news MirrorNews
		want string
	}{
		{1000, MirrorNews{Name: "a", Stream: st.ID, Age: new(int64(100))}, "map[a:{1 1000 900 }]"},
		{2000, MirrorNews{Name: "a", Stream: st.ID, Problem: "x"}, "map[a:{1 2000 900 x}]"},         // a process that has restarted
		{3000, MirrorNews{Name: "a", Stream: st.ID, Age: new(int64(2500))}, "map[a:{1 3000 900 }]"}, // one that knows less
		{500, MirrorNews{Name: "a", Stream: st.ID}, "map[a:{1 500 500 }]"},                          // the clock goes back
		{4000, MirrorNews{Name: "a", Stream: 9, Age: new(int64(0))}, "map[a:{1 500 500 }]"},
		{5000, MirrorNews{Name: "a", Problem: "recreated"}, "map[a:{1 5000 500 recreated}]"},
		{6000, MirrorNews{Name: "b", Problem: "no room"}, "map[a:{1 5000 500 recreated} b:{0 6000 0 no room}]"},
		{60000, MirrorNews{Name: "a", Stream: st.ID}, "map[a:{1 60000 500 }]"},
	} {
		before := fmt.Sprint(s.Mirrors)
		next := reportMirrors(s, &command{Now: step.now, Mirrors: []MirrorNews{step.news}})
		if got := fmt.Sprint(next.Mirrors); got != step.want || fmt.Sprint(s.Mirrors) != before {
			t.Errorf("step %d: %s, want %s", i, got, step.want)
		}
		s = next
	}
}
