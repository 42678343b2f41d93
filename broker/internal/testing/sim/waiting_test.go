//go:build sim

package sim

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/peer"
	client "github.com/tidewire/tidewire/client/go"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// succeeds makes one call, which must succeed within the limit.
func (w *world) succeeds(what string, limit time.Duration, call func(context.Context) error) {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.ctx, limit)
	defer cancel()
	began := time.Now()
	w.await(what, 0, func() error { return call(ctx) })
	w.say("%s: %s took %.1f s", w.t.Name(), what, time.Since(began).Seconds())
}

// leaderOfCatalog waits for the leader of a settled cluster. Its election may end after those of the partitions.
func (w *world) leaderOfCatalog() *machine {
	leads := func(m *machine) bool { return m.node().Catalog.Leads() }
	w.await("leader", 5*time.Second, func() error {
		if !slices.ContainsFunc(w.machines, leads) {
			return errors.New("the catalog has no leader")
		}
		return nil
	})
	return w.machines[slices.IndexFunc(w.machines, leads)]
}

// connectOnlyTo returns a Go client that has the address of one node.
func (w *world) connectOnlyTo(m *machine) *client.Client {
	c := must(client.Connect(w.ctx, m.address(), client.WithDialer(w.newHost().DialContext)))
	w.t.Cleanup(func() { go c.Close() })
	return c
}

func publishOne(c *client.Client, subject string) func(context.Context) error {
	return func(ctx context.Context) error {
		_, err := c.Publish(ctx, client.Message{Subject: subject})
		return err
	}
}

func TestNoWaitForASilentNode(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "a"})
	c := w.connect()
	w.machines[0].cutPower()
	w.succeeds("publish", 6*time.Second, publishOne(c, "a"))
}

// The leader's disk hangs while it stores the command, so it never answers. The followers have the command, and commit it.
func TestNoWaitForADeposedLeader(t *testing.T) {
	w := newCluster(t, 3)
	time.Sleep(5 * time.Second)
	leader := w.leaderOfCatalog()
	c := w.connectOnlyTo(w.machines[leader.id%3])
	leader.disk.Hung = true
	w.succeeds("create", 20*time.Second, func(ctx context.Context) error {
		_, err := c.CreateStream(ctx, client.StreamConfig{Name: "a"})
		return err
	})
}

// fill returns when the node knows that its disk is full.
func (w *world) fill(m *machine) {
	// The part of the reserve for the WAL is larger than minFree, so freeing it could end the fault.
	m.disk.Files().WriteFile("reserve", make([]byte, minFree/2))
	m.disk.Fill(minFree / 2)
	w.await("full", patience, func() error {
		if !m.node().Disk.Space.Full.Load() {
			return errors.New("the node has room")
		}
		return nil
	})
}

func TestNoWaitForAFullNode(t *testing.T) {
	w := newCluster(t, 3)
	c := w.connect()
	w.fill(w.machines[0])
	for _, s := range []client.StreamConfig{{Name: "a", Replicas: 1, Partitions: 3}, {Name: "b", Replicas: 3}} {
		w.succeeds("create", 5*time.Second, func(ctx context.Context) error {
			_, err := c.CreateStream(ctx, s)
			return err
		})
	}
	w.succeeds("publish", 5*time.Second, func(ctx context.Context) error { return publishEverywhere(ctx, c) })
	w.succeeds("publish", 5*time.Second, publishOne(c, "b"))

	w.fill(w.machines[1])
	ctx, cancel := context.WithTimeout(w.ctx, 5*time.Second)
	defer cancel()
	if _, err := c.CreateStream(ctx, client.StreamConfig{Name: "c", Replicas: 3}); !errors.Is(err, client.ErrOverloaded) {
		t.Errorf("with a full majority: got %v, want OVERLOADED", err)
	}
}

// The empty logs of the stream need more space than the first node has left.
func TestWideStreamSparesAFullNode(t *testing.T) {
	for asked := range 2 {
		t.Run(fmt.Sprint("asked=", asked+1), func(t *testing.T) {
			w := newCluster(t, 3)
			full, c, acked := w.machines[0], w.connectOnlyTo(w.machines[asked]), ledger{}
			w.fill(full)
			w.succeeds("create", 15*time.Second, func(ctx context.Context) error {
				_, err := c.CreateStream(ctx, client.StreamConfig{Name: "a", Replicas: 3, Partitions: 50})
				return err
			})
			w.publishMore(c, "a", 50, acked)
			w.await("read", 0, func() error { return w.read(w.connectOnlyTo(full), "a", 50).covers(acked) })
			w.succeeds("subscribe", 5*time.Second, func(ctx context.Context) error { // it asks the node for the leaders
				_, err := w.connectOnlyTo(full).Subscribe(ctx, "a", client.FromNext())
				return err
			})
			if n := full.node(); n == nil || n.Err() != nil || n.Disk.State().Free < minFree/4 {
				t.Fatal("the stream has used up the space of the full node")
			}
			w.heal()
			w.await("recovery", time.Minute, w.settled)
		})
	}
}

