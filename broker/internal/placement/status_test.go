package placement

import (
	"testing"

	"github.com/tidewire/tidewire/broker/internal/replica"
)

// A replica that moves back to its node finds an old vote of its own in the log. It does not count before the leader says so.
func TestReturningReplicaDoesNotVote(t *testing.T) {
	on := ReplicasOf(map[uint64]NodeStatus{
		1: {Replicas: []replica.State{{Group: 7, Leader: "1.1", Term: 3, Votes: true, Learners: []uint64{3, 4}}}},
		2: {Replicas: []replica.State{{Group: 7, Leader: "1.1", Term: 3, Votes: true}}},
		3: {Replicas: []replica.State{{Group: 7, Leader: "1.1", Term: 3, Votes: true}}},
	})[7]
	if len(on) != 3 || !on[1].Votes || !on[2].Votes || on[3].Votes {
		t.Errorf("the replicas are %+v", on)
	}
}
