package broker

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/auth"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/consumers"
	"github.com/tidewire/tidewire/proto/creds"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// goClient connects the Go client to nodes. Its context ends if the test takes too long.
func goClient(t *testing.T, nodes ...*Node) (context.Context, *client.Client) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	t.Cleanup(cancel)
	var addresses []string
	for _, n := range nodes {
		addresses = append(addresses, n.Addr().String())
	}
	c, err := client.Connect(ctx, strings.Join(addresses, ","))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return ctx, c
}

// stateOf describes a consumer in partition 0 of a stream that n leads.
func stateOf(n *Node, stream uint64, name string) consumerState {
	return consumersOf(n.partitions.all()[partKey{stream, 0}]).states(name)[0]
}

// The leader changes while a program works on a record. Commit stores the position, and no record comes twice.
func TestCommitAfterNewLeader(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 3)
	st := createOn(t, nodes[0], cluster.StreamSpec{Name: "orders"})
	publish(t, leaderOf(t, nodes, st), st, values("orders", 3, "%d")...)
	ctx, c := goClient(t, nodes...)
	orders, err := c.Consumer(ctx, "billing", "orders", client.ManualCommit())
	if err != nil {
		t.Fatal(err)
	}
	next := uint64(0)
	for rec, err := range orders.All(ctx) {
		if err != nil || rec.Offset != next {
			t.Fatalf("offset %d, %v; want %d", rec.Offset, err, next)
		}
		old := leaderOf(t, nodes, st)
		other := nodes[(slices.Index(nodes, old)+1)%3]
		if err := old.transfer(ctx, old.group(st.Partitions[0].Group), other.server); err != nil {
			t.Fatal(err)
		}
		if err := orders.Commit(ctx, rec); err != nil {
			t.Fatal(err)
		}
		next++
		eventually(t, "the position is stored", func() bool { return stateOf(other, st.ID, "billing").Floor == next })
		if next == 3 {
			break
		}
	}
}

// A new leader gives the partition to the member that had it, although another one joins first.
func TestNewLeaderWaitsForHolder(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := startNode(t, dir)
	p := connectConsumer(t, n)
	st := p.streamOf("prices")
	p.owns(p.consume(st, 0, "copy", "holder", positions("prices")), wire.OwnershipGranted, 0)
	p.conn.Close()
	stopNode(t, n)
	n = startNode(t, dir)
	leaderOf(t, []*Node{n}, n.catalog.State().Streams[st.ID])
	p = connectConsumer(t, n)
	var both []byte
	var corr uint32
	for _, name := range []string{"first", "holder"} {
		corr = p.next()
		both = (&wire.Consume{Stream: st.ID, Consumer: "copy", Member: name, Config: positions("prices"), Credit: 1 << 10}).AppendTo(both, corr)
	}
	p.send(both)
	p.owns(corr, wire.OwnershipGranted, 0)
}

// A member that has to return the partition is not its holder for the next leader.
func TestRecallEndsHolding(t *testing.T) {
	t.Parallel()
	n := startNode(t, t.TempDir())
	p := connectConsumer(t, n)
	st := p.streamOf("prices")
	names := []string{"a", "b"}
	best := consumers.Owners(names, []wire.PartitionRef{{Stream: st.ID}})[0]
	corr := p.consume(st, 0, "copy", names[1-best], positions("prices"))
	p.owns(corr, wire.OwnershipGranted, 0)
	p.consume(st, 0, "copy", names[best], positions("prices"))
	p.owns(corr, wire.OwnershipRecalled, 0)
	a := consumersOf(n.partitions.all()[partKey{st.ID, 0}])
	eventually(t, "the partition has no holder", func() bool {
		a.mu.Lock()
		defer a.mu.Unlock()
		return len(holdersOf(&a.state).names) == 0
	})
}

// A member that joins again learns whether another one has had the partition meanwhile, also after a restart of the node.
func TestMemberLearnsOfOtherHolder(t *testing.T) {
	dir := t.TempDir()
	n := startNode(t, dir)
	st := connect(t, n).streamOf("prices")
	connect(t, n).fill(st, 0, values("prices", 5, "%d"))
	for i, step := range []struct {
		member string
		lost   bool
	}{{"a", true}, {"a", false}, {"b", true}, {"a", true}, {"a", false}} {
		p := &consumerPeer{peer: dial(t, n)}
		h := hello()
		h.Features = wire.FeatureConsumers | wire.FeatureNotices
		p.send(h.AppendTo([]byte(wire.Magic), 0))
		p.recv(wire.OpWelcome)
		corr := p.consume(st, 0, "copy", step.member, positions("prices"))
		if t.Logf("step %d", i); step.lost {
			p.owns(corr, wire.OwnershipLost, 0)
		}
		p.owns(corr, wire.OwnershipGranted, 0)
		p.send(wire.AppendEmpty(nil, wire.OpUnsub, corr))
		p.want(wire.OpOK)
		p.conn.Close()
		if i >= 2 {
			stopNode(t, n)
			n = startNode(t, dir)
		}
	}
}

