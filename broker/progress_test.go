package broker

import (
	"testing"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// The node tells of a program that has records and finishes none, but not of one that waits for records.
func TestProgramThatHangs(t *testing.T) {
	n := startNode(t, t.TempDir())
	p := connectConsumer(t, n)
	st := p.streamOf("orders")
	corr := p.consume(st, 0, "billing", "a", positions("orders"))
	p.owns(corr, wire.OwnershipGranted, 0)
	stalled := func() time.Duration {
		n.watchProgress(time.Now().Add(-time.Hour))
		state := consumersOf(n.partitions.all()[partKey{st.ID, 0}]).states("billing")
		if n.stalledFor() < state[0].Stalled {
			t.Errorf("the metric says %s, the state %s", n.stalledFor(), state[0].Stalled)
		}
		return state[0].Stalled
	}
	if got := stalled(); got != 0 {
		t.Errorf("without records: %s", got)
	}
	connect(t, n).fill(st, 0, values("orders", 2, "%d"))
	p.reads(corr, 2)
	if got := stalled(); got < time.Hour {
		t.Errorf("with records: %s", got)
	}
	p.answer(corr, st, 0, 0, 2, wire.OutcomeDone)
	p.settled(1)
	if got := stalled(); got != 0 || n.stalledFor() != 0 {
		t.Errorf("when all are finished: %s", got)
	}
}
