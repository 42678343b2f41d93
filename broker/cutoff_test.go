package broker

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

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/client/go/grpcbalance"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/internal/nodeswitch"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

func TestContact(t *testing.T) {
	three := []raft.Member{{Server: "a", Voter: true}, {Server: "b", Voter: true}, {Server: "c", Voter: true}, {Server: "learner"}}
	for name, tc := range map[string]struct {
		leader  raft.ServerID
		members []raft.Member
		up      []raft.ServerID
		want    contact
	}{
		"follows":                      {"b", three, []raft.ServerID{"a", "b"}, contactLeader},
		"leads a majority":             {"a", three, []raft.ServerID{"a", "c"}, contactLeader},
		"is the only voter":            {"a", three[:1], []raft.ServerID{"a"}, contactLeader},
		"leads nobody":                 {"a", three, []raft.ServerID{"a"}, contactMinority},
		"reaches only a learner":       {"b", three, []raft.ServerID{"a", "learner"}, contactMinority},
		"has lost only its leader":     {"b", three, []raft.ServerID{"a", "c"}, contactMajority},
		"waits for an election":        {"", three, []raft.ServerID{"a", "b", "c"}, contactMajority},
		"is new, and knows no member":  {"", nil, []raft.ServerID{"a"}, contactMajority},
		"reaches one of two, not both": {"", three[:2], []raft.ServerID{"a"}, contactMinority},
	} {
		if got := contactOf("a", tc.leader, func() []raft.Member { return tc.members }, tc.up); got != tc.want {
			t.Errorf("a replica that %s has contact %d, want %d", name, got, tc.want)
		}
	}
}

// startSwitched runs three nodes that a switch connects. Each has a replica of the stream s, which has one record.
func startSwitched(t *testing.T, change ...func(*Config)) (sw *nodeswitch.Switch, st *cluster.Stream, leader *Node, followers []*Node) {
	t.Helper()
	sw = nodeswitch.New(t)
	free := newAlike(t, 3, nil).addresses
	nodes := startCluster(t, 3, append(change, func(c *Config) {
		c.Address, free = free[0], free[1:]
		c.Advertise = sw.Port(c.Address)
	})...)
	st = createOn(t, nodes[0], cluster.StreamSpec{Name: "s"})
	leader = leaderOf(t, nodes, st)
	publish(t, leader, st, message{"s", "", "before"})
	for _, n := range nodes {
		p := replicaOn(t, n, st)
		eventually(t, "the replica has the record", func() bool { return p.raft.HighWatermark() == 1 })
	}
	return sw, st, leader, slices.DeleteFunc(nodes, func(n *Node) bool { return n == leader })
}

