package raft

import (
	"context"
	"slices"
	"testing"
	"time"
)

// testGroups is a set of replicas of one group, each on a node of its own. The group starts with 1.1 alone.
type testGroups struct {
	tb     testing.TB
	net    *network
	nodes  map[ServerID]*testNode
	groups map[ServerID]*Group
}

func newTestGroups(tb testing.TB) *testGroups {
	return &testGroups{tb: tb, net: newNetwork(tb), nodes: make(map[ServerID]*testNode), groups: make(map[ServerID]*Group)}
}

func (c *testGroups) start(id ServerID, change ...func(*GroupConfig)) *Group {
	c.tb.Helper()
	n := newNode(c.tb)
	n.open()
	return c.startOn(n, id, change...)
}

func (c *testGroups) startOn(n *testNode, id ServerID, change ...func(*GroupConfig)) *Group {
	c.tb.Helper()
	g, _, err := n.startGroup(append([]func(*GroupConfig){func(cfg *GroupConfig) {
		cfg.Server, cfg.Join, cfg.Peers = id, id != "1.1", c.net.peers(id)
		cfg.HeartbeatTimeout, cfg.ElectionTimeout = 300*time.Millisecond, 300*time.Millisecond
	}}, change...)...)
	must(c.tb, err)
	c.tb.Cleanup(func() { c.net.join(id, nil); g.Stop() })
	c.net.join(id, g)
	c.nodes[id], c.groups[id] = n, g
	return g
}

// leader waits for a leader and returns it.
func (c *testGroups) leader() *Group {
	c.tb.Helper()
	var found *Group
	eventually(c.tb, "a leader", func() bool {
		for _, g := range c.groups {
			if g.IsLeader() {
				found = g
			}
		}
		return found != nil
	})
	return found
}

// reconcile calls Reconcile on the current leader until it is settled. It returns how the number of voters changed.
func (c *testGroups) reconcile(voters, learners []ServerID) (numbers []int) {
	c.tb.Helper()
	eventually(c.tb, "the members", func() bool {
		g := c.leader()
		settled, err := g.Reconcile(c.tb.Context(), voters, learners)
		if err != nil { // for example, the leader could not pass its leadership on in time; nodes try again too
			c.tb.Log(err)
		}
		n := 0
		for _, m := range g.Members() {
			if m.Voter {
				n++
			}
		}
		if len(numbers) == 0 || numbers[len(numbers)-1] != n {
			numbers = append(numbers, n)
		}
		return settled
	})
	return numbers
}

func membersOf(g *Group) (voters, learners []ServerID) {
	for _, m := range g.Members() {
		if m.Voter {
			voters = append(voters, m.Server)
		} else {
			learners = append(learners, m.Server)
		}
	}
	slices.Sort(voters)
	return voters, learners
}

func (c *testGroups) check(voters, learners []ServerID) {
	c.tb.Helper()
	v, l := membersOf(c.leader())
	if !slices.Equal(v, voters) || !slices.Equal(l, learners) {
		c.tb.Fatalf("voters %v and learners %v, want %v and %v", v, l, voters, learners)
	}
}

