package catalog

import (
	"testing"
	"time"
)

// Observations carry on since when a node is down, and when another one came back. After a gap, both begin anew.
func TestContinue(t *testing.T) {
	var last *Observations
	look := func(minute int, first, second Health) {
		o := &Observations{Time: simEpoch.Add(time.Duration(minute) * time.Minute), Nodes: map[uint64]Observed{1: {Health: first}, 2: {Health: second}}}
		o.Continue(last)
		last = o
	}
	look(0, Down, Down)
	look(1, Down, Well)
	look(3, Down, Slow)
	if last.lasted(1, Down) != 3*time.Minute || last.lasted(2, Slow) != 0 || !last.returned.Equal(simEpoch.Add(time.Minute)) {
		t.Errorf("after three minutes: %+v", last)
	}
	if look(6, Down, Slow); last.lasted(1, Down) != 0 || !last.returned.IsZero() {
		t.Errorf("after a gap: %+v", last)
	}
}
