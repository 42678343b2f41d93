package raft

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"
)

func TestThrottleKeepsItsRate(t *testing.T) {
	th := NewThrottle(1000)
	now := th.filled
	sent, waited := int64(0), time.Duration(0)
	for sent < 10_000 {
		if wait := th.take(500, now); wait > 0 {
			now, waited = now.Add(wait), waited+wait
		} else {
			sent += 500
		}
	}
	if waited < 9*time.Second || waited > 10*time.Second {
		t.Errorf("%d bytes at 1000 a second took %s", sent, waited)
	}
	th.SetRate(0)
	if wait := th.take(1<<40, now); wait != 0 {
		t.Errorf("without a limit it waits for %s", wait)
	}
}

func TestThrottleEndsWithItsContext(t *testing.T) {
	th := NewThrottle(1)
	ctx, cancel := context.WithCancel(t.Context())
	must(t, th.Wait(ctx, 1<<30)) // takes more than there is
	done := make(chan error, 1)
	go func() { done <- th.Wait(ctx, 1) }()
	cancel()
	if err := <-done; !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
	var none *Throttle
	must(t, none.Wait(t.Context(), 1<<30))
}

// A new replica gets its entries slowly. Publishers do not wait for it, and what they publish does not count.
func TestLearnersAreSlowedDown(t *testing.T) {
	c := newTestGroups(t)
	th := NewThrottle(1)
	g := c.start("1.1", func(cfg *GroupConfig) { cfg.Learners = th })
	wait(t, g.Leading(), "leadership")
	propose := func(count, bytes int) {
		t.Helper()
		for range count {
			_, err := g.Propose(t.Context(), make([]byte, bytes)).Wait()
			must(t, err)
		}
	}
	propose(100, 1000)
	must(t, th.Wait(t.Context(), 1<<30)) // from now on there is nothing left for new replicas
	must(t, ignore(g.Reconcile(t.Context(), []ServerID{"1.1"}, []ServerID{"2.1"})))
	eventually(t, "the group knows the learner", func() bool { return g.isLearner("2.1") })
	two := c.start("2.1")
	propose(100, 10) // so many bytes may pass the throttle, which is less than the first request
	if applied := two.Applied(); applied != 0 {
		t.Errorf("the new replica has got %d entries", applied)
	}
	th.SetRate(0)
	eventually(t, "without a limit it catches up", func() bool { return two.Applied() == g.Applied() })
	if v, l := membersOf(g); !slices.Equal(v, []ServerID{"1.1"}) || !slices.Equal(l, []ServerID{"2.1"}) {
		t.Errorf("voters %v, learners %v", v, l)
	}
}

// A group that has shrunk to one server treats damage like a group that never had another one.
func TestGroupGrowsAndShrinks(t *testing.T) {
	c := newTestGroups(t)
	g := c.start("1.1")
	wait(t, g.Leading(), "leadership")
	c.start("2.1")
	c.start("3.1")
	c.reconcile([]ServerID{"1.1", "2.1", "3.1"}, nil)
	c.reconcile([]ServerID{"1.1"}, nil)
	c.check([]ServerID{"1.1"}, nil)
	g.restart(g.current())
	wait(t, g.Leading(), "leadership after a restart")
	if !g.single.Load() {
		t.Error("after a restart the group does not know that it has one server")
	}
}
