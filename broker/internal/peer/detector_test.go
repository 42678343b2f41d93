package peer

import (
	"testing"

	"github.com/tidewire/tidewire/raft"
)

func TestStepAtTurn(t *testing.T) {
	for _, c := range []struct {
		name     string
		leader   raft.ServerID
		electing bool
		want     step
	}{
		{"nobody has stood", "1.1", false, stepStand},
		{"it is deciding about a candidate", "1.1", true, stepWait},
		{"it has voted, and has not heard from the winner", "", true, stepWait},
		{"it has refused the candidate", "", false, stepStand},
		{"it has heard from the winner", "2.1", false, stepNone},
	} {
		if got := stepAtTurn(c.leader, "1.1", c.electing); got != c.want {
			t.Errorf("%s: got step %d, want %d", c.name, got, c.want)
		}
	}
}
