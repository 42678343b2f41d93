//go:build sim

package consume_test

import (
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/proto/wire"
)

func TestCededStreamReturns(t *testing.T) {
	t.Parallel()
	remove := func(n *node.Node, id uint64, streams ...uint64) error {
		_, err := n.Consumers.Definer.Change(t.Context(), &api.ConsumerChange{Name: "w", ID: id, Remove: true, Streams: streams}, Operator(n).Applicant())
		return err
	}
	update := func(n *node.Node, id uint64, filter string, expire time.Duration) error {
		q, who := &wire.Consume{Consumer: "w", ID: id, Config: Positions(filter)}, Operator(n).Applicant()
		q.Config.Expire, who.Intent = expire, scope.ToUpdate
		return n.Consumers.Definer.Declare(t.Context(), nil, q, who)
	}
	for name, giveUp := range map[string]func(*node.Node, consume.State) error{
		"removal":       func(n *node.Node, b consume.State) error { return remove(n, b.Definition) },
		"from a stream": func(n *node.Node, b consume.State) error { return remove(n, b.Definition, b.StreamID) },
		"other filters": func(n *node.Node, b consume.State) error { return update(n, b.Definition, "c.y", 0) },
		"expiry":        func(n *node.Node, b consume.State) error { return update(n, b.Definition, "b.y", time.Second) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := StartNode(t, t.TempDir())
			wide := restoring(t, n, "a", Positions("*.x"))().Definition
			b := restoring(t, n, "b", Positions("b.y"))()
			if err := giveUp(n, b); err != nil {
				t.Fatal(err)
			}
			Eventually(t, "the other consumer reads b from its start", func() bool {
				got := stateOf(n, b.StreamID, "w")
				return got.Definition == wide && got.Floor == 0
			})
		})
	}
}

// A record that a worker does not ack in time is redelivered.
func TestAckWaitEnds(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	p := ConnectConsumer(t, n)
	st := p.StreamOf("jobs")
	config := queueOf("jobs")
	config.AckWait = 400 * time.Millisecond // the node must learn in this time that the work has begun: otherwise a delivery does not count
	p.Fill(st, 0, Values("jobs", 1, "%d"))
	corr := p.Consume(st, 0, "forgetful", "a", config)
	for want := uint32(1); want < 4; want++ {
		if got, deliveries := p.Delivered(corr, 1); got[0].Offset != 0 || deliveries != want {
			t.Fatalf("got %v with %d deliveries, want %d", got, deliveries, want)
		}
		p.Answer(corr, st, 0, 0, 1, wire.OutcomeBegun)
	}
}
