package console

import (
	"reflect"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/telemetry"
	"github.com/tidewire/tidewire/raft"
)

// The page derives the bounds from the first one, so this test also fails if the bounds of the metrics stop doubling.
func TestPulseHasBuckets(t *testing.T) {
	m := telemetry.New(telemetry.Config{State: func() telemetry.State { return telemetry.State{} }})
	now := time.Now()
	for _, d := range []time.Duration{time.Microsecond, time.Millisecond, time.Millisecond, time.Minute} {
		m.Partition(m.Stream("a")).Entry(raft.EntryTimes{Queued: now, Proposed: now, Committed: now.Add(d)})
	}
	m.Storage().Appended(1, 1, time.Second)
	p, err := Measure(m.Gatherer())
	want := map[string]Histogram{"ack": {50e-6, []uint64{0: 1, 5: 2, 19: 1}}, "fsync": {50e-6, []uint64{15: 1, 19: 0}}}
	if err != nil || !reflect.DeepEqual(p.Histograms, want) || p.Values["ackCount"] != 4 {
		t.Errorf("%+v, %v; want the buckets %v", p, err, want)
	}
}
