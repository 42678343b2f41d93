package raft

import (
	"testing"

	hraft "github.com/hashicorp/raft"
)

// A voter knows no leader until it hears from the winner. Meanwhile it says that it is electing.
func TestElecting(t *testing.T) {
	watchTrio(t, nil, func(t *testing.T, w *watchedTrio) {
		if w.replicas["3.1"].Group().Electing() {
			t.Fatal("it has heard from the winner of the first election, and is still electing")
		}
		pass(winnerWithin)
		w.silence("3.1")
		voter := w.replicas["3.1"].Group()
		req := hraft.RequestVoteRequest{RPCHeader: header("2.1"), Term: uint64(voter.Term()) + 1, LeadershipTransfer: true}
		if _, err := voter.Deliver(&req); err != nil || voter.Electing() {
			t.Fatalf("after a vote that it has refused: %v; electing: %t", err, voter.Electing())
		}
		req.LastLogTerm = req.Term
		if _, err := voter.Deliver(&req); err != nil || voter.Leader() != "" || !voter.Electing() {
			t.Fatalf("after a vote that it has granted: %v; it follows %q; electing: %t", err, voter.Leader(), voter.Electing())
		}
		if pass(winnerWithin); voter.Electing() {
			t.Error("it still waits for a winner")
		}
	})
}
