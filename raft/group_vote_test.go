package raft

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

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

// The leader is gone, and both other replicas stand for election at the same moment. Each votes for itself.
func TestSplitVote(t *testing.T) {
	for winner, behind := range map[ServerID]ServerID{"2.1": "", "3.1": "2.1"} {
		watchTrio(t, nil, func(t *testing.T, w *watchedTrio) {
			w.silence(behind)
			w.publish("1.1")
			w.silence("1.1")
			term := w.replicas[winner].Group().Term()
			release := w.holdRequests()
			for _, id := range threeServers[1:] {
				must(t, w.replicas[id].Group().Campaign())
			}
			synctest.Wait()
			release()
			pass(campaignDelay / 2)
			for _, id := range threeServers[1:] {
				if g := w.replicas[id].Group(); !g.electionOpen(uint64(term) + 1) {
					t.Fatalf("the vote is not split: %s follows %q in term %d", id, g.Leader(), g.Term())
				}
			}
			pass(campaignDelay)
			for _, id := range threeServers[1:] {
				if got := w.replicas[id].Group().Leader(); got != winner {
					t.Errorf("%s follows %q, want %s", id, got, winner)
				}
			}
			w.publish(winner)
		})
	}
}

// If the third voter decides between two candidates, the loser leaves the winner alone.
func TestRivalLosesToAMajority(t *testing.T) {
	watchTrio(t, nil, func(t *testing.T, w *watchedTrio) {
		term := w.replicas["1.1"].Group().Term()
		release := w.holdRequests()
		for _, id := range threeServers[1:] {
			must(t, w.replicas[id].Group().Campaign())
		}
		synctest.Wait()
		release()
		pass(3 * campaignDelay)
		for id, p := range w.replicas {
			if g := p.Group(); g.Leader() == "" || g.Term() != term+1 {
				t.Errorf("%s follows %q in term %d, want a leader in term %d", id, g.Leader(), g.Term(), term+1)
			}
		}
	})
}

// The leader is gone, and the replica that lacks the last record stands for election. The other one does not wait for a timer.
func TestLongerLogStandsNext(t *testing.T) {
	watchTrio(t, nil, func(t *testing.T, w *watchedTrio) {
		w.silence("2.1")
		w.publish("1.1")
		w.silence("1.1")
		must(t, w.replicas["2.1"].Group().Campaign())
		pass(2 * campaignDelay)
		if got := w.replicas["2.1"].Group().Leader(); got != "3.1" {
			t.Errorf("2.1 follows %q, want 3.1", got)
		}
	})
}

// contest has 2.1 and 3.1 campaign in one term. 2.1 wins, and 3.1 gets only one heartbeat from it.
func contest(t *testing.T, w *watchedTrio) (loser *Group) {
	t.Helper()
	winner, loser := w.replicas["2.1"].Group(), w.replicas["3.1"].Group()
	w.silence("3.1")
	must(t, loser.Campaign())
	must(t, winner.Campaign())
	pass(campaignDelay / 2)
	if !winner.IsLeader() || winner.Term() != loser.Term() {
		t.Fatalf("%q leads in term %d, and the loser has term %d", winner.Leader(), winner.Term(), loser.Term())
	}
	_, err := loser.Deliver(&hraft.AppendEntriesRequest{RPCHeader: header("2.1"), Term: uint64(winner.Term())})
	must(t, err)
	return loser
}

// askPreVote asks for a pre-vote as 1.1, with a longer log.
func askPreVote(g *Group) bool {
	next := uint64(g.Term()) + 1
	resp, err := g.Deliver(&hraft.RequestPreVoteRequest{RPCHeader: header("1.1"), Term: next, LastLogTerm: next})
	return err == nil && resp.(*hraft.RequestPreVoteResponse).Granted
}

// The loser's log is too short for it to lead, so it must vote for the third replica.
func TestLoserOfACampaignVotesAfterTheWinnerFails(t *testing.T) {
	watchTrio(t, nil, func(t *testing.T, w *watchedTrio) {
		loser := contest(t, w)
		if askPreVote(loser) {
			t.Fatal("the loser grants a pre-vote although it has just heard from the winner")
		}
		w.silence("2.1")
		pass(10 * loser.cfg.ElectionTimeout)
		if leader := loser.Leader(); leader != "1.1" {
			t.Fatalf("the loser follows %q, want 1.1", leader)
		}
		w.publish("1.1")
	})
}

