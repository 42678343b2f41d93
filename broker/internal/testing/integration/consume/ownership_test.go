package consume_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/replica"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/catalog"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// goClient connects the Go client to nodes. Its context ends if the test takes too long.
func goClient(t *testing.T, nodes ...*node.Node) (context.Context, *client.Client) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), Patience)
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
func stateOf(n *node.Node, stream uint64, name string) consume.State {
	return consume.Of(n.Replicas.Partitions.All()[replica.Key{Stream: stream, Number: 0}]).States(name)[0]
}

// A new leader gives the partition to the member that had it, although another one joins first.
func TestNewLeaderWaitsForHolder(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := StartNode(t, dir)
	p := ConnectConsumer(t, n)
	st := p.StreamOf("prices")
	p.Owns(p.Consume(st, 0, "copy", "holder", Positions("prices")), wire.OwnershipGranted, 0)
	p.Conn.Close()
	StopNode(t, n)
	n = StartNode(t, dir)
	LeaderOf(t, []*node.Node{n}, n.Catalog.State().Streams[st.ID])
	p = ConnectConsumer(t, n)
	var both []byte
	var corr uint32
	for _, name := range []string{"first", "holder"} {
		corr = p.Next()
		both = (&wire.Consume{Stream: st.ID, Consumer: "copy", Member: name, Config: Positions("prices"), Credit: 1 << 10}).AppendTo(both, corr)
	}
	p.Send(both)
	p.Owns(corr, wire.OwnershipGranted, 0)
}

// Workers with different filters cannot share a queue: each could get what only the other may read. A later worker with a narrower filter gets
// nothing else, neither directly nor as a dead letter.
func TestQueueKeepsToTheFilterOfItsMembers(t *testing.T) {
	n := StartNode(t, t.TempDir())
	team, guest := ConnectConsumer(t, n), ConnectConsumer(t, n)
	st := team.StreamOf("jobs")
	team.StreamOf("dead")
	team.Fill(st, 0, []Message{{Subject: "jobs.secret", Key: "", Value: "secret"}, {Subject: "jobs.public", Key: "", Value: "public"}})
	corr := team.Consume(st, 0, "workers", "team", queueOf("jobs.>"))
	team.Delivered(corr, 2)
	narrow := queueOf("jobs.public")
	narrow.MaxDeliveries, narrow.DeadLetter = 2, "dead.guest"
	q := &wire.Consume{Stream: st.ID, Consumer: "workers", Member: "guest", Config: narrow, MaxInFlight: 10}
	guest.Send(q.AppendTo(nil, guest.Next()))
	guest.Refused(wire.CodeConsumerExists)

	// Two programs may pass that check at the same time. Then the filter changes under a member.
	PutConsumer(t, n, st.ID, "workers", narrow)
	team.Answer(corr, st, 0, 0, 1, wire.OutcomeReject)
	if e := team.Refused(wire.CodeFenced); !e.Retriable() {
		t.Errorf("%+v", e)
	}
	corr = guest.Consume(st, 0, "workers", "guest", narrow)
	if got, _ := guest.Delivered(corr, 1); fmt.Sprint(offsets(got)) != "[1]" {
		t.Errorf("the guest gets %v", got)
	}
	guest.Answer(corr, st, 0, 1, 2, wire.OutcomeReject)
	reader := Connect(t, n)
	if got := reader.Receive(reader.Subscribe(wire.Subscribe{Filter: "dead.>"}), 1); got[0].Value != "public" {
		t.Errorf("the first dead letter is %v", got)
	}
}

// A client with few rights has chosen where the dead letters go. A later one with a wider filter does not take that over without saying so.
func TestQueueKeepsDeadLettersFromNarrowerClient(t *testing.T) {
	ca := NewCA(t)
	n := StartSecure(t, ca)
	st := wire.StreamInfo{ID: CreateOn(t, n, catalog.StreamSpec{Name: "jobs"}).ID}
	CreateOn(t, n, catalog.StreamSpec{Name: "dead"})
	AddRules(t, n, Allow("guest", auth.RightRead, "jobs.public"), Allow("guest", auth.RightPublish, "dead.guest"),
		Allow("team", auth.RightRead, "jobs.>"), Allow("team", auth.RightPublish, "dead.>"))
	as := func(name string) *ConsumerPeer {
		p, err := DialTLS(t, n, creds.Client, ca.Client(name), creds.ProtocolClient)
		if err != nil {
			t.Fatal(err)
		}
		h := Hello()
		h.Features = wire.FeatureConsumers
		p.Send(h.AppendTo([]byte(wire.Magic), 0))
		p.Recv(wire.OpWelcome)
		return &ConsumerPeer{WireClient: p}
	}
	guest, team, narrow, wide := as("guest"), as("team"), queueOf("jobs.public"), queueOf("jobs.>")
	narrow.DeadLetter = "dead.guest"
	guest.Send(wire.AppendEmpty(nil, wire.OpUnsub, guest.Consume(st, 0, "workers", "guest", narrow)))
	guest.Want(wire.OpOK)
	team.Send((&wire.Consume{Stream: st.ID, Consumer: "workers", Member: "team", Config: wide, MaxInFlight: 1}).AppendTo(nil, team.Next()))
	team.Refused(wire.CodeConsumerExists)
	wide.DeadLetter = "dead.team"
	team.Consume(st, 0, "workers", "team", wide)
}

// Records come again, while a gRPC program still works on the first copies. Its position in these says nothing about the copies that follow.
func TestLogServiceRefusesPositionOfEarlierCopy(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	st := CreateOn(t, n, catalog.StreamSpec{Name: "prices"})
	Publish(t, LeaderOf(t, []*node.Node{n}, st), st, Values("prices", 5, "%d")...)
	s := ConsumeStream(t, LogClient(t, n), &logv1.ConsumeStreamRequest{Filter: "prices", Consumer: "copy"})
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
	first := Next(t, s, 5)
	Administer(t, n).SeekTo("copy", 2)
	again := Next(t, s, 3)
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
