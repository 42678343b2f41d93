package broker

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/internal/explain"
	"github.com/tidewire/tidewire/raft"
)

// awaitPlace waits until the replicas of a stream's first partition are exactly on these nodes, clients can read from each of them, and the
// other nodes have removed their data.
func awaitPlace(t *testing.T, nodes []*Node, st *cluster.Stream, want ...uint64) {
	t.Helper()
	group := st.Partitions[0].Group
	for _, n := range nodes {
		if n.ctx.Err() != nil {
			continue // killed
		}
		here := slices.Contains(want, n.identity.Node)
		eventually(t, fmt.Sprintf("node %d sees the replicas on %v", n.identity.Node, want), func() bool {
			at := n.catalog.State().Streams[st.ID].Partitions[0]
			now := slices.Clone(at.Nodes)
			slices.Sort(now)
			p := n.partitions.all()[partKey{st.ID, 0}]
			if !here {
				return at.Target == nil && slices.Equal(now, want) && p == nil && !n.leaves(&at) && !n.data.exists(partitionDir(group))
			}
			return at.Target == nil && slices.Equal(now, want) && p != nil && !p.joining.Load() && settled(p.raft.Group().Members(), serversOf(n.catalog.State(), &at))
		})
	}
}

// move moves the replicas of a stream's first partition.
func move(t *testing.T, n *Node, st *cluster.Stream, target ...uint64) {
	t.Helper()
	if err := n.catalog.MoveReplicas(t.Context(), []cluster.Move{{Group: st.Partitions[0].Group, Target: target}}); err != nil {
		t.Fatal(err)
	}
}

// load publishes to a subject until stop is called, and reads the records at the same time, both through all nodes.
type load struct {
	t         *testing.T
	client    *client.Client
	published int
	stop      context.CancelFunc
	done      sync.WaitGroup
	read      []string
}

func startLoad(t *testing.T, nodes []*Node, subject string) *load {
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
	l.done.Go(func() {
		for ; ctx.Err() == nil; l.published++ {
			if _, err := c.Publish(t.Context(), client.Message{Subject: subject, Value: fmt.Append(nil, l.published)}); err != nil {
				t.Errorf("record %d: %v", l.published, err)
				return
			}
		}
	})
	l.done.Go(func() {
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
	if _, err := l.client.Publish(l.t.Context(), client.Message{Subject: subject, Value: []byte("end")}); err != nil {
		l.t.Fatal(err)
	}
	l.done.Wait()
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
	nodes := startCluster(t, 4)
	st := createOn(t, nodes[0], cluster.StreamSpec{Name: "s", Replicas: 1})
	first := st.Partitions[0].Nodes[0]
	l := startLoad(t, nodes, "s")
	replicas := uint8(3)
	if _, err := nodes[1].catalog.UpdateStream(t.Context(), "s", cluster.StreamUpdate{Replicas: &replicas}); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the stream has three replicas", func() bool {
		at := nodes[0].catalog.State().Streams[st.ID].Partitions[0]
		return at.Target == nil && len(at.Nodes) == 3
	})
	now := slices.Sorted(slices.Values(nodes[0].catalog.State().Streams[st.ID].Partitions[0].Nodes))
	if !slices.Contains(now, first) {
		t.Errorf("the replicas are on %v, and no longer on node %d, which had them", now, first)
	}
	awaitPlace(t, nodes, st, now...)
	replicas = 1
	if _, err := nodes[1].catalog.UpdateStream(t.Context(), "s", cluster.StreamUpdate{Replicas: &replicas}); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the stream has one replica", func() bool {
		at := nodes[0].catalog.State().Streams[st.ID].Partitions[0]
		return at.Target == nil && len(at.Nodes) == 1
	})
	awaitPlace(t, nodes, st, nodes[0].catalog.State().Streams[st.ID].Partitions[0].Nodes[0])
	l.finish("s")
}

// The only replica of a stream moves from node to node, and back to one that had it before.
func TestOnlyReplicaMoves(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 3)
	st := createOn(t, nodes[0], cluster.StreamSpec{Name: "s", Replicas: 1})
	l := startLoad(t, nodes, "s")
	first := st.Partitions[0].Nodes[0]
	for _, to := range []uint64{first%3 + 1, (first+1)%3 + 1, first} {
		move(t, nodes[0], st, to)
		awaitPlace(t, nodes, st, to)
	}
	l.finish("s")
}