func TestStreamThatFitsNowhere(t *testing.T) {
	w := newCluster(t, 3)
	for _, m := range w.machines {
		m.disk.Fill(2 * minFree)
		w.await("look", patience, func() error {
			if free := m.node().Disk.State().Free; free > 3*minFree {
				return fmt.Errorf("%d bytes are free", free)
			}
			return nil
		})
	}
	c := w.connect()
	if _, err := c.CreateStream(w.ctx, client.StreamConfig{Name: "a", Partitions: 50}); !errors.Is(err, client.ErrLimit) {
		t.Errorf("got %v, want LIMIT", err)
	}
	must(c.CreateStream(w.ctx, client.StreamConfig{Name: "a", Partitions: 2}))
}

// Nodes with and without a replica ask the leader of a partition just as it fails.
func TestQuestionOutlastsAnElection(t *testing.T) {
	w := newCluster(t, 4)
	w.create(&adminv1.Stream{Name: "a"})
	for _, m := range w.machines {
		leader := w.leader("a")
		if m == leader {
			continue
		}
		leader.cutPower()
		w.succeeds("question", 5*time.Second, func(ctx context.Context) error {
			_, err := consume.CountNATS(ctx, m.node().Replicas, m.node().Catalog.State().Stream("a"))
			return err
		})
		w.heal()
		w.await("recovery", time.Minute, w.settled)
	}
}

// A write to the catalog hangs, so the node refuses clients. It has written nothing to the partition that it leads.
func TestNoWaitForAnIdleLeaderWithAHungDisk(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "a"})
	leader := w.leader("a")
	c := w.connectOnlyTo(w.machines[leader.id%3])
	leader.disk.Hung = true
	go c.CreateStream(w.ctx, client.StreamConfig{Name: "b"})
	time.Sleep(15 * time.Second)
	w.succeeds("publish", 5*time.Second, publishOne(c, "a"))
}

// The only write that hangs is that of the successor's term.
func TestNoWaitForALeaderThatCannotStepDown(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "a"})
	c := w.connect()
	w.succeeds("publish", time.Second, publishOne(c, "a"))
	time.Sleep(10 * time.Second)
	leader := w.leader("a")
	leader.disk.Hung = true
	go leader.replica(leader.node().Catalog.State().Stream("a").ID, 0).Raft.Group().Transfer(w.ctx, "")
	time.Sleep(time.Second)
	w.succeeds("publish", 15*time.Second, publishOne(c, "a"))
}

// A node without a replica describes a partition whose replica with a hung disk neither confirms nor knows the leader.
func TestNoWaitForAHungReplicaElsewhere(t *testing.T) {
	w := newCluster(t, 4)
	w.create(&adminv1.Stream{Name: "a"})
	hung := w.leader("a")
	st := hung.node().Catalog.State().Stream("a")
	c := w.connectOnlyTo(w.machines[slices.IndexFunc(w.machines, func(m *machine) bool { return m.replica(st.ID, 0) == nil })])
	hung.disk.Hung = true
	w.succeeds("publish", 30*time.Second, publishOne(c, "a"))
	w.succeeds("describe", time.Second, func(ctx context.Context) error {
		s, err := c.Stream(ctx, "a")
		if err == nil && s.Records() != 1 {
			t.Errorf("got %+v, want one record", s)
		}
		return err
	})
}

// The only write that hangs is a vote for the catalog. Without the catalog, the partition's leader admits no producer.
func TestNoWaitForANodeThatCannotVote(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "a"})
	hung := w.leader("a")
	for i := range 2 {
		time.Sleep(5 * time.Second)
		hung.disk.Hung = i == 1
		w.await("campaign", 0, w.machines[(hung.id+i)%3].node().Catalog.Group().Campaign)
	}
	time.Sleep(time.Second)
	w.succeeds("publish", 15*time.Second, publishOne(w.connect(), "a"))
}

func TestSilentReplicaHidesNoOtherPartition(t *testing.T) {
	w := newCluster(t, 4)
	w.create(&adminv1.Stream{Name: "a", Replicas: 1, Partitions: 4})
	w.machines[3].cutPower()
	ctx, cancel := context.WithTimeout(w.ctx, peer.StatusTime)
	defer cancel()
	n := w.machines[0].node()
	if got := n.Replicas.LookAt(ctx, n.Catalog.State().Living(), false); len(got) != 2 {
		t.Errorf("got %+v, want the partitions of nodes 2 and 3", got)
	}
}