// dialOnly connects a client that knows only the address of one node.
func dialOnly(t *testing.T, n *Node) *client.Client {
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
	sw, st, _, followers := startSwitched(t, serveNATS)
	n, end := followers[0], wire.Start{From: wire.FromOffset, Value: 1}
	waiting := map[string]*peer{"SUBSCRIBE": connect(t, n), "SUBSCRIBE without a stream": connect(t, n), "FETCH": connect(t, n), "a watch": connect(t, n)}
	waiting["SUBSCRIBE"].subscribe(wire.Subscribe{Filter: "s", Start: end})
	waiting["SUBSCRIBE without a stream"].subscribe(wire.Subscribe{Filter: "later"})
	waiting["FETCH"].send((&wire.Fetch{Stream: st.ID, Start: end, MaxBytes: 1, MaxWait: patience}).AppendTo(nil, 1))
	p := connect(t, n)
	watch := dial(t, n)
	h := hello()
	h.Features |= wire.FeatureWatch
	watch.send(h.AppendTo([]byte(wire.Magic), 0))
	watch.recv(wire.OpWelcome)
	watch.send((&wire.Metadata{Select: wire.SelectFilter, Name: "later", Watch: true}).AppendTo(nil, 1))
	watch.recv(wire.OpTopology)
	waiting["a watch"] = watch
	conn, err := grpc.NewClient(n.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	log := logv1.NewLogServiceClient(conn)
	reading, err := log.ConsumeStream(short(t))
	if err == nil {
		err = reading.Send(&logv1.ConsumeStreamRequest{Filter: "s"})
	}
	if err == nil {
		_, err = reading.Header()
	}
	if err != nil {
		t.Fatal(err)
	}
	nats := connectNATS(t, n, "", nil)
	nats.expect("PONG")
	healthy := func() bool {
		said, err := healthpb.NewHealthClient(conn).Check(short(t), new(healthpb.HealthCheckRequest))
		return err == nil && said.Status == healthpb.HealthCheckResponse_SERVING
	}

	sw.Isolate(n.Addr().String())
	for what, p := range waiting {
		if e := p.recvError(wire.CodeNotLeader); !e.Retriable() || e.Bits&wire.ErrorEndsCorr == 0 {
			t.Errorf("%s ends with %+v", what, e)
		}
	}
	if _, err := io.ReadAll(nats.in); err != nil {
		t.Errorf("a client of NATS is not disconnected: %v", err)
	}
	p.send((&wire.Fetch{Stream: st.ID, Start: end, MaxBytes: 1}).AppendTo(nil, p.next()))
	p.recvError(wire.CodeNotLeader)
	p.send((&wire.CreateStream{Name: "other"}).AppendTo(nil, p.next()))
	p.recvError(wire.CodeNotLeader)
	p.send((&wire.Metadata{Select: wire.SelectAll}).AppendTo(nil, p.next()))
	if self := p.topology().Nodes[0]; self.Bits != wire.NodeSelf|wire.NodeDraining {
		t.Errorf("the node describes itself as %+v", self)
	}
	p.send((&wire.Fetch{Stream: st.ID, Start: wire.Start{From: wire.FromFirst}, MaxBytes: 1}).AppendTo(nil, p.next()))
	if _, got := records(t, p.recv(wire.OpRecords)); len(got) != 1 {
		t.Errorf("of the records that the node has, it returns %+v", got)
	}
	for what, call := range map[string]func() error{
		"ConsumeStream": func() error { _, err := reading.Recv(); return err },
		"Produce": func() error {
			_, err := log.Produce(short(t), &logv1.ProduceRequest{Message: &logv1.Message{Subject: "s"}})
			return err
		},
		"CreateStream": func() error {
			_, err := adminv1.NewStreamServiceClient(conn).CreateStream(short(t), &adminv1.CreateStreamRequest{Stream: &adminv1.Stream{Name: "other"}})
			return err
		},
	} {
		err := call()
		if code, _, _ := refusal(err); code != codes.Unavailable {
			t.Errorf("%s: %v", what, err)
		}
	}
	if healthy() || n.checkCatalog() == nil || !(logNode{n}).Replicas().Draining {
		t.Error("the node does not tell probes and balancers that it is cut off")
	}
	nats = connectNATS(t, n, "", nil)
	nats.say("SUB s 2\r\n")
	if _, err := io.ReadAll(nats.in); err != nil {
		t.Errorf("a new client of NATS that waits for records is not disconnected: %v", err)
	}

	sw.Heal()
	eventually(t, "the node serves again", healthy)
	produceTo(t, log, "s", "after")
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
	if _, err := dialOnly(t, n).Publish(short(t), client.Message{Subject: "s"}); err != nil {
		t.Fatalf("a new producer: %v", err)
	}
	eventually(t, "the node knows that it is cut off", n.cutOff)
	if _, err := dialOnly(t, n).CreateStream(short(t), client.StreamConfig{Name: "later"}); err != nil {
		t.Fatal(err)
	}
	if all, err := dialOnly(t, n).Streams(short(t)); err != nil || len(all) != 2 {
		t.Errorf("the streams are %+v: %v", all, err)
	}
	if _, err := dialOnly(t, others[0]).Publish(short(t), client.Message{Subject: "later"}); err != nil {
		t.Fatal(err)
	}
	arrived := errors.New("a record has arrived")
	for what, each := range map[string]func(context.Context, func(client.Record) error) error{"subscription": sub.Each, "consumer": consumer.Each} {
		if err := each(short(t), func(client.Record) error { return arrived }); !errors.Is(err, arrived) {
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
		if _, err := logv1.NewLogServiceClient(conn).Consume(short(t), &logv1.ConsumeRequest{Stream: "s", Linearizable: true}, grpc.Peer(&at)); err != nil {
			t.Fatal(err)
		}
		return at.Addr.String()
	}
	eventually(t, "the balancer reads from the node", func() bool { return read() == followers[0].address })
	sw.Isolate(cut)
	for range 3 { // the nodes take turns
		read()
	}
}

// The last node that runs cannot tell that from being cut off. Clients stay with it for what it can do alone.
func TestClientStaysWithLastNode(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 3)
	st := createOn(t, nodes[0], cluster.StreamSpec{Name: "single", Replicas: 1})
	last := leaderOf(t, nodes, st)
	if _, err := last.catalog.MintProducer(t.Context()); err != nil { // it reserves more ids
		t.Fatal(err)
	}
	for _, n := range nodes {
		if n != last {
			stopNode(t, n)
		}
	}
	eventually(t, "the node knows that it is cut off", last.cutOff)
	c := dialOnly(t, last)
	sub, err := c.Subscribe(short(t), "single")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.Publish(short(t), client.Message{Subject: "single"}); err != nil {
		t.Fatal(err)
	}
	if err := sub.Each(short(t), func(client.Record) error { return io.EOF }); !errors.Is(err, io.EOF) {
		t.Error(err)
	}
}

// Clients of the other nodes do not wait for a leader that is cut off, although their node has passed their requests on to it.
func TestNATSPullEndsWithCutOffLeader(t *testing.T) {
	t.Parallel()
	sw, st, leader, followers := startSwitched(t, serveNATS)
	c := connectNATS(t, followers[0], "", nil)
	c.expect("PONG")
	var made natsError
	if c.ask("$JS.API.CONSUMER.CREATE.s.c", `{"stream_name":"s","config":{"durable_name":"c","ack_policy":"explicit"}}`, &made); made.Error.Number != 0 {
		t.Fatal(made.Error)
	}
	c.say("PUB $JS.API.CONSUMER.MSG.NEXT.s.c " + c.inbox + " 1\r\n2\r\n")
	c.message() // the request waits for a second record
	other := connectNATS(t, followers[0], "", nil)
	other.expect("PONG")
	sw.Isolate(leader.Addr().String())
	// A request waits four seconds for a leader. With slow disks the election takes longer, and the node then has to refuse.
	inTime, p := make(chan bool, 1), replicaOn(t, followers[0], st)
	late := time.AfterFunc(3700*time.Millisecond, func() {
		now, _ := p.raft.Leader()
		inTime <- now != "" && now != leader.server
	})
	defer late.Stop()
	var info natsInfo
	if other.ask("$JS.API.STREAM.INFO.s", "", &info); info.Error.Number != 0 && (info.Error.Number != 10008 || <-inTime) {
		t.Errorf("a request that came just after the cut: %v", info.Error)
	}
	if _, text := c.message(); !strings.HasPrefix(text, "NATS/1.0 409") {
		t.Errorf("the client gets %q", text)
	}
}

// If only the link between two nodes is broken, the third one leads. The preferred leader leads again afterwards.
func TestBridgeLeads(t *testing.T) {
	t.Parallel()
	sw, st, leader, followers := startSwitched(t)
	lost, bridge := followers[0], followers[1]
	sw.Cut(leader.Addr().String(), lost.Addr().String())
	eventually(t, "the node that reaches both leads", func() bool { return replicaOn(t, bridge, st).raft.IsLeader() && bridge.catalog.Leads() })
	publish(t, bridge, st, message{"s", "", "after"})
	for _, n := range []*Node{leader, lost} {
		p := replicaOn(t, n, st)
		eventually(t, "both get new records", func() bool { return p.raft.HighWatermark() == 2 })
	}
	sw.Heal()
	eventually(t, "the first leader is back", replicaOn(t, leader, st).raft.IsLeader)
}

// fillDisk has a node keep more space free than its disk has.
func fillDisk(t *testing.T, n *Node) {
	t.Helper()
	cfg := *n.config()
	cfg.MinFree = 1 << 60
	if _, _, err := n.Reconfigure(cfg); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the disk is full", n.space.full.Load)
}

// A follower whose disk is full gets no records, so it sends its readers to other nodes.
func TestFullFollowerSendsReadersAway(t *testing.T) {
	t.Parallel()
	_, st, leader, followers := startSwitched(t)
	p := connect(t, followers[0])
	p.subscribe(wire.Subscribe{Filter: "s", Start: wire.Start{From: wire.FromOffset, Value: 1}})
	fillDisk(t, followers[0])
	publish(t, leader, st, message{"s", "", "after"})
	p.recvError(wire.CodeNotLeader)
}

// A leader stops although it can neither commit its last record nor lose its majority.
func TestLeaderStopsWhileFollowerIsFull(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 3, func(c *Config) { c.DrainTimeout = 100 * time.Millisecond })
	st := createOn(t, nodes[0], cluster.StreamSpec{Name: "s"})
	leader := leaderOf(t, nodes, st)
	followers := slices.DeleteFunc(nodes, func(n *Node) bool { return n == leader })
	publish(t, leader, st, message{"s", "", "committed"})
	stopNode(t, followers[0])
	fillDisk(t, followers[1])
	p := connect(t, leader)
	corr, _ := p.open(leader.describe(st, nil), wire.Open{})
	p.send(wire.AppendPublish(nil, corr, batch(t, 0, message{"s", "", "never committed"})))
	log := replicaOn(t, leader, st).raft.Log()
	eventually(t, "the leader has written the record", func() bool { return log.Bounds().End == 2 })
	stopped := make(chan error, 1)
	go func() { stopped <- leader.Stop(context.Background()) }()
	select {
	case <-stopped:
	case <-time.After(patience):
		stopNode(t, followers[1]) // so that the test ends
		t.Error("the leader does not stop")
	}
}
