package consume_test

import (
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/replica"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/proto/wire"
)

// The node tells of a program that has records and finishes none, but not of one that waits for records.
func TestProgramThatHangs(t *testing.T) {
	n := StartNode(t, t.TempDir())
	p := ConnectConsumer(t, n)
	st := p.StreamOf("orders")
	corr := p.Consume(st, 0, "billing", "a", Positions("orders"))
	p.Owns(corr, wire.OwnershipGranted, 0)
	stalled := func() time.Duration {
		n.Consumers.WatchProgress(time.Now().Add(-time.Hour))
		state := consume.Of(n.Replicas.Partitions.All()[replica.Key{Stream: st.ID, Number: 0}]).States("billing")
		if n.Consumers.StalledFor() < state[0].Stalled {
			t.Errorf("the metric says %s, the state %s", n.Consumers.StalledFor(), state[0].Stalled)
		}
		return state[0].Stalled
	}
	if got := stalled(); got != 0 {
		t.Errorf("without records: %s", got)
	}
	Connect(t, n).Fill(st, 0, Values("orders", 2, "%d"))
	p.Reads(corr, 2)
	if got := stalled(); got < time.Hour {
		t.Errorf("with records: %s", got)
	}
	p.Answer(corr, st, 0, 0, 2, wire.OutcomeDone)
	p.Settled(1)
	if got := stalled(); got != 0 || n.Consumers.StalledFor() != 0 {
		t.Errorf("when all are finished: %s", got)
	}
}
