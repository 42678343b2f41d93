package native_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/frontend/native"
	"github.com/tidewire/tidewire/broker/internal/replica"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// A replica asks the leader about the positions at which a subscription begins, and about no others.
func TestClusterLagging(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	n := nodes[1]
	a, b := CreateOn(t, n, catalog.StreamSpec{Name: "a"}), CreateOn(t, n, catalog.StreamSpec{Name: "b"})
	ReplicaOn(t, n, a)
	ReplicaOn(t, n, b)
	next, first, zero := wire.Start{From: wire.FromNext}, wire.Start{From: wire.FromFirst}, wire.Start{From: wire.FromOffset}
	for name, tc := range map[string]struct {
		q    wire.Subscribe
		want string
	}{
		"all from next":            {wire.Subscribe{Filter: ">", Start: next}, "a b"},
		"by filter":                {wire.Subscribe{Filter: "b.>", Start: next}, "b"},
		"named":                    {wire.Subscribe{Filter: ">", Start: next, Partitions: []wire.PartitionRef{{Stream: a.ID}}}, "a"},
		"from a position it has":   {wire.Subscribe{Filter: "a", Start: next, Positions: []wire.Position{{Stream: a.ID}}}, ""},
		"from one that it lacks":   {wire.Subscribe{Filter: ">", Start: first, Positions: []wire.Position{{Stream: a.ID, Offset: 1}}}, "a"},
		"the same, from an offset": {wire.Subscribe{Filter: "a", Start: zero, Positions: []wire.Position{{Stream: a.ID, Offset: 1}}}, "a"},
		"from first":               {wire.Subscribe{Filter: ">", Start: first}, ""},
		"from a time":              {wire.Subscribe{Filter: "a", Start: wire.Start{From: wire.FromTime, Value: 1}}, "a"}, // the replica may lack that record
	} {
		var got []string
		for _, p := range n.Server.Lagging(&tc.q) {
			got = append(got, p.Stream().Name)
		}
		slices.Sort(got)
		if strings.Join(got, " ") != tc.want {
			t.Errorf("%s: the replica asks about %q, want %q", name, got, tc.want)
		}
	}
}

// A stream is deleted while a FETCH from it waits for the leader.
func TestFetchOfDeletedIsAnswered(t *testing.T) {
	n := StartNode(t, t.TempDir())
	p := Connect(t, n)
	info := p.StreamOf("s")
	p.Fill(info, 0, Values("s", 1, "v%d"))
	part := n.Replicas.Partitions.All()[replica.Key{Stream: info.ID, Number: 0}]
	p.Send((&wire.DeleteStream{Name: "s"}).AppendTo(nil, p.Next()))
	p.Recv(wire.OpOK)
	Eventually(t, "it is closed", func() bool { return n.Replicas.Partitions.All()[replica.Key{Stream: info.ID, Number: 0}] == nil })
	n.Server.EachLoopWait(func(*native.Loop) {}) // after this the loops have forgotten the stream
	corr := p.Next()
	n.Server.EachLoop(func(l *native.Loop) {
		for s := range l.Sessions() {
			q := wire.Fetch{Stream: info.ID, MaxBytes: 1 << 20}
			if err := s.FetchFrom(corr, &q, part); err != nil {
				s.RefuseRequest(corr, err)
			}
		}
	})
	p.RecvError(wire.CodeUnknownStream)
}

// A node of a cluster makes one long TOPOLOGY at a time for a connection, as a lone node does.
func TestClusterDescribesOneAtATime(t *testing.T) {
	n := StartNode(t, t.TempDir(), InCluster(nil))
	for i := range 3 {
		spec := catalog.StreamSpec{Name: fmt.Sprint("s", i)}
		for j := range 200 {
			spec.Subjects = append(spec.Subjects, fmt.Sprintf("s%d.%d", i, j))
		}
		CreateOn(t, n, spec)
	}
	p := Connect(t, n)
	n.Server.Describing() <- struct{}{} // another connection's TOPOLOGY is being made
	b := (&wire.Metadata{}).AppendTo(nil, p.Next())
	p.Send((&wire.Metadata{}).AppendTo(b, p.Next()))
	p.RecvError(wire.CodeOverloaded)
	<-n.Server.Describing()
	p.Recv(wire.OpTopology)
}