// The node that leads a partition, and with it the move, is killed in the middle. The next leader finishes the move.
func TestMoveSurvivesItsLeader(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 4, func(c *Config) { c.MoveRate = 1 << 20 })
	st := createOn(t, nodes[0], cluster.StreamSpec{Name: "s", Replicas: 3})
	leader := leaderOf(t, nodes, st)
	fill(t, leader, st, 4<<20)
	var stays []uint64
	for _, id := range st.Partitions[0].Nodes {
		if id != leader.identity.Node {
			stays = append(stays, id)
		}
	}
	l := startLoad(t, nodes, "s")
	added := nodes[slices.IndexFunc(nodes, func(n *Node) bool { return !n.holdsAny(st) })]
	target := append(stays, added.identity.Node)
	slices.Sort(target)
	move(t, added, st, target...)
	eventually(t, "the new replica has some of the records", func() bool {
		p := added.partitions.all()[partKey{st.ID, 0}]
		return p != nil && p.raft.Log().Bounds().End > 0
	})
	leader.abort()
	awaitPlace(t, nodes, st, target...)
	l.finish("s")
}

// fill publishes records of so many bytes in total, which subscriptions to the subject of load do not get.
func fill(t *testing.T, leader *Node, st *cluster.Stream, bytes int) {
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
func leads(n *Node) (count int) {
	for _, g := range n.groups() {
		if g.IsLeader() {
			count++
		}
	}
	return count
}

// A drained node leads nothing, even after an election that it has won. Afterwards it leads what it should.
func TestDrainedNodeLeadsNothing(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 3)
	st := createOn(t, nodes[0], cluster.StreamSpec{Name: "s", Partitions: 6})
	n := nodes[1]
	if _, err := nodes[0].catalog.DrainNode(t.Context(), 2, true); err != nil {
		t.Fatal(err)
	}
	eventually(t, "it leads nothing", func() bool { return n.drained(n.catalog.State()) && leads(n) == 0 })
	g := n.partitions.all()[partKey{st.ID, 0}].raft.Group()
	term := g.Term()
	if err := g.Campaign(); err != nil {
		t.Fatal(err)
	}
	eventually(t, "after an election it hands over what it has won", func() bool { return g.Term() > term+1 && g.Leader() != "" && leads(n) == 0 })
	if _, err := nodes[0].catalog.DrainNode(t.Context(), 2, false); err != nil {
		t.Fatal(err)
	}
	should := 0
	for _, at := range n.catalog.State().Streams[st.ID].Partitions {
		if at.Nodes[0] == 2 {
			should++
		}
	}
	eventually(t, "it leads what it should", func() bool { return should > 0 && leads(n) == should })
}

// A node loses a leadership without having handed it over, and takes it back. If an operator has transferred it, it stays.
func TestLeadershipComesBack(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 3)
	st := createOn(t, nodes[0], cluster.StreamSpec{Name: "s"})
	preferred, other := nodes[st.Partitions[0].Nodes[0]-1], nodes[st.Partitions[0].Nodes[1]-1]
	leadsIt := func(n *Node) func() bool {
		return func() bool { return n.partitions.all()[partKey{st.ID, 0}].raft.IsLeader() }
	}
	replicaOn(t, other, st)
	eventually(t, "the preferred node leads", leadsIt(preferred))
	if err := other.partitions.all()[partKey{st.ID, 0}].raft.Group().Campaign(); err != nil {
		t.Fatal(err)
	}
	eventually(t, "another node is elected", func() bool { return !leadsIt(preferred)() })
	eventually(t, "the preferred node leads again", leadsIt(preferred))
	if err := preferred.transfer(t.Context(), preferred.group(st.Partitions[0].Group), other.server); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the other node leads", leadsIt(other))
	lead := &preferred.partitions.all()[partKey{st.ID, 0}].lead
	eventually(t, "the preferred node has noticed", func() bool { return !lead.given.Load() })
	if lead.lost.Load() {
		t.Error("the preferred node wants a leadership back that an operator has transferred")
	}
}

