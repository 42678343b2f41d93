package broker

import (
	"fmt"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/tidewire/tidewire/broker/admin"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/wire"
)

// replicaOn returns a node's replica of a stream's first partition, when the replica knows a leader.
func replicaOn(t *testing.T, n *Node, st *cluster.Stream) (p *partition) {
	t.Helper()
	eventually(t, "the replica knows its leader", func() bool {
		p = n.partitions.all()[partKey{st.ID, 0}]
		return p != nil && p.raft.Group().Leader() != ""
	})
	return p
}

// leaderOf returns the node that leads a stream's first partition.
func leaderOf(t *testing.T, nodes []*Node, st *cluster.Stream) (leader *Node) {
	t.Helper()
	eventually(t, "one node leads", func() bool {
		for _, n := range nodes {
			if p := n.partitions.all()[partKey{st.ID, 0}]; p != nil && p.raft.IsLeader() {
				leader = n
			}
		}
		return leader != nil
	})
	return leader
}

// holdCatalog keeps a node from applying changes of the catalog, until release is called or the test ends.
func holdCatalog(t *testing.T, n *Node) (release func()) {
	if n.catalog.Leads() {
		t.Fatal("the node leads the catalog")
	}
	n.requests.mu.Lock()
	var once atomic.Bool
	release = func() {
		if once.CompareAndSwap(false, true) {
			n.requests.mu.Unlock()
		}
	}
	t.Cleanup(release)
	return release
}

func createOn(t *testing.T, n *Node, spec cluster.StreamSpec) *cluster.Stream {
	t.Helper()
	st, err := n.createStream(t.Context(), spec)
	if err != nil {
		t.Fatal(err)
	}
	return st
}

// publish publishes records at the leader, each in a batch of its own.
func publish(t *testing.T, leader *Node, st *cluster.Stream, messages ...message) {
	t.Helper()
	p := connect(t, leader)
	corr := p.next()
	p.send((&wire.Open{Stream: st.ID, MapVersion: st.MapVersion}).AppendTo(nil, corr))
	p.recv(wire.OpOpened)
	for i, m := range messages {
		p.send(wire.AppendPublish(nil, corr, batch(t, uint64(i), m)))
		p.recv(wire.OpAck)
	}
}

// A client can read only from one node. When a stream is created of which this node lacks partitions, the client is told.
func TestClusterEndsSubscriptionThatWouldMiss(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 3)
	clients := make([]*peer, len(nodes))
	for i, n := range nodes {
		clients[i] = connect(t, n)
		clients[i].subscribe(wire.Subscribe{Filter: "late.>"})
	}
	st := createOn(t, nodes[0], cluster.StreamSpec{Name: "late", Replicas: 1})
	for i, n := range nodes {
		if !n.holdsAny(st) {
			if e := clients[i].recvError(wire.CodeUnsupported); e.Bits&wire.ErrorEndsCorr == 0 {
				t.Errorf("the subscription goes on: %v", &e)
			}
		}
	}
}

// A replica asks the leader about the positions at which a subscription begins, and about no others.
func TestClusterLagging(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 3)
	n := nodes[1]
	a, b := createOn(t, n, cluster.StreamSpec{Name: "a"}), createOn(t, n, cluster.StreamSpec{Name: "b"})
	replicaOn(t, n, a)
	replicaOn(t, n, b)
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
		for _, p := range n.lagging(&tc.q) {
			got = append(got, p.stream().Name)
		}
		slices.Sort(got)
		if strings.Join(got, " ") != tc.want {
			t.Errorf("%s: the replica asks about %q, want %q", name, got, tc.want)
		}
	}
}

