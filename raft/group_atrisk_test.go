package raft

import (
	"testing"

	"github.com/tidewire/tidewire/raft/internal/mux"
)

func TestAGroupIsAtRiskWhileAVoterIsSilent(t *testing.T) {
	watchTrio(t, nil, func(t *testing.T, w *watchedTrio) {
		leader := w.replicas["1.1"].Group()
		pass(2 * watchedTimeout)
		if leader.AtRisk() {
			t.Error("a whole group is at risk")
		}
		w.silence("3.1")
		pass(mux.AliveFor + 2*watchedTimeout)
		if !leader.AtRisk() || w.replicas["2.1"].Group().AtRisk() {
			t.Error("not just the leader says that the group is at risk")
		}
	})
}
