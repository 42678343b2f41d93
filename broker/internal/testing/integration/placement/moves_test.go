//go:build sim || faults

package placement_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/placement"
	"github.com/tidewire/tidewire/broker/internal/replica"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/text/explain"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/raft"
)

// A node whose disk was lost is replaced. Its new incarnation gets a replica of everything, and votes.
func TestClusterReplacesNode(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	st, err := Operator(nodes[0]).CreateStream(t.Context(), catalog.StreamSpec{Name: "orders", Partitions: 3}, false)
	if err != nil {
		t.Fatal(err)
	}
	address := nodes[2].Addr().String()
	StopNode(t, nodes[2])
	again := StartNode(t, t.TempDir(), InCluster(nodes[0]), func(c *env.Config) { c.Address, c.Replace = address, 3 })
	if again.Self != "3.2" {
		t.Errorf("the new node is %s, want 3.2", again.Self)
	}
	for number := range st.Partitions {
		Eventually(t, fmt.Sprintf("partition %d has the new replica as a voter", number), func() bool {
			p := again.Replicas.Partitions.All()[replica.Key{Stream: st.ID, Number: uint32(number)}]
			return p != nil && placement.HasVoters(p.Raft.Group().Members(), []raft.ServerID{"1.1", "2.1", "3.2"})
		})
	}
}

// load publishes to a subject until stop is called, and reads the records at the same time, both through all nodes.
type load struct {
	t         *testing.T
	client    *client.Client
	published int
	stop      context.CancelFunc
	publisher sync.WaitGroup
	reader    sync.WaitGroup
	read      []string
}

func startLoad(t *testing.T, nodes []*node.Node, subject string) *load {
	t.Helper()
	addresses := ""
	for _, n := range nodes {
		addresses += "," + n.Addr().String()
	}
	c, err := client.Connect(t.Context(), addresses[1:])
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	sub, err := c.Subscribe(t.Context(), subject, client.FromFirst())
	if err != nil {
		t.Fatal(err)
	}
	l := &load{t: t, client: c}
	ctx, stop := context.WithCancel(t.Context())
	l.stop = stop
	l.publisher.Go(func() {
		for ; ctx.Err() == nil; l.published++ {
			if _, err := c.Publish(t.Context(), client.Message{Subject: subject, Value: fmt.Append(nil, l.published)}); err != nil {
				t.Errorf("record %d: %v", l.published, err)
				return
			}
		}
	})
	l.reader.Go(func() {
		for rec, err := range sub.All(t.Context()) {
			if err != nil {
				t.Errorf("after %d records: %v", len(l.read), err)
				return
			}
			if string(rec.Value) == "end" {
				return
			}
			l.read = append(l.read, string(rec.Value))
		}
	})
	return l
}

// finish checks that the subscription has got each record once and in order.
func (l *load) finish(subject string) {
	l.t.Helper()
	l.stop()
	l.publisher.Wait() // "end" must come after the last record.
	if _, err := l.client.Publish(l.t.Context(), client.Message{Subject: subject, Value: []byte("end")}); err != nil {
		l.t.Fatal(err)
	}
	l.reader.Wait()
	if len(l.read) != l.published {
		l.t.Errorf("%d records read, %d published", len(l.read), l.published)
	}
	for i, value := range l.read {
		if value != fmt.Sprint(i) {
			l.t.Fatalf("record %d is %q", i, value)
		}
	}
}

// A stream with one replica gets three, moves, and has one again, while a program publishes and another one reads.
func TestReplicasMove(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 4)
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "s", Replicas: 1})
	first := st.Partitions[0].Nodes[0]
	l := startLoad(t, nodes, "s")
	replicas := uint8(3)
	if _, err := nodes[1].Catalog.UpdateStream(t.Context(), "s", catalog.StreamUpdate{Replicas: &replicas}); err != nil {
		t.Fatal(err)
	}
	Eventually(t, "the stream has three replicas", func() bool {
		at := nodes[0].Catalog.State().Streams[st.ID].Partitions[0]
		return at.Target == nil && len(at.Nodes) == 3
	})
	now := slices.Sorted(slices.Values(nodes[0].Catalog.State().Streams[st.ID].Partitions[0].Nodes))
	if !slices.Contains(now, first) {
		t.Errorf("the replicas are on %v, and no longer on node %d, which had them", now, first)
	}
	AwaitPlace(t, nodes, st, now...)
	replicas = 1
	if _, err := nodes[1].Catalog.UpdateStream(t.Context(), "s", catalog.StreamUpdate{Replicas: &replicas}); err != nil {
		t.Fatal(err)
	}
	Eventually(t, "the stream has one replica", func() bool {
		at := nodes[0].Catalog.State().Streams[st.ID].Partitions[0]
		return at.Target == nil && len(at.Nodes) == 1
	})
	AwaitPlace(t, nodes, st, nodes[0].Catalog.State().Streams[st.ID].Partitions[0].Nodes[0])
	l.finish("s")
}