// A node is removed while it runs. Its replicas move to the others, and it ends with an error of its own.
func TestRemovedNodeEnds(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 4)
	st := createOn(t, nodes[0], cluster.StreamSpec{Name: "s", Partitions: 4, Replicas: 3})
	l := startLoad(t, nodes, "s")
	gone := nodes[3]
	if _, err := nodes[0].catalog.RemoveNode(t.Context(), 4, 0); err != nil {
		t.Fatal(err)
	}
	select {
	case <-gone.Failed():
	case <-t.Context().Done():
	}
	if id := ErrorID(gone.Err()); id != explain.NodeRemoved {
		t.Errorf("it ends with %v (%s)", gone.Err(), id)
	}
	for _, n := range nodes[:3] {
		eventually(t, "the others have all replicas", func() bool {
			state := n.catalog.State()
			return state.Nodes[4] == nil && !slices.ContainsFunc(state.Streams[st.ID].Partitions, func(at cluster.Partition) bool {
				return at.Target != nil || len(at.Nodes) != 3 || slices.Contains(at.Nodes, 4)
			})
		})
	}
	gone.abort()
	l.finish("s")
	again := Config{Address: "127.0.0.1:0", DataDir: gone.data.dir}
	inCluster(nodes[0])(&again)
	n, err := Start(t.Context(), again)
	if n != nil {
		stopNode(t, n)
	}
	if id := ErrorID(err); id != explain.NodeRemoved {
		t.Errorf("it starts again with %v (%s)", err, id)
	}
}

// What an operator asks for is refused while too few nodes run, with the reason.
func TestChangeOfReplicasNeedsNodes(t *testing.T) {
	up := map[uint64]bool{1: true}
	for name, tc := range map[string]struct {
		nodes, joining []uint64
		refused        bool
	}{
		"all run":                       {[]uint64{1}, nil, false},
		"the only replica is down":      {[]uint64{2}, nil, true},
		"most are down":                 {[]uint64{1, 2, 3}, nil, true},
		"half are down":                 {[]uint64{1, 2}, nil, true},
		"a new replica does not count":  {[]uint64{2, 1}, []uint64{1}, true},
		"a new one that is down either": {[]uint64{1, 2}, []uint64{2}, false},
	} {
		st := &cluster.Stream{Name: "s", Partitions: []cluster.Partition{{Nodes: tc.nodes, Joining: tc.joining}}}
		var stay immovable
		stay.check(new(cluster.State), st, 0, up)
		if err := stay.err(); (err != nil) != tc.refused {
			t.Errorf("%s: %v", name, err)
		}
	}
	var stay immovable
	for _, name := range []string{"g", "f", "e", "d", "c", "b", "a"} {
		for range 2 {
			stay.check(new(cluster.State), &cluster.Stream{Name: name, Partitions: []cluster.Partition{{Nodes: []uint64{2}}}}, 0, up)
		}
	}
	if err := stay.err(); err == nil || !strings.Contains(err.Error(), "(2)") || !strings.HasSuffix(err.Error(), "Streams: a, b, c, d, e and 2 more") {
		t.Errorf("it does not name the streams: %v", err)
	}
}

// A lone replica on a node with peers leads at once after a start.
func TestLoneReplicaLeadsAtOnce(t *testing.T) {
	dir := t.TempDir()
	n := startNode(t, dir, inCluster(nil))
	st := createOn(t, n, cluster.StreamSpec{Name: "s"})
	publish(t, n, st, values("s", 3, "v%d")...)
	stopNode(t, n)
	n = startNode(t, dir, inCluster(nil))
	p := n.partitions.all()[partKey{st.ID, 0}]
	if p == nil || !p.raft.IsLeader() {
		t.Fatal("it does not lead when the node is ready")
	}
	if members := p.raft.Group().Members(); !settled(members, []raft.ServerID{"1.1"}) {
		t.Errorf("members %v", members)
	}
}

// A stream goes down to one replica. A replica that has lost its vote sees one voter too. It must still ask the leader before a linearizable read.
func TestReplicaWithoutVoteIsNotAlone(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 2)
	st := createOn(t, nodes[0], cluster.StreamSpec{Name: "s", Replicas: 2})
	leader := leaderOf(t, nodes, st)
	other := nodes[1-slices.Index(nodes, leader)]
	awaitPlace(t, nodes, st, 1, 2)
	first, second := replicaOn(t, leader, st), replicaOn(t, other, st)
	eventually(t, "the second replica sees one voter", func() bool { // the node gives the vote back after a moment
		_, _ = first.raft.Group().Reconcile(t.Context(), []raft.ServerID{leader.server}, []raft.ServerID{other.server})
		_, voters := second.raft.Group().Quorum()
		if !second.replicated() {
			t.Fatal("it answers without asking the leader")
		}
		return voters == 1
	})
}
