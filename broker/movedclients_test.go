package broker

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/wire"
)

// Programs with every kind of handle on a partition go on when its only replica moves to another node.
func TestClientsFollowReplicas(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 3)
	st := createOn(t, nodes[0], cluster.StreamSpec{Name: "s", Replicas: 1})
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

	old := dial(t, nodes[first-1])
	h := hello()
	h.Features = wire.FeatureReplicas
	old.send(h.AppendTo([]byte(wire.Magic), 0))
	old.recv(wire.OpWelcome)
	old.send((&wire.Subscribe{Filter: "s", Start: wire.Start{From: wire.FromNext}, Credit: 1 << 20, Partitions: []wire.PartitionRef{{Stream: st.ID}}}).AppendTo(nil, old.next()))
	old.recv(wire.OpOK)
	to := first%3 + 1
	move(t, nodes[0], st, to)
	awaitPlace(t, nodes, st, to)
	f := old.recv(wire.OpTopology)
	top := wire.Topology{Version: f.Version}
	if err := top.Decode(f.Body); err != nil || !slices.Equal(top.Streams[0].Partitions[0].Replicas.IDs(), []uint64{to}) {
		t.Errorf("a reader of the partition learns %+v, %v", top.Streams, err)
	}
	if e := old.recvError(wire.CodeNotLeader); e.Leader != nodes[to-1].Addr().String() {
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
	nodes := startCluster(t, 4)
	st := createOn(t, nodes[0], cluster.StreamSpec{Name: "s", Replicas: 3})
	publish(t, leaderOf(t, nodes, st), st, values("s", 10, "v%d")...)
	var away *Node
	target := []uint64{}
	for _, n := range nodes {
		if holds := n.holdsAny(st); holds && away == nil && !n.catalog.Leads() {
			away = n
		} else {
			target = append(target, n.identity.Node)
		}
	}
	away.abort()
	running := []*Node{}
	for _, n := range nodes {
		if n != away {
			running = append(running, n)
		}
	}
	move(t, running[0], st, target...)
	eventually(t, "the replicas have moved", func() bool {
		at := running[0].catalog.State().Streams[st.ID].Partitions[0]
		return at.Target == nil && at.Moved
	})
	back := startNode(t, away.data.dir, inCluster(running[0]))
	awaitPlace(t, append(running, back), st, target...)
	if got := fetchAll(t, running[0], st); len(got) != 10 {
		t.Errorf("%d records are left", len(got))
	}
	for _, n := range running { // it can get a replica again
		if n.identity.Node != running[0].identity.Node {
			target = []uint64{running[0].identity.Node, n.identity.Node, back.identity.Node}
		}
	}
	move(t, running[0], st, target...)
	eventually(t, "it has a replica again", func() bool {
		p := back.partitions.all()[partKey{st.ID, 0}]
		return p != nil && !p.joining.Load() && p.raft.HighWatermark() == 10
	})
}
