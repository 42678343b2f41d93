package consume_test

import (
	"math"
	"slices"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/consume"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

func TestClaimsReachOnlyRecordsOfTheQueue(t *testing.T) {
	n := StartNode(t, t.TempDir())
	st := CreateOn(t, n, catalog.StreamSpec{Name: "jobs", Subjects: []string{"jobs.>"}, Partitions: 1})
	info := wire.StreamInfo{ID: st.ID}
	for _, subject := range []string{"jobs.a", "jobs.other", "jobs.a"} {
		Publish(t, n, st, Values(subject, 1, "%d")...)
	}
	join := func(how wire.Join, claims wire.Claims) (p *ConsumerPeer, answer wire.Claimed) {
		p = &ConsumerPeer{WireClient: Dial(t, n)}
		h := Hello()
		h.Features = wire.FeatureConsumers | wire.FeatureRejoin
		p.Send(h.AppendTo([]byte(wire.Magic), 0))
		p.Send((&wire.Consume{Stream: st.ID, Consumer: "q", Member: "a", Credit: 1 << 20, MaxInFlight: 10, Join: how, Claims: claims,
			Config: wire.ConsumerConfig{Kind: wire.KindQueue, Filters: []string{"jobs.a"}}}).AppendTo(nil, 1))
		if err := answer.Decode(p.Want(wire.OpClaimed).Body); err != nil {
			t.Fatal(err)
		}
		return p, answer
	}
	p, first := join(wire.JoinDeclare, wire.Claims{})
	p.Delivered(1, 2)
	part := consume.Of(ReplicaOn(t, n, st))
	part.Lead(false)
	part.Lead(true)

	all := wire.Claim{Count: 100, Deliveries: 1, Wait: time.Hour}
	p, second := join(wire.JoinAgain, wire.Claims{Ticket: first.Ticket, Time: math.MaxInt64, Jobs: []wire.Claim{all}})
	if second.Ticket != first.Ticket || !slices.Equal(second.Refused, []wire.OffsetRange{{Offset: 3, Count: 97}}) {
		t.Fatalf("%+v after %+v, want the same ticket and a refusal of all beyond the log", second, first)
	}
	p.Answer(1, info, 0, 1, 2, wire.OutcomeReject)
	p.Refused(wire.CodeNotHeld)
	p.Answer(1, info, 0, 0, 3, wire.OutcomeDone)
	p.Settled(2)
}