func TestLoserOfACampaignGivesUpPreVotesIfItsDiskHangs(t *testing.T) {
	watchTrio(t, nil, func(t *testing.T, w *watchedTrio) {
		loser := contest(t, w)
		term, end := uint64(loser.Term()), endOf(loser.cfg.Log)
		held, release := w.replicas["3.1"].node.fs.holdSync()
		defer release()
		go func() {
			_, _ = loser.Deliver(&hraft.AppendEntriesRequest{RPCHeader: header("2.1"), Term: term,
				PrevLogEntry: uint64(end.Index), PrevLogTerm: uint64(end.Term), Entries: []*hraft.Log{noop(uint64(end.Index)+1, term)}})
		}()
		<-held
		pass(2 * loser.cfg.HeartbeatTimeout)
		var refused atomic.Bool
		go func() { refused.Store(!askPreVote(loser)) }()
		if pass(loser.cfg.ElectionTimeout * 3 / 2); !refused.Load() {
			t.Error("the pre-vote is not refused after the election timeout")
		}
	})
}

// A voter that has missed a change of members must still elect the new one.
func TestVoteForAnUnknownServerWithALongerLog(t *testing.T) {
	n := newNode(t)
	n.open()
	g, _ := n.follower(t)
	for _, last := range []uint64{2, 3} { // the voter's log ends at 2
		r, err := g.Deliver(&hraft.RequestVoteRequest{RPCHeader: header("9.1"), Term: 5, LastLogTerm: 1, LastLogIndex: last, LeadershipTransfer: true})
		must(t, err)
		if granted := r.(*hraft.RequestVoteResponse).Granted; granted != (last == 3) {
			t.Errorf("a log that ends at %d: granted is %v", last, granted)
		}
	}
	if b, _ := g.cfg.Stable.State(); b.Candidate != "9.1" {
		t.Errorf("the stored vote is for %q", b.Candidate)
	}
}

// slowWrite is longer than raft's timers wait.
const slowWrite = 3 * watchedTimeout

// campaignSlowly silences the leader, and has a replica with a slow disk begin an election.
func campaignSlowly(w *watchedTrio, id ServerID) *Group {
	w.replicas[id].node.votes.before.Store(new(func() error { <-time.After(slowWrite); return nil }))
	w.silence("1.1")
	g := w.replicas[id].Group()
	must(w.t, g.Campaign())
	synctest.Wait()
	return g
}

// The voter's timer fires while the candidate stores its term, and again while it stores its own vote.
func TestVoterDoesNotDeposeASlowCandidate(t *testing.T) {
	for range 10 { // raft takes the votes and the pre-vote in random order
		watchTrio(t, nil, func(t *testing.T, w *watchedTrio) {
			term := w.replicas["3.1"].Group().Term()
			g := campaignSlowly(w, "3.1")
			if pass(2*slowWrite + time.Second); !g.IsLeader() || g.Term() != term+1 {
				t.Errorf("%q leads in term %d, want 3.1 in term %d", g.Leader(), g.Term(), term+1)
			}
		})
	}
}

// Only the rival's request tells the replica with the higher rank that the vote is split.
func TestSlowCandidateAnswersARivalOfLowerRank(t *testing.T) {
	watchTrio(t, nil, func(t *testing.T, w *watchedTrio) {
		term, end := w.replicas["2.1"].Group().Term(), endOf(w.replicas["3.1"].Group().cfg.Log)
		got, err := campaignSlowly(w, "2.1").Deliver(&hraft.RequestVoteRequest{RPCHeader: header("3.1"), Term: uint64(term) + 1,
			LastLogTerm: uint64(end.Term), LastLogIndex: uint64(end.Index), LeadershipTransfer: true})
		if err != nil || got.(*hraft.RequestVoteResponse).Granted {
			t.Errorf("the answer is %+v, %v; want a refused vote", got, err)
		}
	})
}