// A stream gets another subject. A follower that does not know it yet must not give its records to a subscriber of the old subject.
func TestClusterFiltersBeforeCatalog(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 3)
	st := createOn(t, nodes[0], cluster.StreamSpec{Name: "s", Subjects: []string{"old"}})
	leader := leaderOf(t, nodes, st)
	follower := nodes[slices.IndexFunc(nodes, func(n *Node) bool { return n != leader && !n.catalog.Leads() })]
	replicaOn(t, follower, st)
	p := connect(t, follower)
	corr := p.subscribe(wire.Subscribe{Filter: "old"})
	holdCatalog(t, follower)
	st, err := leader.updateStream(t.Context(), "s", cluster.StreamUpdate{Subjects: []string{"old", "new"}})
	if err != nil {
		t.Fatal(err)
	}
	publish(t, leader, st, message{"new", "", "secret"}, message{"old", "", "for all"})
	if got := p.receive(corr, 1); got[0].subject != "old" {
		t.Errorf("the subscription to old gets %+v", got)
	}
}

// A stream is undeleted while a node is still closing it. The node serves it again.
func TestClusterUndeletesWhileClosing(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 3, func(c *Config) { c.KeepInterval = time.Hour })
	st := createOn(t, nodes[0], cluster.StreamSpec{Name: "s"})
	other := nodes[1]
	before := replicaOn(t, other, st)
	unlock, err := other.partitions.lock(t.Context(), st.ID)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := nodes[0].catalog.DeleteStream(t.Context(), "s"); err != nil {
		t.Fatal(err)
	}
	eventually(t, "it is deleted there", before.gone.Load)
	if _, err := nodes[0].undeleteStream(t.Context(), st.ID); err != nil {
		t.Fatal(err)
	}
	eventually(t, "it lives there", func() bool { return other.catalog.State().Stream("s") != nil })
	eventually(t, "the node waits to close the stream, and to start it", func() bool {
		other.partitions.mu.Lock()
		defer other.partitions.mu.Unlock()
		return other.partitions.locks[st.ID].users >= 3 // with this test
	})
	unlock()
	eventually(t, "it is served again", func() bool {
		p := other.partitions.all()[partKey{st.ID, 0}]
		return p != nil && !p.gone.Load()
	})
}

// A node that cannot ask how long a stream keeps its records at present deletes none.
func TestClusterRetainsByNewCatalog(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 3, func(c *Config) { c.KeepInterval, c.SegmentBytes = time.Hour, 64<<10 })
	st := createOn(t, nodes[0], cluster.StreamSpec{Name: "s", Retention: wire.Retention{MaxRecords: 1000}})
	leader := nodes[2]
	p := replicaOn(t, leader, st)
	if _, err := (&mover{nodes[0]}).Transfer(t.Context(), admin.TransferRequest{Stream: st, To: leader.identity.Node}); err != nil {
		t.Fatal(err)
	}
	<-p.raft.Leading()
	publish(t, leader, st, slices.Repeat([]message{{"s", "", strings.Repeat("x", 20_000)}}, 20)...)
	release := holdCatalog(t, leader)
	if _, err := nodes[0].catalog.UpdateStream(t.Context(), "s", cluster.StreamUpdate{Retention: &wire.Retention{MaxRecords: 1}}); err != nil {
		t.Fatal(err)
	}
	release()
	eventually(t, "it takes over the shorter time", func() bool { return p.stream().Retention.MaxRecords == 1 })
	release = holdCatalog(t, leader)
	if _, err := nodes[0].catalog.UpdateStream(t.Context(), "s", cluster.StreamUpdate{Retention: &wire.Retention{}}); err != nil {
		t.Fatal(err)
	}
	leader.retain(time.Time{}, false)
	if start := p.raft.LogStart(); start != 0 {
		t.Errorf("records below %d are deleted, although the stream keeps all", start)
	}
	release()
}

// One node does not answer. The clocks of the others count all the same.
func TestClusterAsksEveryClock(t *testing.T) {
	t.Parallel()
	var hangs atomic.Bool
	wake := make(chan struct{})
	nodes := []*Node{startNode(t, t.TempDir(), inCluster(nil))}
	nodes = append(nodes, startNode(t, t.TempDir(), inCluster(nodes[0]), func(c *Config) {
		c.Clock = func() time.Time {
			if hangs.Load() {
				<-wake
			}
			return time.Now()
		}
	}))
	startNode(t, t.TempDir(), inCluster(nodes[0]), func(c *Config) {
		c.Clock = func() time.Time { return time.Now().Add(48 * time.Hour) }
	})
	eventually(t, "the first node knows the others", func() bool {
		up := 0
		for _, l := range nodes[0].peers.mux.Links() {
			if l.Up {
				up++
			}
		}
		return up == 2
	})
	hangs.Store(true)
	defer func() { hangs.Store(false); close(wake) }()
	if nodes[0].clocksAgree() {
		t.Error("a clock that is two days ahead agrees")
	}
}

