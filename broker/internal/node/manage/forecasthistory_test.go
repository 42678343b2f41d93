package manage

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/forecast"
	"github.com/tidewire/tidewire/raft"
)

var midnight = time.Date(2030, 1, 2, 0, 0, 0, 0, time.UTC)

// historyOf returns a history of one tally for each half hour after midnight, and when it ends.
func historyOf(t *testing.T, state *catalog.State, tallies ...*writeTotals) (*history, time.Time) {
	t.Helper()
	root, err := os.OpenRoot(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = root.Close() })
	h, now := new(history), midnight
	err = h.open(root, now)
	for _, one := range tallies {
		now = now.Add(forecast.Slot)
		err = errors.Join(err, h.store(one, state, now))
	}
	if err != nil {
		t.Fatal(err)
	}
	return h, now
}

// The history of a node is that of the replicas that it has now. Stream 1 stays, and has 100 bytes a second. Each replica of stream 2 has 10.
func TestHistoryAfterMoves(t *testing.T) {
	for name, x := range map[string]struct {
		then    []float64 // replicas of stream 2 in each half hour
		now     float64
		moved   bool
		created time.Duration // stream 2, after midnight
		want    []float64
	}{
		"nothing moves":       {[]float64{2, 2, 2}, 2, false, 0, []float64{120, 120, 120}},
		"one more":            {[]float64{1, 1, 2}, 2, true, 0, []float64{120, 120, 120}},
		"one has just left":   {[]float64{3, 3, 3}, 2, true, 0, []float64{120, 120, 120}},
		"the last has left":   {[]float64{2, 2, 0}, 0, true, 0, []float64{100, 100, 100}},
		"the first has come":  {[]float64{0, 0, 1}, 1, true, 0, []float64{110, 110, 110}},
		"of a younger stream": {[]float64{0, 0, 1}, 1, true, forecast.Slot, []float64{100, 110, 110}},
		"a stream wakes up":   {[]float64{0, 0, 1}, 1, false, 0, []float64{100, 100, 110}},
	} {
		state := &catalog.State{Streams: map[uint64]*catalog.Stream{1: {ID: 1}, 2: {ID: 2, Created: midnight.Add(x.created).UnixMilli()}}}
		var tallies []*writeTotals
		for _, n := range x.then {
			one := &writeTotals{seconds: 1, streams: map[uint64]streamWrites{1: {100, 1, 1}}}
			if tallies = append(tallies, one); n > 0 {
				one.streams[2] = streamWrites{10 * n, 1, n}
			}
		}
		h, now := historyOf(t, state, tallies...)
		here := []*localStream{{Stream: state.Streams[1], completeReplicas: 1}}
		if x.now > 0 {
			here = append(here, &localStream{Stream: state.Streams[2], completeReplicas: x.now, moved: x.moved})
		}
		if got, _ := h.rescaledRates(forecast.Slot, state, here, now); !slices.Equal(got, x.want) {
			t.Errorf("%s: %v, want %v", name, got, x.want)
		}
	}
}

// A rate at which the node did not keep up proves nothing.
func TestProvenRate(t *testing.T) {
	at := func(rate float64, troubled bool) *writeTotals {
		return &writeTotals{seconds: 1, troubled: troubled, streams: map[uint64]streamWrites{1: {rate, 1, 1}}}
	}
	h, now := historyOf(t, new(catalog.State), at(10, false), at(90, true), at(30, false), at(20, false))
	if ever, proven := h.highest(forecast.Slot, now); ever != 90 || proven != 30 {
		t.Errorf("%v at most, %v without trouble", ever, proven)
	}
}

func TestUnknownNodes(t *testing.T) {
	for err, want := range map[error]string{raft.ErrNoPeer: "the node is down, true",
		os.ErrDeadlineExceeded: "the node does not answer, false", nil: "the node has just started, false"} {
		if n := outlookNode(1, outlookAnswer{}, err); fmt.Sprintf("%s, %v", n.Forecast.Stored.Reason, n.Down) != want || n.Report != nil {
			t.Errorf("%v: %+v", err, n)
		}
	}
}
