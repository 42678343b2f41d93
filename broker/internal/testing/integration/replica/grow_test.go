//go:build sim || faults

package replica_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// A stream gets more partitions while clients use it. They are told, and can publish there at once.
func TestMorePartitions(t *testing.T) {
	n := StartNode(t, t.TempDir())
	p, reader := Connect(t, n), Connect(t, n)
	st := p.Create(wire.CreateStream{Name: "orders"})
	corr, _ := p.Open(st, wire.Open{Idempotent: true})
	sub := reader.Subscribe(wire.Subscribe{Filter: "orders.>", Start: wire.Start{From: wire.FromNext}})
	Grow(t, n, "orders", 4)
	pushed := p.Topology()
	if len(pushed.Streams) != 1 || len(pushed.Streams[0].Partitions) != 4 || pushed.Streams[0].MapVersion <= st.MapVersion {
		t.Fatalf("the node tells %+v", pushed)
	}
	p.Send(wire.AppendPublish(nil, corr, Batch(t, 0, Message{Subject: "orders.new", Key: "", Value: "0"}))) // a producer goes on in its partition
	p.Acks(corr, 0, 1)
	p.Send((&wire.Open{Stream: st.ID, MapVersion: st.MapVersion}).AppendTo(nil, p.Next()))
	if e := p.RecvError(wire.CodeStaleMap); e.Value != pushed.Streams[0].MapVersion {
		t.Errorf("the new map version is %d, not %d", pushed.Streams[0].MapVersion, e.Value)
	}
	want := []string{"0"}
	for i := range uint32(4) {
		want = append(want, fmt.Sprint("in ", i))
		p.Fill(pushed.Streams[0], i, []Message{{Subject: "orders.new", Key: "", Value: want[i+1]}})
	}
	var got []string
	for _, r := range reader.Receive(sub, len(want)) {
		got = append(got, r.Value)
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		t.Errorf("the subscription got %q, want %q", got, want)
	}
}

// The pushed topology has the version that the client's features select.
func TestMorePartitionsInEachTopologyVersion(t *testing.T) {
	n := StartNode(t, t.TempDir())
	for version, features := range []wire.Features{0, wire.FeatureReplicas, wire.FeatureReplicas | wire.FeatureSkipped,
		^(wire.FeatureLastTime | wire.FeatureLarge), ^wire.FeatureLarge, ^wire.Features(0)} {
		st := Connect(t, n).StreamOf(fmt.Sprint("v", version))
		p, hello := Dial(t, n), Hello()
		hello.Features = features &^ wire.FeatureRates
		p.Send(hello.AppendTo([]byte(wire.Magic), 0))
		p.Recv(wire.OpWelcome)
		p.Open(st, wire.Open{})
		Grow(t, n, st.Name, 2)
		f := p.Recv(wire.OpTopology)
		pushed := wire.Topology{Version: f.Version}
		if err := pushed.Decode(f.Body); err != nil || int(f.Version) != version || len(pushed.Streams[0].Partitions) != 2 {
			t.Errorf("got %+v and %v, want version %d with 2 partitions", pushed, err, version)
		}
	}
}

// A stream that keeps the newest records of each key could show an old one as the newest, so it keeps its partitions.
func TestMorePartitionsOfStore(t *testing.T) {
	n := StartNode(t, t.TempDir())
	if _, err := Operator(n).CreateStream(t.Context(), catalog.StreamSpec{Name: "users", KeepLatest: 1}, false); err != nil {
		t.Fatal(err)
	}
	partitions := uint32(2)
	_, err := Operator(n).UpdateStream(t.Context(), "users", catalog.StreamUpdate{Partitions: &partitions}, false)
	if !errors.Is(err, catalog.ErrUnsupported) || !strings.Contains(err.Error(), "create another stream") {
		t.Error(err)
	}
}

// firstValues returns the first values that a reader yields, sorted.
func firstValues[R any](t *testing.T, all iter.Seq2[R, error], count int, value func(R) string) (got []string) {
	t.Helper()
	for r, err := range all {
		if err != nil {
			t.Fatalf("after %d of %d records: %v", len(got), count, err)
		}
		if got = append(got, value(r)); len(got) == count {
			break
		}
	}
	slices.Sort(got)
	return got
}

// All readers get everything of new partitions, although they began with new records only. That includes consumers which nobody used when the
// stream got the partitions. It does not matter which nodes have replicas.
func TestReadersOfMorePartitions(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	for _, replicas := range []int{1, 3} {
		t.Run(fmt.Sprint("replicas=", replicas), func(t *testing.T) { readersOfMorePartitions(t, nodes, fmt.Sprint("orders", replicas), replicas) })
	}
}

func readersOfMorePartitions(t *testing.T, nodes []*node.Node, name string, replicas int) {
	const partitions = 6
	ctx, cancel := context.WithTimeout(t.Context(), Patience)
	defer cancel()
	c, err := client.Connect(ctx, nodes[0].Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := c.CreateStream(ctx, client.StreamConfig{Name: name, Replicas: replicas}); err != nil {
		t.Fatal(err)
	}
	consumer := func(called string) *client.Consumer {
		t.Helper()
		in, err := c.Consumer(ctx, called, name+".>", client.FromNext())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { in.Close() })
		return in
	}
	if err := consumer("away").Close(); err != nil {
		t.Fatal(err)
	}
	running := consumer("running")
	queue, err := c.Queue(ctx, "workers", name+".>", client.FromNext())
	if err != nil {
		t.Fatal(err)
	}
	defer queue.Close()
	sub, err := c.Subscribe(ctx, name+".>")
	if err != nil {
		t.Fatal(err)
	}
	defer sub.Close()

	Grow(t, nodes[1], name, partitions)
	var want []string
	for used := make(map[uint32]bool); len(used) < partitions; {
		value := fmt.Sprintf("%06d", len(want))
		ack, err := c.Publish(ctx, client.Message{Subject: name + ".new", Key: []byte(value), Value: []byte(value)})
		if err != nil {
			t.Fatal(err)
		}
		want, used[ack.Partition] = append(want, value), true
	}
	record := func(r client.Record) string { return string(r.Value) }
	for reader, got := range map[string][]string{
		"the subscription":           firstValues(t, sub.All(ctx), len(want), record),
		"the consumer":               firstValues(t, running.All(ctx), len(want), record),
		"the queue":                  firstValues(t, queue.All(ctx), len(want), func(d client.Delivery) string { d.Ack(); return string(d.Value) }),
		"the consumer that was away": firstValues(t, consumer("away").All(ctx), len(want), record),
	} {
		if !slices.Equal(got, want) {
			t.Errorf("%s got %q, want %q", reader, got, want)
		}
	}
}
