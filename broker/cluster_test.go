package broker

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/admin"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/internal/explain"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

const testSecret = "a secret of the tests"

// startCluster runs several nodes of one cluster. It returns when all know each other.
func startCluster(t *testing.T, count int, change ...func(*Config)) []*Node {
	t.Helper()
	nodes := []*Node{startNode(t, t.TempDir(), append(change, inCluster(nil))...)}
	for len(nodes) < count {
		nodes = append(nodes, startNode(t, t.TempDir(), append(change, inCluster(nodes[0]))...))
	}
	for _, n := range nodes {
		eventually(t, "all nodes know each other, and the catalog has its voters", func() bool {
			_, voters := n.catalog.Group().Quorum()
			return int(voters) == n.catalog.State().Voters() && len(n.catalog.State().Nodes) == count && (count == 1 || len(n.nodesDown()) == 0)
		})
	}
	return nodes
}

// inCluster has a node join another one. Without another one, the node begins a cluster.
func inCluster(other *Node) func(*Config) {
	return func(c *Config) {
		c.Secret = testSecret
		if other != nil {
			c.Join = other.Addr().String()
		}
	}
}

// eventually waits for something that the nodes do by themselves.
func eventually(t *testing.T, what string, done func() bool) {
	t.Helper()
	tick := time.NewTicker(2 * time.Millisecond)
	defer tick.Stop()
	for late := time.After(patience); !done(); {
		select {
		case <-tick.C:
		case <-late:
			t.Fatalf("not within %v: %s", patience, what)
		}
	}
}

// fetchAll reads a partition from one node, and sees everything that was acknowledged.
func fetchAll(t *testing.T, n *Node, st *cluster.Stream) (values []string) {
	t.Helper()
	p := connect(t, n)
	for next := uint64(0); ; {
		p.send((&wire.Fetch{Stream: st.ID, Start: wire.Start{From: wire.FromOffset, Value: next}, MaxBytes: 1 << 20, Read: wire.ReadLinearizable}).AppendTo(nil, p.next()))
		h, got := records(t, p.recv(wire.OpRecords))
		if len(got) == 0 {
			return values
		}
		for _, r := range got {
			values = append(values, r.value)
		}
		next = h.Next
	}
}

// Records that one node has acknowledged can be read from each, and a follower names the leader.
func TestClusterPublishesAndReads(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 3)
	ctx := t.Context()
	st, err := nodes[1].createStream(ctx, cluster.StreamSpec{Name: "orders"})
	if err != nil {
		t.Fatal(err)
	}
	if got := len(st.Partitions[0].Nodes); got != 3 {
		t.Fatalf("%d replicas, want 3", got)
	}
	var leader *Node
	eventually(t, "one node leads", func() bool {
		for _, n := range nodes {
			if p := n.partitions.all()[partKey{st.ID, 0}]; p != nil && p.raft.IsLeader() {
				leader = n
			}
		}
		return leader != nil
	})
	for _, n := range nodes {
		if n == leader {
			continue
		}
		replicaOn(t, n, st)
		p := connect(t, n)
		p.send((&wire.Open{Stream: st.ID, MapVersion: st.MapVersion}).AppendTo(nil, p.next()))
		var e wire.Error
		if err := e.Decode(p.recv(wire.OpError).Body); err != nil || e.Code != wire.CodeNotLeader || e.Leader != leader.Addr().String() {
			t.Errorf("OPEN at a follower: %v, %s at %q, want the leader at %s", err, e.Code, e.Leader, leader.Addr())
		}
	}
	var want []string
	p := connect(t, leader)
	corr := p.next()
	p.send((&wire.Open{Stream: st.ID, MapVersion: st.MapVersion, Idempotent: true}).AppendTo(nil, corr))
	p.recv(wire.OpOpened)
	for i := range 20 {
		want = append(want, fmt.Sprint("record ", i))
		p.send(wire.AppendPublish(nil, corr, batch(t, uint64(i), message{"orders.new", "", want[i]})))
		var a wire.Ack
		if err := a.Decode(p.recv(wire.OpAck).Body); err != nil || a.Offset != uint64(i) || a.Quorum != 2 || a.Voters != 3 {
			t.Fatalf("ack %+v, %v", a, err)
		}
		for _, n := range nodes { // each node shows at once what was acknowledged
			if got := fetchAll(t, n, st); fmt.Sprint(got) != fmt.Sprint(want) {
				t.Fatalf("node %d gives %q, want %q", n.identity.Node, got, want)
			}
		}
	}
}

