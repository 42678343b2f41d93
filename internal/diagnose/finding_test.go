package diagnose

import "testing"

func TestAddFlags(t *testing.T) {
	var found Findings
	f := found.add(levelNote, "", "", "").do("", "explain", "DENIED").do("", "client", "ls").do("", "health", "--server", "b").do("Wait.")
	found.AddFlags([][2]string{{"--server", "a"}})
	for i, want := range []string{"tidewire explain DENIED", "tidewire client ls --server a", "tidewire health --server b", ""} {
		if got := f.Do[i].Command; got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}
