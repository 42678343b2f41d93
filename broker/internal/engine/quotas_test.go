package engine

import (
	"slices"
	"testing"
)

func TestFollowersCountConsumersOnlyWithoutALeader(t *testing.T) {
	reports := map[uint64]map[string]usageReport{ // the leader of group 8 hangs
		1: {"team": {Leads: []uint64{7}, Consumers: map[uint64][]string{7: {"led"}, 8: {"unled"}}}},
		2: {"team": {Consumers: map[uint64][]string{7: {"led", "removed"}}}},
	}
	if got, want := consumersIn(reports, "team"), []string{"led", "unled"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
