//go:build sim

package replica_test

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	grpcpeer "google.golang.org/grpc/peer"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/client/go/grpcbalance"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/testing/nodeswitch"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// startSwitched runs three nodes that a switch connects. Each has a replica of the stream s, which has one record.
func startSwitched(t *testing.T, change ...func(*env.Config)) (sw *nodeswitch.Switch, st *catalog.Stream, leader *node.Node, followers []*node.Node) {
	t.Helper()
	sw = nodeswitch.New(t)
	free := NewAlike(t, 3, nil).Addresses
	nodes := StartCluster(t, 3, append(change, func(c *env.Config) {
		c.Address, free = free[0], free[1:]
		c.Advertise = sw.Port(c.Address)
	})...)
	st = CreateOn(t, nodes[0], catalog.StreamSpec{Name: "s"})
	leader = LeaderOf(t, nodes, st)
	Publish(t, leader, st, Message{Subject: "s", Key: "", Value: "before"})
	for _, n := range nodes {
		p := ReplicaOn(t, n, st)
		Eventually(t, "the replica has the record", func() bool { return p.Raft.HighWatermark() == 1 })
	}
	return sw, st, leader, slices.DeleteFunc(nodes, func(n *node.Node) bool { return n == leader })
}

// dialOnly connects a client that knows only the address of one node.
func dialOnly(t *testing.T, n *node.Node) *client.Client {
	t.Helper()
	c, err := client.Connect(t.Context(), n.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// A node that is cut off leaves no client waiting, whatever its protocol. It serves them again when it is back.
func TestCutOffNodeSaysSo(t *testing.T) {
	t.Parallel()
	sw, st, _, followers := startSwitched(t, ServeNATS)
	n, end := followers[0], wire.Start{From: wire.FromOffset, Value: 1}
	waiting := map[string]*WireClient{"SUBSCRIBE": Connect(t, n), "SUBSCRIBE without a stream": Connect(t, n), "FETCH": Connect(t, n), "a watch": Connect(t, n)}
	waiting["SUBSCRIBE"].Subscribe(wire.Subscribe{Filter: "s", Start: end})
	waiting["SUBSCRIBE without a stream"].Subscribe(wire.Subscribe{Filter: "later"})
	waiting["FETCH"].Send((&wire.Fetch{Stream: st.ID, Start: end, MaxBytes: 1, MaxWait: Patience}).AppendTo(nil, 1))
	p := Connect(t, n)
	watch := Dial(t, n)
	h := Hello()
	h.Features |= wire.FeatureWatch
	watch.Send(h.AppendTo([]byte(wire.Magic), 0))
	watch.Recv(wire.OpWelcome)
	watch.Send((&wire.Metadata{Select: wire.SelectFilter, Name: "later", Watch: true}).AppendTo(nil, 1))
	watch.Recv(wire.OpTopology)
	waiting["a watch"] = watch
	conn, err := grpc.NewClient(n.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	log := logv1.NewLogServiceClient(conn)
	reading, err := log.ConsumeStream(Short(t))
	if err == nil {
		err = reading.Send(&logv1.ConsumeStreamRequest{Filter: "s"})
	}
	if err == nil {
		_, err = reading.Header()
	}
	if err != nil {
		t.Fatal(err)
	}
	nats := ConnectNATS(t, n, "", nil)
	nats.Expect("PONG")
	healthy := func() bool {
		said, err := healthpb.NewHealthClient(conn).Check(Short(t), new(healthpb.HealthCheckRequest))
		return err == nil && said.Status == healthpb.HealthCheckResponse_SERVING
	}

	sw.Isolate(n.Addr().String())
	for what, p := range waiting {
		if e := p.RecvError(wire.CodeNotLeader); !e.Retriable() || e.Bits&wire.ErrorEndsCorr == 0 {
			t.Errorf("%s ends with %+v", what, e)
		}
	}
	if _, err := io.ReadAll(nats.In); err != nil {
		t.Errorf("a client of NATS is not disconnected: %v", err)
	}
	p.Send((&wire.Fetch{Stream: st.ID, Start: end, MaxBytes: 1}).AppendTo(nil, p.Next()))
	p.RecvError(wire.CodeNotLeader)
	p.Send((&wire.CreateStream{Name: "other"}).AppendTo(nil, p.Next()))
	p.RecvError(wire.CodeNotLeader)
	p.Send((&wire.Metadata{Select: wire.SelectAll}).AppendTo(nil, p.Next()))
	if self := p.Topology().Nodes[0]; self.Bits != wire.NodeSelf|wire.NodeDraining {
		t.Errorf("the node describes itself as %+v", self)
	}
	p.Send((&wire.Fetch{Stream: st.ID, Start: wire.Start{From: wire.FromFirst}, MaxBytes: 1}).AppendTo(nil, p.Next()))
	if _, got := Records(t, p.Recv(wire.OpRecords)); len(got) != 1 {
		t.Errorf("of the records that the node has, it returns %+v", got)
	}
	for what, call := range map[string]func() error{
		"ConsumeStream": func() error { _, err := reading.Recv(); return err },
		"Produce": func() error {
			_, err := log.Produce(Short(t), &logv1.ProduceRequest{Message: &logv1.Message{Subject: "s"}})
			return err
		},
		"CreateStream": func() error {
			_, err := adminv1.NewStreamServiceClient(conn).CreateStream(Short(t), &adminv1.CreateStreamRequest{Stream: &adminv1.Stream{Name: "other"}})
			return err
		},
	} {
		err := call()
		if code, _, _ := Refusal(err); code != codes.Unavailable {
			t.Errorf("%s: %v", what, err)
		}
	}
	balancer, err := logv1.NewLogServiceClient(conn).WatchNode(Short(t), new(logv1.WatchNodeRequest))
	if err != nil {
		t.Fatal(err)
	}
	told, _ := balancer.Recv()
	if healthy() || n.Manager.CheckCatalog() == nil || !told.GetDraining() {
		t.Error("the node does not tell probes and balancers that it is cut off")
	}
	nats = ConnectNATS(t, n, "", nil)
	nats.Say("SUB s 2\r\n")
	if _, err := io.ReadAll(nats.In); err != nil {
		t.Errorf("a new client of NATS that waits for records is not disconnected: %v", err)
	}

	sw.Heal()
	Eventually(t, "the node serves again", healthy)
	ProduceTo(t, log, "s", "after")
}

// The Go client goes on at the other nodes, although it was given only the address of the node that is cut off.
func TestClientLeavesCutOffNode(t *testing.T) {
	t.Parallel()
	sw, _, n, others := startSwitched(t)
	early := dialOnly(t, n)
	sub, err := early.Subscribe(t.Context(), "later")
	if err != nil {
		t.Fatal(err)
	}
	consumer, err := dialOnly(t, n).Consumer(t.Context(), "c", "later")
	if err != nil {
		t.Fatal(err)
	}
	sw.Isolate(n.Addr().String())
	if _, err := dialOnly(t, n).Publish(Short(t), client.Message{Subject: "s"}); err != nil {
		t.Fatalf("a new producer: %v", err)
	}
	Eventually(t, "the node knows that it is cut off", n.CutOff)
	if _, err := dialOnly(t, n).CreateStream(Short(t), client.StreamConfig{Name: "later"}); err != nil {
		t.Fatal(err)
	}
	if all, err := dialOnly(t, n).Streams(Short(t)); err != nil || len(all) != 2 {
		t.Errorf("the streams are %+v: %v", all, err)
	}
	if _, err := dialOnly(t, others[0]).Publish(Short(t), client.Message{Subject: "later"}); err != nil {
		t.Fatal(err)
	}
	arrived := errors.New("a record has arrived")
	for what, each := range map[string]func(context.Context, func(client.Record) error) error{"subscription": sub.Each, "consumer": consumer.Each} {
		if err := each(Short(t), func(client.Record) error { return arrived }); !errors.Is(err, arrived) {
			t.Errorf("the %s: %v", what, err)
		}
	}
}

// Reads that grpcbalance has sent to a node that is cut off go on at another one.
func TestBalancerLeavesCutOffNode(t *testing.T) {
	t.Parallel()
	sw, _, _, followers := startSwitched(t)
	cut := followers[0].Addr().String()
	conn, err := grpcbalance.NewClient("tidewire:///"+cut, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	read := func() (node string) {
		var at grpcpeer.Peer
		if _, err := logv1.NewLogServiceClient(conn).Consume(Short(t), &logv1.ConsumeRequest{Stream: "s", Linearizable: true}, grpc.Peer(&at)); err != nil {
			t.Fatal(err)
		}
		return at.Addr.String()
	}
	Eventually(t, "the balancer reads from the node", func() bool { return read() == followers[0].Address })
	sw.Isolate(cut)
	for range 3 { // the nodes take turns
		read()
	}
}

// The last node that runs cannot tell that from being cut off. Clients stay with it for what it can do alone.
func TestClientStaysWithLastNode(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "single", Replicas: 1})
	last := LeaderOf(t, nodes, st)
	if _, err := last.Catalog.MintProducer(t.Context()); err != nil { // it reserves more ids
		t.Fatal(err)
	}
	for _, n := range nodes {
		if n != last {
			StopNode(t, n)
		}
	}
	Eventually(t, "the node knows that it is cut off", last.CutOff)
	c := dialOnly(t, last)
	sub, err := c.Subscribe(Short(t), "single")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.Publish(Short(t), client.Message{Subject: "single"}); err != nil {
		t.Fatal(err)
	}
	if err := sub.Each(Short(t), func(client.Record) error { return io.EOF }); !errors.Is(err, io.EOF) {
		t.Error(err)
	}
}

// Clients of the other nodes do not wait for a leader that is cut off, although their node has passed their requests on to it.
func TestNATSPullEndsWithCutOffLeader(t *testing.T) {
	t.Parallel()
	sw, _, leader, followers := startSwitched(t, ServeNATS)
	c := ConnectNATS(t, followers[0], "", nil)
	c.Expect("PONG")
	var made NatsError
	if c.Ask("$JS.API.CONSUMER.CREATE.s.c", `{"stream_name":"s","config":{"durable_name":"c","ack_policy":"explicit"}}`, &made); made.Error.Number != 0 {
		t.Fatal(made.Error)
	}
	c.Say("PUB $JS.API.CONSUMER.MSG.NEXT.s.c " + c.Inbox + " 1\r\n2\r\n")
	c.Message() // the request waits for a second record
	other := ConnectNATS(t, followers[0], "", nil)
	other.Expect("PONG")
	sw.Isolate(leader.Addr().String())
	var info NatsInfo
	if other.Ask("$JS.API.STREAM.INFO.s", "", &info); info.Error.Number != 0 {
		t.Errorf("a request that came just after the cut: %v", info.Error)
	}
	if _, text := c.Message(); !strings.HasPrefix(text, "NATS/1.0 409") {
		t.Errorf("the client gets %q", text)
	}
}

// If only the link between two nodes is broken, the third one leads. The preferred leader leads again afterwards.
func TestBridgeLeads(t *testing.T) {
	t.Parallel()
	sw, st, leader, followers := startSwitched(t)
	lost, bridge := followers[0], followers[1]
	sw.Cut(leader.Addr().String(), lost.Addr().String())
	Eventually(t, "the node that reaches both leads", func() bool { return ReplicaOn(t, bridge, st).Raft.IsLeader() && bridge.Catalog.Leads() })
	Publish(t, bridge, st, Message{Subject: "s", Key: "", Value: "after"})
	for _, n := range []*node.Node{leader, lost} {
		p := ReplicaOn(t, n, st)
		Eventually(t, "both get new records", func() bool { return p.Raft.HighWatermark() == 2 })
	}
	sw.Heal()
	Eventually(t, "the first leader is back", ReplicaOn(t, leader, st).Raft.IsLeader)
}

// A follower whose disk is full gets no records, so it sends its readers to other nodes.
func TestFullFollowerSendsReadersAway(t *testing.T) {
	t.Parallel()
	_, st, leader, followers := startSwitched(t)
	p := Connect(t, followers[0])
	p.Subscribe(wire.Subscribe{Filter: "s", Start: wire.Start{From: wire.FromOffset, Value: 1}})
	FillDisk(t, followers[0])
	Publish(t, leader, st, Message{Subject: "s", Key: "", Value: "after"})
	p.RecvError(wire.CodeNotLeader)
}

// A leader stops although it can neither commit its last record nor lose its majority.
func TestLeaderStopsWhileFollowerIsFull(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3, func(c *env.Config) { c.DrainTimeout = 100 * time.Millisecond })
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "s"})
	leader := LeaderOf(t, nodes, st)
	followers := slices.DeleteFunc(nodes, func(n *node.Node) bool { return n == leader })
	Publish(t, leader, st, Message{Subject: "s", Key: "", Value: "committed"})
	StopNode(t, followers[0])
	FillDisk(t, followers[1])
	p := Connect(t, leader)
	corr, _ := p.Open(leader.Replicas.Describe(st, nil), wire.Open{})
	p.Send(wire.AppendPublish(nil, corr, Batch(t, 0, Message{Subject: "s", Key: "", Value: "never committed"})))
	log := ReplicaOn(t, leader, st).Raft.Log()
	Eventually(t, "the leader has written the record", func() bool { return log.Bounds().End == 2 })
	stopped := make(chan error, 1)
	go func() { stopped <- leader.Stop(context.Background()) }()
	select {
	case <-stopped:
	case <-time.After(Patience):
		StopNode(t, followers[1]) // so that the test ends
		t.Error("the leader does not stop")
	}
}