// A stream is deleted while a FETCH from it waits for the leader.
func TestFetchOfDeletedIsAnswered(t *testing.T) {
	n := startNode(t, t.TempDir())
	p := connect(t, n)
	info := p.streamOf("s")
	p.fill(info, 0, values("s", 1, "v%d"))
	part := n.partitions.all()[partKey{info.ID, 0}]
	p.send((&wire.DeleteStream{Name: "s"}).AppendTo(nil, p.next()))
	p.recv(wire.OpOK)
	until(t, "it is closed", func() bool { return n.partitions.all()[partKey{info.ID, 0}] == nil })
	n.eachLoopWait(func(*loop) {}) // after this the loops have forgotten the stream
	corr := p.next()
	n.eachLoop(func(l *loop) {
		for s := range l.sessions {
			q := wire.Fetch{Stream: info.ID, MaxBytes: 1 << 20}
			if err := s.fetchFrom(corr, &q, part); err != nil {
				s.refuseRequest(corr, err)
			}
		}
	})
	p.recvError(wire.CodeUnknownStream)
}

// A subscription exists from SUBSCRIBE on. What the client sends before the OK counts, although the node asks the leader first.
func TestClusterSubscriptionBeforeOK(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 3)
	st := createOn(t, nodes[0], cluster.StreamSpec{Name: "s"})
	leader := leaderOf(t, nodes, st)
	p := connect(t, leader)
	corr := p.next()
	b := (&wire.Subscribe{Filter: "s", Start: wire.Start{From: wire.FromNext}, Credit: 1}).AppendTo(nil, corr)
	p.send(wire.Credit{Bytes: 1 << 20}.AppendTo(b, corr))
	p.recv(wire.OpOK)
	publish(t, leader, st, message{"s", "", "1"}, message{"s", "", "2"})
	for got := 0; got < 2; { // without more credit
		_, some := records(t, p.recv(wire.OpRecords))
		got += len(some)
	}
	corr = p.next()
	b = (&wire.Subscribe{Filter: "s", Start: wire.Start{From: wire.FromNext}, Credit: 1}).AppendTo(nil, corr)
	p.send(wire.AppendEmpty(b, wire.OpUnsub, corr))
	for range 2 {
		if f := p.recv(wire.OpOK); f.Corr != corr {
			t.Errorf("OK on %d, want %d", f.Corr, corr)
		}
	}
}

// A node of a cluster makes one long TOPOLOGY at a time for a connection, as a lone node does.
func TestClusterDescribesOneAtATime(t *testing.T) {
	n := startNode(t, t.TempDir(), inCluster(nil))
	for i := range 3 {
		spec := cluster.StreamSpec{Name: fmt.Sprint("s", i)}
		for j := range 200 {
			spec.Subjects = append(spec.Subjects, fmt.Sprintf("s%d.%d", i, j))
		}
		createOn(t, n, spec)
	}
	p := connect(t, n)
	n.describing <- struct{}{} // another connection's TOPOLOGY is being made
	b := (&wire.Metadata{}).AppendTo(nil, p.next())
	p.send((&wire.Metadata{}).AppendTo(b, p.next()))
	p.recvError(wire.CodeOverloaded)
	<-n.describing
	p.recv(wire.OpTopology)
}

