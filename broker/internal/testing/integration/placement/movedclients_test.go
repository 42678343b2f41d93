//go:build sim || faults

package placement_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/replica"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// Programs with every kind of handle on a partition go on when its only replica moves to another node.
func TestClientsFollowReplicas(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "s", Replicas: 1})
	first := st.Partitions[0].Nodes[0]
	c, err := client.Connect(t.Context(), nodes[first-1].Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	const count = 40
	publish := func(from, to int) {
		t.Helper()
		for i := from; i < to; i++ {
			if _, err := c.Publish(t.Context(), client.Message{Subject: "s", Value: fmt.Append(nil, i)}); err != nil {
				t.Fatal(err)
			}
		}
	}
	errDone := errors.New("all records were handled")
	half := make(chan string, 2)
	read := func(who string, each func(func(client.Record) error) error) <-chan error {
		done, seen := make(chan error, 1), make(map[string]bool)
		go func() {
			done <- each(func(r client.Record) error {
				if seen[string(r.Value)] = true; len(seen) == count/2 {
					half <- who
				}
				if len(seen) == count {
					return errDone
				}
				return nil
			})
		}()
		return done
	}
	consumer, err := c.Consumer(t.Context(), "billing", "s", client.FromFirst())
	if err != nil {
		t.Fatal(err)
	}
	defer consumer.Close()
	queue, err := c.Queue(t.Context(), "workers", "s", client.FromFirst())
	if err != nil {
		t.Fatal(err)
	}
	defer queue.Close()
	consumed := read("consumer", func(f func(client.Record) error) error { return consumer.Each(t.Context(), f) })
	worked := read("queue", func(f func(client.Record) error) error {
		ctx, stop := context.WithCancelCause(t.Context())
		defer stop(nil)
		err := queue.Each(ctx, func(d client.Delivery) error {
			if err := f(d.Record); err != nil {
				stop(err)
			}
			return nil
		})
		return err
	})
	publish(0, count/2)
	<-half
	<-half

	old := Dial(t, nodes[first-1])
	h := Hello()
	h.Features = wire.FeatureReplicas
	old.Send(h.AppendTo([]byte(wire.Magic), 0))
	old.Recv(wire.OpWelcome)
	old.Send((&wire.Subscribe{Filter: "s", Start: wire.Start{From: wire.FromNext}, Credit: 1 << 20, Partitions: []wire.PartitionRef{{Stream: st.ID}}}).AppendTo(nil, old.Next()))
	old.Recv(wire.OpOK)
	to := first%3 + 1
	Move(t, nodes[0], st, to)
	AwaitPlace(t, nodes, st, to)
	f := old.Recv(wire.OpTopology)
	top := wire.Topology{Version: f.Version}
	if err := top.Decode(f.Body); err != nil || !slices.Equal(top.Streams[0].Partitions[0].Replicas.IDs(), []uint64{to}) {
		t.Errorf("a reader of the partition learns %+v, %v", top.Streams, err)
	}
	if e := old.RecvError(wire.CodeNotLeader); e.Leader != nodes[to-1].Addr().String() {
		t.Errorf("a reader of the partition is sent to %q, want %s", e.Leader, nodes[to-1].Addr())
	}
	publish(count/2, count)
	for who, done := range map[string]<-chan error{"consumer": consumed, "queue": worked} {
		if err := <-done; !errors.Is(err, errDone) {
			t.Errorf("%s: %v", who, err)
		}
	}
	got, err := c.Fetch(t.Context(), "s", 0)
	if err != nil || got.HighWatermark != count {
		t.Errorf("FETCH: %+v, %v", got, err)
	}
}

// A node is down while its replicas move to others. When it is back, it removes them, although it knew nothing of the move when it started.
func TestNodeReturnsAfterItsReplicasMoved(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 4)
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "s", Replicas: 3})
	Publish(t, LeaderOf(t, nodes, st), st, Values("s", 10, "v%d")...)
	var away *node.Node
	target := []uint64{}
	for _, n := range nodes {
		if holds := n.Replicas.HoldsAny(st); holds && away == nil && !n.Catalog.Leads() {
			away = n
		} else {
			target = append(target, n.Identity.Node)
		}
	}
	away.Abort()
	running := []*node.Node{}
	for _, n := range nodes {
		if n != away {
			running = append(running, n)
		}
	}
	Move(t, running[0], st, target...)
	Eventually(t, "the replicas have moved", func() bool {
		at := running[0].Catalog.State().Streams[st.ID].Partitions[0]
		return at.Target == nil && at.Moved
	})
	back := StartNode(t, away.Disk.Data.Dir, InCluster(running[0]))
	AwaitPlace(t, append(running, back), st, target...)
	if got := FetchAll(t, running[0], st); len(got) != 10 {
		t.Errorf("%d records are left", len(got))
	}
	for _, n := range running { // it can get a replica again
		if n.Identity.Node != running[0].Identity.Node {
			target = []uint64{running[0].Identity.Node, n.Identity.Node, back.Identity.Node}
		}
	}
	Move(t, running[0], st, target...)
	Eventually(t, "it has a replica again", func() bool {
		p := back.Replicas.Partitions.All()[replica.Key{Stream: st.ID, Number: 0}]
		return p != nil && !p.Joining.Load() && p.Raft.HighWatermark() == 10
	})
}
