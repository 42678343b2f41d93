package consumers

import (
	"slices"
	"testing"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

func TestClaims(t *testing.T) {
	var state State
	var out Commands
	apply := func() {
		for _, entry := range out.Entries() {
			if err := state.Apply(entry); err != nil {
				t.Fatal(err)
			}
		}
		out = Commands{}
	}
	out.Configure("q", 0, &wire.ConsumerConfig{Kind: wire.KindQueue})
	out.Failed(1, &Failure{Offset: 4, Count: 1, Deliveries: 1})
	out.Failed(1, &Failure{Offset: 5, Count: 1, Deliveries: 1, Rejected: true})
	out.Roster(1, []uint64{3, 1<<64 - 1})
	apply()
	c := state.Consumer("q")
	if !slices.Equal(c.Roster(), []uint64{3, 1<<64 - 1}) || c.Counters() != "" {
		t.Errorf("the roster is %v, and the counters are %q", c.Roster(), c.Counters())
	}
	q, a, b := NewQueue(c), new(Worker), new(Worker)
	keys := []uint64{7, 7, 7, 7, 0, 0, 0}
	for offset, key := range keys[:6] {
		q.Offer(uint64(offset), key, 0)
	}
	for _, step := range []struct {
		name       string
		worker     *Worker
		offset     uint64
		deliveries uint32
		want       bool
		held       [2]int
	}{
		{"the third record of a key", a, 2, 1, true, [2]int{1, 0}},
		{"the ack of its first one", b, 0, 0, true, [2]int{1, 0}},
		{"the same delivery", b, 2, 1, false, [2]int{1, 0}},
		{"a later delivery", b, 2, 2, true, [2]int{0, 1}},
		{"a delivery that has failed", a, 4, 1, false, [2]int{0, 1}},
		{"the one after it", a, 4, 2, true, [2]int{1, 1}},
		{"the ack of a still later one", b, 4, 0, true, [2]int{0, 1}},
		{"a dead letter", a, 5, 2, false, [2]int{0, 1}},
		{"a record that was not offered", a, 6, 0, false, [2]int{0, 1}},
	} {
		got := q.Claim(step.worker, step.offset, keys[step.offset], &wire.Claim{Deliveries: step.deliveries, Wait: time.Second}, 0, &out)
		if held := [2]int{a.Held(), b.Held()}; got != step.want || held != step.held {
			t.Fatalf("%s: %t, and the workers hold %v; want %t and %v", step.name, got, held, step.want, step.held)
		}
	}
	if apply(); !slices.Equal(c.Left(0, 7), []Range{{2, 4}, {5, 7}}) || q.Wake() != 1000 {
		t.Errorf("%v are left, and the ack wait ends at %d", c.Left(0, 7), q.Wake())
	}
}
