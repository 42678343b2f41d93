package raft

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

// rejoin starts a new replica, and gives it the first of the leader's 100 entries. That entry makes it one of the voters.
func (c *testGroups) rejoin(t *testing.T, id ServerID, voters []ServerID) *Group {
	t.Helper()
	g := c.start(id, joining, func(cfg *GroupConfig) { must(t, cfg.Stable.AdvanceTerm(5)) }) // as after checkFirstLeader
	if appendTo(t, g, 5, 100, 5, 100).Success {
		t.Fatal("an empty log has entry 100")
	}
	first := &hraft.Log{Index: 1, Term: 1, Type: hraft.LogConfiguration, Data: configurationOf(voters)}
	if !appendTo(t, g, 5, 0, 0, 100, first).Success {
		t.Fatal("the first entry was refused")
	}
	return g
}

func joining(c *GroupConfig) { c.Joining = func() bool { return true } }

// inSimulatedTime runs a test with groups whose timers need no real time.
func inSimulatedTime(t *testing.T, test func(*testing.T, *testGroups)) {
	simulate(t, func(t *testing.T) { test(t, newTestGroups(t)) })
}

// New replicas lose their leader while they have only a configuration in which they once were a majority.
func TestNewReplicasElectNobodyOnAnEarlierConfiguration(t *testing.T) {
	for name, voters := range map[string][]ServerID{"two of three": {"1.1", "2.1", "3.1"}, "both": {"2.1", "3.1"}, "alone": {"2.1"}} {
		t.Run(name, func(t *testing.T) {
			inSimulatedTime(t, func(t *testing.T, c *testGroups) {
				for _, id := range voters {
					if id != "1.1" {
						c.rejoin(t, id, voters)
					}
				}
				nobodyLeads := func(when string) {
					t.Helper()
					pass(time.Minute)
					for id, g := range c.groups {
						if g.IsLeader() {
							t.Fatalf("%s, %s leads without 99 committed entries", when, id)
						}
					}
				}
				nobodyLeads("after the timers")
				wantErr(t, c.groups["2.1"].Campaign(), ErrRefused)

				c.groups["2.1"].Stop()
				c.nodes["2.1"].close()
				c.nodes["2.1"].open()
				c.startOn(c.nodes["2.1"], "2.1", joining)
				nobodyLeads("after a restart")
			})
		})
	}
}

// A replica that was away for long still counts the server of a new replica as a voter.
func TestNewReplicaVotesOnlyForLogsWithItsPast(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T, c *testGroups) {
		ask := func(g *Group, lastIndex uint64) bool {
			r, err := g.Deliver(&hraft.RequestVoteRequest{RPCHeader: header("3.1"), Term: uint64(g.Term()) + 6, LastLogTerm: 5, LastLogIndex: lastIndex, LeadershipTransfer: true})
			return err == nil && r.(*hraft.RequestVoteResponse).Granted
		}
		if ask(c.start("4.1", joining), 50) {
			t.Error("a replica that has not heard from the leader has voted")
		}
		g := c.rejoin(t, "2.1", threeServers)
		if ask(g, 99) {
			t.Error("it has voted for a log that may lack what it once acknowledged")
		}
		if !ask(g, 100) {
			t.Error("it has not voted for a whole log")
		}
	})
}

// A group shrinks to one server and grows again. The new replicas get their votes only with the whole log, and can then lead.
func TestNewReplicasVoteWhenTheyHaveCaughtUp(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T, c *testGroups) {
		first := c.start("1.1")
		wait(t, first.Leading(), "leadership")
		for round := range 2 {
			c.reconcile(threeServers[:1], nil)
			for _, id := range threeServers[1:] {
				if round > 0 {
					c.groups[id].Stop()
				}
				c.start(id, joining)
			}
			c.reconcile(threeServers, nil)
		}
		for _, id := range threeServers[1:] {
			eventually(t, "the replica misses nothing", func() bool { return c.groups[id].cfg.Stable.Missing() == rpc.Position{} })
		}
		c.leader().Stop()
		c.leader()
	})
}

// The log is so short that an empty replica is near its end.
func TestLearnerWithoutEntriesGetsNoVote(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T, c *testGroups) {
		first := c.start("1.1")
		wait(t, first.Leading(), "leadership")
		learner := c.start("2.1", joining)
		held := make(chan struct{})
		c.net.mu.Lock()
		c.net.passed = func(_, _ ServerID, request any) {
			if r, ok := request.(*hraft.AppendEntriesRequest); ok && !rpc.IsHeartbeat(r) {
				<-held
			}
		}
		c.net.mu.Unlock()
		release := sync.OnceFunc(func() { close(held) })
		defer release()
		two := threeServers[:2]
		for range 3 {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			_, _ = first.Reconcile(ctx, two, nil)
			cancel()
			pass(100 * time.Millisecond)
		}
		if voters, _ := membersOf(first); slices.Contains(voters, "2.1") || learner.cfg.Log.Bounds().Last != storage.Index(0) {
			t.Fatalf("the voters are %v; the learner's log ends at %d", voters, learner.cfg.Log.Bounds().Last)
		}
		release()
		pass(time.Second)
		must(t, ignore(first.Reconcile(t.Context(), two, nil)))
		c.check(two, nil)
	})
}