// The only replica of a stream moves from node to node, and back to one that had it before.
func TestOnlyReplicaMoves(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "s", Replicas: 1})
	l := startLoad(t, nodes, "s")
	first := st.Partitions[0].Nodes[0]
	for _, to := range []uint64{first%3 + 1, (first+1)%3 + 1, first} {
		Move(t, nodes[0], st, to)
		AwaitPlace(t, nodes, st, to)
	}
	l.finish("s")
}

// The node that leads a partition, and with it the move, is killed in the middle. The next leader finishes the move.
func TestMoveSurvivesItsLeader(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 4, func(c *env.Config) { c.MoveRate = 1 << 20 })
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "s", Replicas: 3})
	leader := LeaderOf(t, nodes, st)
	fill(t, leader, st, 4<<20)
	var stays []uint64
	for _, id := range st.Partitions[0].Nodes {
		if id != leader.Identity.Node {
			stays = append(stays, id)
		}
	}
	l := startLoad(t, nodes, "s")
	added := nodes[slices.IndexFunc(nodes, func(n *node.Node) bool { return !n.Replicas.HoldsAny(st) })]
	target := append(stays, added.Identity.Node)
	slices.Sort(target)
	Move(t, added, st, target...)
	Eventually(t, "the new replica has some of the records", func() bool {
		p := added.Replicas.Partitions.All()[replica.Key{Stream: st.ID, Number: 0}]
		return p != nil && p.Raft.Log().Bounds().End > 0
	})
	leader.Abort()
	AwaitPlace(t, nodes, st, target...)
	l.finish("s")
}

// Two nodes get replicas again that they have removed. The first entry of the log still names them as voters, and they are a majority.
func TestReturningReplicasElectNobody(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3, func(c *env.Config) { c.MoveRate = 1 << 20 })
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "s", Replicas: 3})
	leader := LeaderOf(t, nodes, st)
	fill(t, leader, st, 8<<20)
	replicas := func(n uint32) {
		t.Helper()
		a := Administer(t, leader)
		if _, err := a.UpdateStream(a.Ctx, &adminv1.UpdateStreamRequest{Stream: &adminv1.Stream{Name: "s", Replicas: n}}); err != nil {
			t.Fatal(err)
		}
	}
	replicas(1)
	Eventually(t, "one replica is left", func() bool { return len(leader.Catalog.State().Stream("s").Partitions[0].Nodes) == 1 })
	home := leader.Catalog.State().Stream("s").Partitions[0].Nodes[0]
	AwaitPlace(t, nodes, st, home)
	leader = LeaderOf(t, nodes, st)
	replicas(3)
	var returning *replica.Partition
	Eventually(t, "a new replica has the first entries", func() bool {
		for _, n := range nodes {
			if p := n.Replicas.Partitions.All()[replica.Key{Stream: st.ID}]; n != leader && p != nil && p.Raft.Log().Bounds().Last > 0 {
				returning = p
			}
		}
		return returning != nil
	})
	leader.Replicas.MoveRate.SetRate(1)
	if err := returning.Raft.Group().Campaign(); !errors.Is(err, raft.ErrRefused) {
		t.Fatalf("a replica with %d of %d entries stands for election: %v", returning.Raft.Log().Bounds().Last, ReplicaOn(t, leader, st).Raft.Log().Bounds().Last, err)
	}
	leader.Replicas.MoveRate.SetRate(0)
	AwaitPlace(t, nodes, st, 1, 2, 3)
}

