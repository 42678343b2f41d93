package records

import "testing"

func TestFateNamesEveryLine(t *testing.T) {
	got := (&tracker{ackedUpTo: 3, failedFrom: 4, unknownFrom: 7, unknownUpTo: 9}).fate().Text
	if want := "lines 1-3 are stored; lines 4-6 are not; lines 7-9 may or may not be: " +
		"look with `tidewire sub`, then publish each line that is missing"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
