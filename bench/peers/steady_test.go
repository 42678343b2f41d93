package main

import (
	"slices"
	"strings"
	"testing"
)

func TestSteadyTable(t *testing.T) {
	r := report()
	if got := r.steadyTable(); got != nil {
		t.Errorf("without steady cases: %q", got)
	}
	row := r.Rows[0]
	row.Case.Spec.Steady, r.CountsSyncs = true, true
	for i, run := range row.Entries[0].Runs {
		run.Syncs, run.Busy = float64(1000*(i+1)), 0.5
	}
	for _, want := range []string{"tidewire 1.00 1.00 200000 2000 1.05 50.0 - 0 - - -", "tidewire 1.00 1.00 200000 - 1.05 50.0 - 0 - - -"} {
		if got := strings.Join(r.steadyTable()[1][1:], " "); got != want {
			t.Errorf("%q, not %q", got, want)
		}
		r.CountsSyncs = false
	}
}

func TestChooseSystems(t *testing.T) {
	choose := func(list string, base bool) ([]*Case, error) {
		cases, err := casesLike("restart", false, 1)
		if err != nil {
			t.Fatal(err)
		}
		return chooseSystems(cases, list, base)
	}
	for _, x := range []struct{ list, second string }{{"tidewire", baseName}, {"all", "jetstream"}} {
		cases, err := choose(x.list, x.second == baseName)
		if err != nil {
			t.Fatal(err)
		}
		for _, row := range cases[0].rows() {
			if !slices.EqualFunc(row.Entries, []string{"tidewire", x.second}, func(e Entry, s string) bool { return e.System == s }) {
				t.Errorf("%s: %s has %v", x.list, row.Name, row.Entries)
			}
		}
	}
	for _, list := range []string{"", "tidewire,kafka", "floor"} {
		if _, err := choose(list, false); err == nil {
			t.Errorf("%q is accepted", list)
		}
	}
	if row := report().Rows[0]; row.canEvaluate(Goal{VsSystem: "floor"}) || !row.canEvaluate(Goal{VsSystem: "jetstream"}) || !row.canEvaluate(Goal{}) {
		t.Error("a row must judge exactly the goals whose systems it measures")
	}
}
