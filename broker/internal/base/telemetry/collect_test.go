package telemetry

import (
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/raft"
)

// If the state cannot be collected, that collection fails. The node goes on, and later collections work again.
func TestPanicFailsTheScrape(t *testing.T) {
	broken := true
	m := New(Config{State: func() State {
		if broken {
			panic("melon")
		}
		return State{}
	}})
	if _, err := m.Gatherer().Gather(); err == nil || !strings.Contains(err.Error(), "panic: melon") || !strings.Contains(err.Error(), "collect_test.go") {
		t.Errorf("the scrape gives %v", err)
	}
	broken = false
	if all, err := m.Gatherer().Gather(); err != nil || len(all) == 0 {
		t.Errorf("after it: %d metrics, %v", len(all), err)
	}
}

// Streams beyond the label limit share one histogram, and a stream without acks has none.
func TestAckLatencyByStream(t *testing.T) {
	m := New(Config{Streams: 2, State: func() State { return State{} }})
	m.Stream("followed")
	now := time.Now()
	for i, name := range []string{"a", "b", "c"} {
		m.Partition(m.Stream(name)).Entry(raft.EntryTimes{Queued: now, Committed: now.Add(time.Second << i)})
	}
	families, err := m.Gatherer().Gather()
	if err != nil {
		t.Fatal(err)
	}
	type figures struct {
		seconds         float64
		count, within3s uint64
	}
	got := make(map[string]figures)
	for _, f := range families {
		for _, series := range f.Metric {
			if h := series.Histogram; f.GetName() == streamAck.Name {
				got[series.Label[0].GetValue()] = figures{h.GetSampleSum(), h.GetSampleCount(), h.Bucket[16].GetCumulativeCount()}
			}
		}
	}
	if want := map[string]figures{"a": {1, 1, 1}, OtherStreams: {6, 2, 1}}; !maps.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
}
