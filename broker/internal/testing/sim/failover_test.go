//go:build sim

package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

func TestFailoverAfterPowerCut(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "a"})
	c := w.connect()
	must(c.Publish(w.ctx, client.Message{Subject: "a"}))
	time.Sleep(rand.N(10 * time.Second)) // the partition may become idle

	w.leader("a").cutPower()
	began := time.Now()
	ack, err := c.Publish(w.ctx, client.Message{Subject: "a"})
	if took := time.Since(began); err != nil || ack.Offset != 1 || took > 5*time.Second {
		t.Errorf("got %+v, %v after %v; want offset 1 within 5s", ack, err, took)
	}
	w.heal()
	w.await("recovery", time.Minute, w.settled)
	w.await("recovery", time.Minute, w.healthy)
}

// The first follower that loses the leader asks the second one too early. If Raft's timer has made the second one a
// candidate by the time it notices the loss, only the first one can start the election.
func TestFailoverWhenFollowersLoseTheLeaderInTurn(t *testing.T) {
	w := newCluster(t, 3)
	for range 100 {
		time.Sleep(time.Second + rand.N(time.Second))
		leader := w.leaderOfCatalog()
		first := w.machines[leader.id%3]
		w.net.Cut(leader.ip, first.ip)
		time.Sleep(300 * time.Millisecond)
		leader.cutPower()
		ctx, cancel := context.WithTimeout(w.ctx, 4*time.Second)
		w.await("catalog", 4*time.Second, func() error { return first.node().Catalog.Confirm(ctx) })
		cancel()
		w.heal()
		w.await("recovery", time.Minute, w.settled)
	}
}

// Two nodes of a move's target do not reach each other. The node that leaves reaches both, but gives up any leadership.
func TestMoveEndsWithABrokenLink(t *testing.T) {
	w := newWorld(t)
	w.link.Delay = 25 * time.Millisecond
	w.boot(4)
	w.create(&adminv1.Stream{Name: "a", Partitions: 16})
	w.net.Cut(w.machines[1].ip, w.machines[3].ip)
	time.Sleep(10 * time.Second)
	cat := w.machines[0].node().Catalog
	var moves []catalog.Move
	for _, p := range cat.State().Stream("a").Partitions {
		if slices.Contains(p.Nodes, 1) {
			moves = append(moves, catalog.Move{Group: p.Group, Target: []uint64{2, 3, 4}})
		}
	}
	w.ok(cat.MoveReplicas(w.ctx, moves), "move")
	w.await("move", *progressLimit, func() error {
		for _, p := range cat.State().Stream("a").Partitions {
			if p.Target != nil {
				return fmt.Errorf("%+v still moves", p)
			}
		}
		return nil
	})
}

// A voter has missed a move. The only replica that can lead is one that it does not know.
func TestLaggingVoterElectsANewMember(t *testing.T) {
	w, acked := newCluster(t, 5), ledger{}
	w.create(&adminv1.Stream{Name: "a"})
	first, lagging := w.machines[0], w.machines[1]
	lagging.kill()
	w.ok(first.node().Catalog.MoveReplicas(w.ctx, []catalog.Move{{Group: 1, Target: []uint64{1, 2, 4}}}), "move")
	time.Sleep(15 * time.Second)
	w.publishNamed(acked, "first")
	first.kill()
	lagging.start()
	if leader := w.leader("a"); leader.id != 4 {
		t.Errorf("node %d leads, want 4", leader.id)
	}
	w.recoversWith(acked)
}