func TestReconcile(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T, c *testGroups) {
		first := c.start("1.1")
		wait(t, first.Leading(), "leadership")
		for range 50 {
			_, err := first.Propose(t.Context(), []byte("x")).Wait()
			must(t, err)
		}
		all := []ServerID{"1.1", "2.1", "3.1"}
		// No other server is running yet that could become a voter.
		settled, err := first.Reconcile(t.Context(), all, nil)
		must(t, err)
		if v, l := membersOf(first); settled || len(v) != 1 || len(l) != 1 {
			t.Fatalf("voters %v, learners %v", v, l)
		}
		c.start("2.1")
		eventually(t, "the learner", func() bool {
			_, err := first.Reconcile(t.Context(), all, nil)
			must(t, err)
			return c.groups["2.1"].Applied() == first.Applied() && len(first.Members()) == 3
		})
		// With two voters, the group could not lose either of them.
		if v, _ := membersOf(first); len(v) != 1 {
			t.Fatalf("voters %v, although the third server is missing", v)
		}
		c.start("3.1")
		c.reconcile(all, nil)
		c.check(all, nil)

		// Another server replaces the leader, which stays as a learner.
		c.start("4.1")
		c.reconcile([]ServerID{"2.1", "3.1", "4.1"}, []ServerID{"1.1"})
		c.check([]ServerID{"2.1", "3.1", "4.1"}, []ServerID{"1.1"})
		c.reconcile([]ServerID{"2.1", "3.1", "4.1"}, nil)
		c.check([]ServerID{"2.1", "3.1", "4.1"}, nil)

		// A server that never answers again is replaced too.
		c.net.isolate("4.1", true)
		c.start("4.2")
		c.reconcile([]ServerID{"2.1", "3.1", "4.2"}, nil)
		c.check([]ServerID{"2.1", "3.1", "4.2"}, nil)
	})
}

// A server leaves a group, removes its log and comes back while the same leader leads. It must catch up before it votes.
func TestReconcileForgetsWhatAServerHad(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T, c *testGroups) {
		lasting := func(cfg *GroupConfig) { cfg.HeartbeatTimeout, cfg.ElectionTimeout = 10*time.Second, 10*time.Second }
		first := c.start("1.1", lasting)
		wait(t, first.Leading(), "leadership")
		c.start("2.1", lasting)
		old := c.start("3.1", lasting)
		all := []ServerID{"1.1", "2.1", "3.1"}
		c.reconcile(all, nil)
		_, err := first.Propose(t.Context(), []byte("x")).Wait()
		must(t, err)
		eventually(t, "the third server", func() bool { return old.Applied() == first.Applied() })
		c.reconcile(all[:2], nil)
		old.Stop()
		c.net.join("3.1", nil)
		for range 10 {
			must(t, ignore(first.Reconcile(t.Context(), all, nil)))
		}
		c.check(all[:2], all[2:])
		c.start("3.1", lasting)
		c.reconcile(all, nil)
		c.check(all, nil)
	})
}

func TestForward(t *testing.T) {
	c := newTestGroups(t)
	var handled []string
	forwarded := func(g **Group) func(*GroupConfig) {
		return func(cfg *GroupConfig) {
			cfg.Forwarded = func(ctx context.Context, request []byte) error {
				if string(request) == "bad" {
					return ErrUnknownOutcome
				}
				handled = append(handled, string(request))
				_, err := (*g).Propose(ctx, slices.Clone(request)).Wait()
				return err
			}
		}
	}
	var one, two *Group
	one = c.start("1.1", forwarded(&one))
	wait(t, one.Leading(), "leadership")
	two = c.start("2.1", forwarded(&two))
	must(t, one.Forward(t.Context(), []byte("here")))
	must(t, ignore(one.Reconcile(t.Context(), []ServerID{"1.1"}, []ServerID{"2.1"})))
	must(t, two.Forward(t.Context(), []byte("there")))
	must(t, two.Confirm(t.Context()))
	if two.Applied() != one.Applied() || !slices.Equal(handled, []string{"here", "there"}) {
		t.Fatalf("applied %d and %d, handled %q", one.Applied(), two.Applied(), handled)
	}
	wantErr(t, two.Forward(t.Context(), []byte("bad")), ErrUnknownOutcome)
	c.net.isolate("1.1", true)
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	wantErr(t, two.Forward(ctx, []byte("nowhere")), context.DeadlineExceeded)
}

func ignore(_ bool, err error) error { return err }