// fill publishes records of so many bytes in total, which subscriptions to the subject of load do not get.
func fill(t *testing.T, leader *node.Node, st *catalog.Stream, bytes int) {
	t.Helper()
	c, err := client.Connect(t.Context(), leader.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	value := make([]byte, 64<<10)
	for range bytes / len(value) {
		if err := c.PublishAsync(t.Context(), client.Message{Subject: st.Name + ".fill", Value: value}, nil); err != nil {
			t.Fatal(err)
		}
	}
	if err := c.Flush(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// leads counts the groups that a node leads.
func leads(n *node.Node) (count int) {
	for _, g := range n.Replicas.Groups() {
		if g.IsLeader() {
			count++
		}
	}
	return count
}

// A drained node leads nothing, even after an election that it has won. Afterwards it leads what it should.
func TestDrainedNodeLeadsNothing(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "s", Partitions: 6})
	n := nodes[1]
	if _, err := nodes[0].Catalog.DrainNode(t.Context(), 2, true); err != nil {
		t.Fatal(err)
	}
	Eventually(t, "it leads nothing", func() bool { return !n.Catalog.State().MayLead(n.Identity.Node) && leads(n) == 0 })
	g := n.Replicas.Partitions.All()[replica.Key{Stream: st.ID, Number: 0}].Raft.Group()
	term := g.Term()
	if err := g.Campaign(); err != nil {
		t.Fatal(err)
	}
	Eventually(t, "after an election it hands over what it has won", func() bool { return g.Term() > term+1 && g.Leader() != "" && leads(n) == 0 })
	if _, err := nodes[0].Catalog.DrainNode(t.Context(), 2, false); err != nil {
		t.Fatal(err)
	}
	should := 0
	for _, at := range n.Catalog.State().Streams[st.ID].Partitions {
		if at.Nodes[0] == 2 {
			should++
		}
	}
	Eventually(t, "it leads what it should", func() bool { return should > 0 && leads(n) == should })
}

// A node loses a leadership without having handed it over, and takes it back. If an operator has transferred it, it stays.
func TestLeadershipComesBack(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "s"})
	preferred, other := nodes[st.Partitions[0].Nodes[0]-1], nodes[st.Partitions[0].Nodes[1]-1]
	leadsIt := func(n *node.Node) func() bool {
		return func() bool { return n.Replicas.Partitions.All()[replica.Key{Stream: st.ID, Number: 0}].Raft.IsLeader() }
	}
	ReplicaOn(t, other, st)
	Eventually(t, "the preferred node leads", leadsIt(preferred))
	if err := other.Replicas.Partitions.All()[replica.Key{Stream: st.ID, Number: 0}].Raft.Group().Campaign(); err != nil {
		t.Fatal(err)
	}
	Eventually(t, "another node is elected", func() bool { return !leadsIt(preferred)() })
	Eventually(t, "the preferred node leads again", leadsIt(preferred))
	if err := preferred.Placer.TransferGroup(t.Context(), preferred.Replicas.Group(st.Partitions[0].Group), other.Self); err != nil {
		t.Fatal(err)
	}
	Eventually(t, "the other node leads", leadsIt(other))
	lead := &preferred.Replicas.Partitions.All()[replica.Key{Stream: st.ID, Number: 0}].Lead
	Eventually(t, "the preferred node has noticed", func() bool { return !lead.HandingOver.Load() })
	if lead.Lost.Load() {
		t.Error("the preferred node wants a leadership back that an operator has transferred")
	}
}

// A node is removed while it runs. Its replicas move to the others, and it ends with an error of its own.
func TestRemovedNodeEnds(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 4)
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "s", Partitions: 4, Replicas: 3})
	l := startLoad(t, nodes, "s")
	gone := nodes[3]
	if _, err := nodes[0].Catalog.RemoveNode(t.Context(), 4, 0); err != nil {
		t.Fatal(err)
	}
	select {
	case <-gone.Failed():
	case <-t.Context().Done():
	}
	if id := env.ErrorID(gone.Err()); id != explain.NodeRemoved {
		t.Errorf("it ends with %v (%s)", gone.Err(), id)
	}
	for _, n := range nodes[:3] {
		Eventually(t, "the others have all replicas", func() bool {
			state := n.Catalog.State()
			return state.Nodes[4] == nil && !slices.ContainsFunc(state.Streams[st.ID].Partitions, func(at catalog.Partition) bool {
				return at.Target != nil || len(at.Nodes) != 3 || slices.Contains(at.Nodes, 4)
			})
		})
	}
	gone.Abort()
	l.finish("s")
	again := env.Config{Address: "127.0.0.1:0", DataDir: gone.Disk.Data.Dir}
	InCluster(nodes[0])(&again)
	n, err := TryStart(t.Context(), again)
	if n != nil {
		StopNode(t, n)
	}
	if id := env.ErrorID(err); id != explain.NodeRemoved {
		t.Errorf("it starts again with %v (%s)", err, id)
	}
}

// A lone replica on a node with peers leads at once after a start.
func TestLoneReplicaLeadsAtOnce(t *testing.T) {
	dir := t.TempDir()
	n := StartNode(t, dir, InCluster(nil))
	st := CreateOn(t, n, catalog.StreamSpec{Name: "s"})
	Publish(t, n, st, Values("s", 3, "v%d")...)
	StopNode(t, n)
	n = StartNode(t, dir, InCluster(nil))
	p := n.Replicas.Partitions.All()[replica.Key{Stream: st.ID, Number: 0}]
	if p == nil || !p.Raft.IsLeader() {
		t.Fatal("it does not lead when the node is ready")
	}
	if members := p.Raft.Group().Members(); !placement.HasVoters(members, []raft.ServerID{"1.1"}) {
		t.Errorf("members %v", members)
	}
}

// A stream goes down to one replica. A replica that has lost its vote sees one voter too. It must still ask the leader before a linearizable read.
func TestReplicaWithoutVoteIsNotAlone(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 2)
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "s", Replicas: 2})
	leader := LeaderOf(t, nodes, st)
	other := nodes[1-slices.Index(nodes, leader)]
	AwaitPlace(t, nodes, st, 1, 2)
	first, second := ReplicaOn(t, leader, st), ReplicaOn(t, other, st)
	Eventually(t, "the second replica sees one voter", func() bool { // the node gives the vote back after a moment
		_, _ = first.Raft.Group().Reconcile(t.Context(), []raft.ServerID{leader.Self}, []raft.ServerID{other.Self})
		_, voters := second.Raft.Group().Quorum()
		if !second.Replicated() {
			t.Fatal("it answers without asking the leader")
		}
		return voters == 1
	})
}