// A node that cannot belong to the cluster does not start, and its error says why.
func TestClusterRefuses(t *testing.T) {
	first := startNode(t, t.TempDir(), inCluster(nil))
	foreign := t.TempDir()
	stopNode(t, startNode(t, foreign, inCluster(nil)))
	for name, tc := range map[string]struct {
		change func(*Config)
		want   explain.ID
	}{
		"another secret":                {func(c *Config) { c.Secret = "another secret of the tests" }, explain.ClusterSecret},
		"no secret":                     {func(c *Config) { c.Secret = "" }, explain.ClusterSecret},
		"data of another cluster":       {func(c *Config) { c.DataDir = foreign }, explain.ClusterRefused},
		"in the place of no node":       {func(c *Config) { c.Replace = 7 }, explain.ClusterRefused},
		"in the place of one that runs": {func(c *Config) { c.Replace = 1 }, explain.ClusterRefused},
		"at the address of another":     {func(c *Config) { c.Advertise = first.Addr().String() }, explain.ClusterRefused},
	} {
		cfg := Config{Address: "127.0.0.1:0", DataDir: t.TempDir()}
		inCluster(first)(&cfg)
		tc.change(&cfg)
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		n, err := Start(ctx, cfg)
		cancel()
		if n != nil {
			stopNode(t, n)
		}
		if err == nil || ErrorID(err) != tc.want {
			t.Errorf("%s: %v (%s), want %s", name, err, ErrorID(err), tc.want)
		}
	}
}

// A copy of a node's data was made before the last start of the node, or some time ago while the node ran. The copy lacks what the node has
// acknowledged since, so the cluster refuses it.
func TestClusterRefusesOldCopy(t *testing.T) {
	t.Parallel()
	for name, later := range map[string]func(t *testing.T, n *Node, first *Node){
		"before a start": func(t *testing.T, n, first *Node) {
			stopNode(t, n)
			stopNode(t, startNode(t, n.data.dir, inCluster(first)))
		},
		"while it ran": func(t *testing.T, n, _ *Node) {
			if err := n.countAgain(); err != nil {
				t.Fatal(err)
			}
			stopNode(t, n)
		},
	} {
		t.Run(name, func(t *testing.T) { refusesOldCopy(t, later) })
	}
}

func refusesOldCopy(t *testing.T, later func(t *testing.T, n, first *Node)) {
	first := startNode(t, t.TempDir(), inCluster(nil))
	older := t.TempDir()
	joined := startNode(t, t.TempDir(), inCluster(first))
	if err := os.CopyFS(older, os.DirFS(joined.data.dir)); err != nil {
		t.Fatal(err)
	}
	later(t, joined, first)
	cfg := Config{Address: "127.0.0.1:0", DataDir: older}
	inCluster(first)(&cfg)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	for attempt := range 3 { // a process manager may try again
		n, err := Start(ctx, cfg)
		if n != nil {
			stopNode(t, n)
		}
		if ErrorID(err) != explain.ClusterRefused {
			t.Errorf("attempt %d: %v, want %s", attempt+1, err, explain.ClusterRefused)
		}
	}
}

// A node whose disk was lost is replaced. Its new incarnation gets a replica of everything, and votes.
func TestClusterReplacesNode(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 3)
	st, err := nodes[0].createStream(t.Context(), cluster.StreamSpec{Name: "orders", Partitions: 3})
	if err != nil {
		t.Fatal(err)
	}
	address := nodes[2].Addr().String()
	stopNode(t, nodes[2])
	again := startNode(t, t.TempDir(), inCluster(nodes[0]), func(c *Config) { c.Address, c.Replace = address, 3 })
	if again.server != "3.2" {
		t.Errorf("the new node is %s, want 3.2", again.server)
	}
	for number := range st.Partitions {
		eventually(t, fmt.Sprintf("partition %d has the new replica as a voter", number), func() bool {
			p := again.partitions.all()[partKey{st.ID, uint32(number)}]
			return p != nil && settled(p.raft.Group().Members(), []raft.ServerID{"1.1", "2.1", "3.2"})
		})
	}
}