// A group of one server on a node with peers has no short timers. It gets them when another server is added, and loses nothing by that.
func TestALoneServerIsAsQuietAsOneWithoutPeers(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T, c *testGroups) {
		g := c.start("1.1", func(cfg *GroupConfig) { cfg.HeartbeatTimeout, cfg.ElectionTimeout = 0, 0 })
		wait(t, g.Leading(), "leadership")
		lease := func() time.Duration {
			conf := g.cfg.raftConfig(nil, g.single.Load())
			return conf.LeaderLeaseTimeout
		}
		if lease() != singleTimeout {
			t.Fatalf("it wakes up every %s", lease())
		}
		_, err := g.Propose(t.Context(), []byte("x")).Wait()
		must(t, err)
		must(t, ignore(g.Reconcile(t.Context(), []ServerID{"1.1"}, []ServerID{"2.1"})))
		if lease() != 2*time.Second {
			t.Fatalf("with another server it wakes up every %s", lease())
		}
		two := c.start("2.1")
		must(t, two.Confirm(t.Context()))
		if two.Applied() != g.Applied() {
			t.Fatalf("applied %d and %d", two.Applied(), g.Applied())
		}
	})
}

// Damage that a single server has skipped stays in the log when a second server is added.
func TestAGroupGrowsWithDamageInItsLog(t *testing.T) {
	c := newTestGroups(t)
	g := c.start("1.1")
	wait(t, g.Leading(), "leadership")
	for _, data := range []string{"the first command", "the second command", "the third command"} {
		_, err := g.Propose(t.Context(), []byte(data)).Wait()
		must(t, err)
	}
	killed := c.nodes["1.1"].copyKilled()
	killed.damage([]byte("the second command"), []byte("the second command"))
	killed.open()
	g, m, err := killed.startGroup(func(cfg *GroupConfig) { cfg.Peers = newNetwork(t).peers("1.1") })
	must(t, err)
	defer g.Stop()
	wait(t, g.Leading(), "leadership")
	must(t, ignore(g.Reconcile(t.Context(), []ServerID{"1.1"}, []ServerID{"2.1"})))
	must(t, g.Barrier(t.Context()))
	if len(m.applied) != 3 || m.applied[1] != "" || m.applied[2] != "the third command" {
		t.Fatalf("applied %q", m.applied)
	}
}

// The first server of a group is killed after the group has grown. Damage then hides the entries that gave the others their votes.
func TestDamageDoesNotMakeAServerTheOnlyVoterAgain(t *testing.T) {
	const before, during, after = "before the group grew", "while the others learned", "after they got their votes"
	for name, damaged := range map[string][2]string{"one entry": {during, during}, "all changes of members": {before, after}} {
		t.Run(name, func(t *testing.T) {
			inSimulatedTime(t, func(t *testing.T, c *testGroups) {
				first := c.start("1.1")
				wait(t, first.Leading(), "leadership")
				propose := func(data string) {
					t.Helper()
					_, err := first.Propose(t.Context(), []byte(data)).Wait()
					must(t, err)
					pass(time.Second)
				}
				propose(before)
				c.start("2.1", joining)
				c.start("3.1", joining)
				c.reconcile(threeServers[:1], threeServers[1:])
				propose(during)
				c.reconcile(threeServers, nil)
				propose(after)
				propose("the last entry")

				killed := c.nodes["1.1"].copyKilled()
				first.Stop()
				killed.damage([]byte(damaged[0]), []byte(damaged[1]))
				killed.open()
				c.net.isolate("1.1", true)
				again := c.startOn(killed, "1.1")
				pass(time.Minute)
				if voters, _ := membersOf(again); again.IsLeader() || !slices.Equal(voters, threeServers) {
					t.Fatalf("cut off from the others, it leads: %v; its voters are %v", again.IsLeader(), voters)
				}

				c.net.isolate("1.1", false)
				pass(time.Minute)
				if got, want := again.Applied(), c.leader().Applied(); got != want {
					t.Errorf("it has applied %d of %d entries", got, want)
				}
			})
		})
	}
}