// Connections from a node that has advertised a host name also count as a node's, so the limit for clients does not refuse them.
func TestClusterKeepsRoomForNamedNodes(t *testing.T) {
	t.Parallel()
	first := startNode(t, t.TempDir(), inCluster(nil))
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l.Close()
	_, port, _ := net.SplitHostPort(l.Addr().String())
	startNode(t, t.TempDir(), inCluster(first), func(c *Config) { c.Address, c.Advertise = "127.0.0.1:"+port, "localhost:"+port })
	if !first.peers.mayBePeer(&net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)}) {
		t.Error("a connection from the node at localhost counts as a client's")
	}
	if first.peers.mayBePeer(&net.TCPAddr{IP: net.IPv4(127, 0, 0, 2)}) {
		t.Error("a connection from another host counts as a node's")
	}
}

// A producer goes on at a node that has not heard of its id yet.
func TestClusterKnowsProducersOfOthers(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 3)
	st := createOn(t, nodes[0], cluster.StreamSpec{Name: "s"})
	leader := leaderOf(t, nodes, st)
	p := connect(t, leader)
	for _, n := range nodes { // each node takes a range of ids of its own
		id, err := n.catalog.MintProducer(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		p.send((&wire.Open{Stream: st.ID, MapVersion: st.MapVersion, Idempotent: true, Producer: id}).AppendTo(nil, p.next()))
		p.recv(wire.OpOpened)
	}
	p.send((&wire.Open{Stream: st.ID, MapVersion: st.MapVersion, Idempotent: true, Producer: 1 << 40}).AppendTo(nil, p.next()))
	p.recvError(wire.CodeProducerExpired)
}

// One node has created a stream. Clients of another node can use it, although that node may not have heard of it yet.
func TestClusterKnowsStreamsOfOthers(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 3)
	other := nodes[2]
	p := connect(t, other)
	release := holdCatalog(t, other)
	_, _ = nodes[0].catalog.CreateStream(t.Context(), cluster.StreamSpec{Name: "first"}) // the other node stops after it has applied this stream
	st, err := nodes[0].catalog.CreateStream(t.Context(), cluster.StreamSpec{Name: "s"})
	if err != nil {
		t.Fatal(err)
	}
	p.send((&wire.Metadata{Select: wire.SelectStream, Name: "s"}).AppendTo(nil, p.next()))
	time.Sleep(50 * time.Millisecond) // otherwise the node may have heard of the stream before it looks, and the test finds nothing
	release()
	if got := p.topology().Streams[0]; got.ID != st.ID {
		t.Errorf("%+v", got)
	}
}

// A follower leaves retention to the leader, and logs nothing about it.
func TestClusterFollowersAreQuiet(t *testing.T) {
	t.Parallel()
	core, said := observer.New(zap.WarnLevel)
	nodes := startCluster(t, 3, func(c *Config) { c.Logger = zap.New(core) })
	st := createOn(t, nodes[0], cluster.StreamSpec{Name: "s", Retention: wire.Retention{MaxRecords: 1}})
	for _, n := range nodes {
		replicaOn(t, n, st)
		n.retain(time.Time{}, false)
	}
	if all := said.FilterMessage("retention").All(); len(all) > 0 {
		t.Errorf("%d warnings, the first: %v", len(all), all[0].ContextMap())
	}
}

// A stream gets a subject through one node. Records with it can be published at once at another node, which leads.
func TestClusterTakesNewSubjects(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 3)
	st := createOn(t, nodes[0], cluster.StreamSpec{Name: "s", Subjects: []string{"old"}})
	leader := leaderOf(t, nodes, st)
	other := nodes[slices.IndexFunc(nodes, func(n *Node) bool { return n != leader })]
	p := connect(t, leader)
	corr := p.next()
	p.send((&wire.Open{Stream: st.ID, MapVersion: st.MapVersion}).AppendTo(nil, corr))
	p.recv(wire.OpOpened)
	subjects := []string{"old"}
	for i := range 50 {
		subjects = append(subjects, fmt.Sprint("new", i))
		if _, err := other.updateStream(t.Context(), "s", cluster.StreamUpdate{Subjects: subjects}); err != nil {
			t.Fatal(err)
		}
		p.send(wire.AppendPublish(nil, corr, batch(t, uint64(i), message{subjects[i+1], "", "v"})))
		p.recv(wire.OpAck)
	}
}