// Only some nodes have a partition. The others say where it is.
func TestClusterPartitionElsewhere(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 3)
	st, err := nodes[0].createStream(t.Context(), cluster.StreamSpec{Name: "small", Replicas: 1})
	if err != nil {
		t.Fatal(err)
	}
	holder := st.Partitions[0].Nodes[0]
	for _, n := range nodes {
		eventually(t, "all know the stream", func() bool { return n.catalog.State().Stream("small") != nil })
		p := connect(t, n)
		p.send((&wire.Metadata{Select: wire.SelectStream, Name: "small"}).AppendTo(nil, p.next()))
		var top wire.Topology
		if err := top.Decode(p.recv(wire.OpTopology).Body); err != nil || len(top.Nodes) != 3 || top.Streams[0].Partitions[0].Leader != holder {
			t.Errorf("node %d: %v, %+v, want node %d as the leader", n.identity.Node, err, top, holder)
		}
		if n.identity.Node == holder {
			continue
		}
		p.send((&wire.Subscribe{Filter: "small.>", Credit: 1 << 20}).AppendTo(nil, p.next()))
		var e wire.Error
		if err := e.Decode(p.recv(wire.OpError).Body); err != nil || e.Code != wire.CodeUnsupported {
			t.Errorf("a subscription that would miss records: %v, %v", err, &e)
		}
	}
}

// A node that stops first hands its leaderships over, so that other nodes take publishes at once.
func TestClusterHandsOver(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 3)
	if _, err := nodes[0].createStream(t.Context(), cluster.StreamSpec{Name: "orders", Partitions: 6}); err != nil {
		t.Fatal(err)
	}
	moved, err := (&mover{nodes[1]}).Transfer(t.Context(), admin.TransferRequest{To: 1})
	if err != nil {
		t.Fatalf("%d moved: %v", moved, err)
	}
	leads := func(n *Node) (count int) {
		for _, g := range n.groups() {
			if g.IsLeader() {
				count++
			}
		}
		return count
	}
	eventually(t, "node 1 leads everything", func() bool { return leads(nodes[0]) == 7 })
	nodes[0].handOver(t.Context())
	eventually(t, "it leads nothing", func() bool { return leads(nodes[0]) == 0 }) // the node notices that a moment after Raft
	eventually(t, "the others lead everything", func() bool { return leads(nodes[1])+leads(nodes[2]) == 7 })
}

// A node is gone for a moment. It leads again if it is back before the turn of another one to replace it.
func TestClusterKeepsLeaderThatIsBack(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 3)
	leader := nodes[0]
	eventually(t, "the first node leads", leader.catalog.Group().IsLeader)
	term := leader.catalog.Group().Term()
	nodes[1].peers.detector.campaign(leader.server, [][]*raft.Group{nil, {nodes[1].catalog.Group()}})
	if _, err := nodes[0].createStream(t.Context(), cluster.StreamSpec{Name: "orders"}); err != nil {
		t.Fatal(err)
	}
	if now := leader.catalog.Group().Term(); now != term {
		t.Errorf("term %d, want %d: the leader was deposed", now, term)
	}
}

// A program that reaches the port and does not know the cluster's secret learns nothing from a node that does.
func TestHandshakeProves(t *testing.T) {
	shake := func(theirSecret string) (dialled, accepted error) {
		a, b := net.Pipe()
		defer a.Close()
		defer b.Close()
		done := make(chan error, 1)
		go func() {
			magic := make([]byte, len(wire.Magic))
			if _, err := b.Read(magic); err != nil {
				done <- err
				return
			}
			f, err := readFrame(b, wire.MaxHelloFrame)
			var h wire.Hello
			if err == nil {
				err = h.Decode(f.Body)
			}
			if err == nil {
				_, err = acceptHandshake(b, testSecret, h.Credentials, claim{Node: 1, Run: "a"}, func(*claim) error { return nil })
			}
			if err != nil { // otherwise the dialler still clears its deadline, which a closed pipe refuses
				b.Close()
			}
			done <- err
		}()
		_, dialled = dialHandshake(a, theirSecret, claim{Node: 2, Run: "b"})
		return dialled, <-done
	}
	if dialled, accepted := shake(testSecret); dialled != nil || accepted != nil {
		t.Errorf("the same secret: %v, %v", dialled, accepted)
	}
	if dialled, accepted := shake("another secret of the tests"); dialled == nil || !errors.Is(accepted, errSecret) {
		t.Errorf("another secret: %v, %v", dialled, accepted)
	}
}