// Workers with different filters cannot share a queue: each could get what only the other may read. A later worker with a narrower filter gets
// nothing else, neither directly nor as a dead letter.
func TestQueueKeepsToTheFilterOfItsMembers(t *testing.T) {
	n := startNode(t, t.TempDir())
	team, guest := connectConsumer(t, n), connectConsumer(t, n)
	st := team.streamOf("jobs")
	team.streamOf("dead")
	team.fill(st, 0, []message{{"jobs.secret", "", "secret"}, {"jobs.public", "", "public"}})
	corr := team.consume(st, 0, "workers", "team", queueOf("jobs.>"))
	team.delivered(corr, 2)
	narrow := queueOf("jobs.public")
	narrow.MaxDeliveries, narrow.DeadLetter = 2, "dead.guest"
	q := &wire.Consume{Stream: st.ID, Consumer: "workers", Member: "guest", Config: narrow, MaxInFlight: 10}
	guest.send(q.AppendTo(nil, guest.next()))
	guest.refused(wire.CodeConsumerExists)

	// Two programs may pass that check at the same time. Then the filter changes under a member.
	if err := consumersOf(n.partitions.all()[partKey{st.ID, 0}]).configure(q); err != nil {
		t.Fatal(err)
	}
	team.answer(corr, st, 0, 0, 1, wire.OutcomeReject)
	if e := team.refused(wire.CodeFenced); !e.Retriable() {
		t.Errorf("%+v", e)
	}
	corr = guest.consume(st, 0, "workers", "guest", narrow)
	if got, _ := guest.delivered(corr, 1); fmt.Sprint(offsets(got)) != "[1]" {
		t.Errorf("the guest gets %v", got)
	}
	guest.answer(corr, st, 0, 1, 2, wire.OutcomeReject)
	reader := connect(t, n)
	if got := reader.receive(reader.subscribe(wire.Subscribe{Filter: "dead.>"}), 1); got[0].value != "public" {
		t.Errorf("the first dead letter is %v", got)
	}
}

// A client with few rights has chosen where the dead letters go. A later one with a wider filter does not take that over without saying so.
func TestQueueKeepsDeadLettersFromNarrowerClient(t *testing.T) {
	ca := newCA(t)
	n := startSecure(t, ca)
	st := wire.StreamInfo{ID: createOn(t, n, cluster.StreamSpec{Name: "jobs"}).ID}
	createOn(t, n, cluster.StreamSpec{Name: "dead"})
	addRules(t, n, allow("guest", auth.RightRead, "jobs.public"), allow("guest", auth.RightPublish, "dead.guest"),
		allow("team", auth.RightRead, "jobs.>"), allow("team", auth.RightPublish, "dead.>"))
	as := func(name string) *consumerPeer {
		p, err := dialTLS(t, n, creds.Client, ca.client(name), creds.ProtocolClient)
		if err != nil {
			t.Fatal(err)
		}
		h := hello()
		h.Features = wire.FeatureConsumers
		p.send(h.AppendTo([]byte(wire.Magic), 0))
		p.recv(wire.OpWelcome)
		return &consumerPeer{peer: p}
	}
	guest, team, narrow, wide := as("guest"), as("team"), queueOf("jobs.public"), queueOf("jobs.>")
	narrow.DeadLetter = "dead.guest"
	guest.send(wire.AppendEmpty(nil, wire.OpUnsub, guest.consume(st, 0, "workers", "guest", narrow)))
	guest.want(wire.OpOK)
	team.send((&wire.Consume{Stream: st.ID, Consumer: "workers", Member: "team", Config: wide, MaxInFlight: 1}).AppendTo(nil, team.next()))
	team.refused(wire.CodeConsumerExists)
	wide.DeadLetter = "dead.team"
	team.consume(st, 0, "workers", "team", wide)
}

// Records come again, while a gRPC program still works on the first copies. Its position in these says nothing about the copies that follow.
func TestLogServiceRefusesPositionOfEarlierCopy(t *testing.T) {
	t.Parallel()
	n := startNode(t, t.TempDir())
	st := createOn(t, n, cluster.StreamSpec{Name: "prices"})
	publish(t, leaderOf(t, []*Node{n}, st), st, values("prices", 5, "%d")...)
	s := consumeStream(t, logClient(t, n), &logv1.ConsumeStreamRequest{Filter: "prices", Consumer: "copy"})
	finish := func(r *logv1.Record) *logv1.ConsumeStreamResponse {
		t.Helper()
		if err := s.Send(&logv1.ConsumeStreamRequest{Positions: []*logv1.Position{{Stream: r.Stream, Offset: r.Offset + 1, Delivery: r.Delivery}}}); err != nil {
			t.Fatal(err)
		}
		answer, err := s.Recv()
		if err != nil {
			t.Fatal(err)
		}
		return answer
	}
	first := next(t, s, 5)
	administer(t, n).seekTo("copy", 2)
	again := next(t, s, 3)
	for _, step := range []struct {
		finished *logv1.Record
		problem  string
		floor    uint64
	}{
		{first[4], "NOT_HELD", 2},
		{first[2], "NOT_HELD", 2},
		{first[1], "", 2}, // it does not come again
		{again[0], "", 3},
		{first[4], "NOT_HELD", 3},
		{again[2], "", 5},
	} {
		answer := finish(step.finished)
		if floor := stateOf(n, st.ID, "copy").Floor; answer.Problem.GetReason() != step.problem || floor != step.floor {
			t.Fatalf("after delivery %d of offset %d: %v, and the consumer is at %d; want %q and %d", step.finished.Delivery, step.finished.Offset, answer, floor,
				step.problem, step.floor)
		}
	}
	if err := s.Send(&logv1.ConsumeStreamRequest{Positions: []*logv1.Position{{Stream: "prices", Offset: 5, Delivery: 9}}}); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Recv(); err == nil || !strings.Contains(err.Error(), "no delivery 9") {
		t.Errorf("a delivery that never was: %v", err)
	}
}
