//go:build sim || faults

package consume_test

import (
	"fmt"
	"slices"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// An operator sees how far a consumer is, moves it, and removes it. Its members have to consume again.
func TestConsumersAreMoved(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "jobs"})
	leader := LeaderOf(t, nodes, st)
	info := wire.StreamInfo{ID: st.ID}
	Publish(t, leader, st, Values("jobs", 20, "%d")...)
	p := ConnectConsumer(t, leader)
	corr := p.Consume(info, 0, "workers", "a", queueOf("jobs"))
	p.Delivered(corr, 10)
	p.Answer(corr, info, 0, 0, 3, wire.OutcomeDone)
	p.Answer(corr, info, 0, 5, 7, wire.OutcomeDone)
	p.Settled(2)
	p.Delivered(corr, 5)
	for _, n := range nodes {
		found, silent := (n.Consumers).Consumers(t.Context(), "workers")
		if len(silent) > 0 || len(found) != 1 {
			t.Fatalf("node %d: %+v, silent are %v", n.Identity.Node, found, silent)
		}
		if c := found[0]; c.Stream.Name != "jobs" || c.Floor != 3 || c.Above != 2 || c.High != 20 || c.InFlight != 10 || c.Oldest == 0 || fmt.Sprint(c.Members) != "[a]" {
			t.Errorf("node %d: %+v", n.Identity.Node, c)
		}
	}
	for _, n := range nodes { // also those that do not lead the partition say what is wrong
		a := Administer(t, n)
		_, err := adminv1.NewConsumerServiceClient(a.Conn).SeekConsumer(a.Ctx, &adminv1.SeekConsumerRequest{Consumer: "workers", To: &adminv1.SeekConsumerRequest_Offset{Offset: 21}})
		a.Refused(err, codes.OutOfRange, "OFFSET_RANGE")
	}
	admins := nodes[1].Consumers
	streams := []uint64{info.ID}
	seek := api.ConsumerChange{Name: "workers", Streams: streams, Start: wire.Start{From: wire.FromOffset, Value: 18}, Check: true}
	if changed, err := admins.ChangeConsumer(t.Context(), seek); err != nil || len(changed) != 1 || changed[0].To != 18 || changed[0].Floor != 3 {
		t.Fatalf("a check: %+v, %v", changed, err)
	}
	p.Send(wire.Credit{MaxInFlight: 12}.AppendTo(nil, corr)) // the member is still there
	p.Delivered(corr, 2)
	seek.Check = false
	if _, err := admins.ChangeConsumer(t.Context(), seek); err != nil {
		t.Fatal(err)
	}
	if e := p.Refused(wire.CodeFenced); e.Bits != wire.ErrorEndsCorr|wire.ErrorRetriable {
		t.Fatalf("%+v", e)
	}
	corr = p.Consume(info, 0, "workers", "a", queueOf("jobs"))
	if got, _ := p.Delivered(corr, 2); got[0].Offset != 18 {
		t.Fatalf("after the seek: %v", got)
	}
	p.Answer(corr, info, 0, 18, 19, wire.OutcomeReturn)
	if got, deliveries := p.Delivered(corr, 1); got[0].Offset != 18 || deliveries != 1 {
		t.Fatalf("after the return: %v, %d", got, deliveries)
	}
	if _, err := adminv1.NewConsumerServiceClient(Administer(t, nodes[1]).Conn).DeleteConsumer(t.Context(),
		&adminv1.DeleteConsumerRequest{Consumer: "workers"}); err != nil {
		t.Fatal(err)
	}
	p.Refused(wire.CodeFenced)
	if found, _ := admins.Consumers(t.Context(), ""); len(found) != 0 {
		t.Errorf("left: %+v", found)
	}
}

// The leader knows why the oldest record of a queue fails. The error may quote the record, so no node stores it: the next leader knows only the failure.
func TestOldestFailure(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "jobs"})
	leader := LeaderOf(t, nodes, st)
	Publish(t, leader, st, Message{Subject: "jobs.other"}, Message{Subject: "jobs.mail", Key: "customer-7"}, Message{Subject: "jobs.mail", Key: "customer-8"})
	p := ConnectConsumer(t, leader)
	corr := p.Consume(wire.StreamInfo{ID: st.ID}, 0, "mailers", "a", wire.ConsumerConfig{Kind: wire.KindQueue, Filters: []string{"jobs.mail"}})
	p.Delivered(corr, 2)
	p.Send((&wire.Consumed{Stream: st.ID, Offset: 1, Count: 1, Outcome: wire.OutcomeRetry, Delay: Patience, Reason: "no template for customer-7"}).AppendTo(nil, corr))
	p.Settled(1)
	if got := oldestOf(t, leader, "mailers"); got != "1 jobs.mail customer-7 1 no template for customer-7" {
		t.Errorf("the oldest record is %q", got)
	}

	StopNode(t, leader)
	nodes = slices.DeleteFunc(nodes, func(n *node.Node) bool { return n == leader })
	Eventually(t, "the next leader knows the failure", func() bool { return oldestOf(t, nodes[0], "mailers") == "1 jobs.mail customer-7 1 " })

	if _, err := Operator(nodes[0]).Erase(t.Context(), api.Erase{Stream: st.ID, Key: []byte("customer-7")}); err != nil {
		t.Fatal(err)
	}
	if r := described(t, nodes[0], "mailers").OldestRecord; r != nil && r.Offset != 2 {
		t.Errorf("after the erasure, the oldest record is %+v", r)
	}
}
