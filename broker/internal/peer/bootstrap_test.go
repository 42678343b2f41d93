package peer

import (
	"testing"
)

// A node without data among members that its list does not name must not begin another cluster.
func TestBeginKnowsMembers(t *testing.T) {
	w := &newcomer{}
	if err := w.admit(&Claim{}); err != nil || len(w.members()) != 0 {
		t.Errorf("a node without data: %v, members %q", err, w.members())
	}
	if err := w.admit(&Claim{Cluster: "c", Address: "a:1"}); err != errWaits || len(w.members()) != 1 {
		t.Errorf("a member: %v, members %q", err, w.members())
	}
}
