package manage

import (
	"maps"
	"slices"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/frontend/console"
)

func pointAt(ms int64, shares ...share) historyPoint {
	return historyPoint{console.Pulse{Time: ms}, shares}
}

func TestHistorySteps(t *testing.T) {
	for name, c := range map[string]struct {
		times []int64
		want  []int
	}{
		"a new node":          {nil, nil},
		"ticks that are late": {[]int64{0, 11_900, 20_000, 31_000}, []int{0, 1, 2, 3}},
		"a stopped process":   {[]int64{0, 10_000, 60_000}, []int{0, 5, 6}},
		"a night's sleep":     {[]int64{0, 10_000, 30_000_000}, []int{0}},
		"a clock set back":    {[]int64{0, 900_000, 10_000}, []int{0, 1}},
	} {
		var h chartHistory
		for _, ms := range c.times {
			h.add(pointAt(ms))
		}
		if got := slices.Sorted(maps.Keys(h.steps())); !slices.Equal(got, c.want) {
			t.Errorf("%s: steps %v, want %v", name, got, c.want)
		}
	}
}

func TestHistoryIsBounded(t *testing.T) {
	var h chartHistory
	for i := range int64(3 * historySteps) {
		h.add(pointAt(i * console.HistoryStep.Milliseconds()))
	}
	if len(h.points) != historySteps || len(h.steps()) != historySteps {
		t.Errorf("%d points in %d steps", len(h.points), len(h.steps()))
	}
	all := make([]share, 100_000)
	for i := range all {
		all[i].stream = uint64(i)
	}
	all[77_777].value = 1
	if kept := largest(all); len(kept) != historySeries || kept[0].stream != 77_777 || kept[1].stream != 0 {
		t.Errorf("%d shares, first %v", len(kept), kept[:2])
	}
}

// A sum has only the shares of its series. So a viewer learns nothing of a consumer with the same name in another stream.
func TestHistorySums(t *testing.T) {
	mg := new(Manager)
	mg.pulses.history.add(pointAt(0, share{2, "", 50, 1}))
	mg.pulses.history.add(pointAt(10_000, share{1, "", 5, 2}, share{2, "", 60, 1}, share{1, "mail", 7, 2}, share{2, "mail", 100, 1}, share{1, "audit", 9, 2}))
	for _, c := range []struct {
		of   console.Series
		want map[int]console.Sum
	}{
		{console.Series{Streams: []uint64{1}}, map[int]console.Sum{0: {Value: 5, Partitions: 2}}},
		{console.Series{Streams: []uint64{2}}, map[int]console.Sum{0: {Value: 60, Partitions: 1}, 1: {Value: 50, Partitions: 1}}},
		{console.Series{Streams: []uint64{1}, Consumer: "mail"}, map[int]console.Sum{0: {Value: 7, Partitions: 2}}},
		{console.Series{Streams: []uint64{1, 2}, Consumer: "mail"}, map[int]console.Sum{0: {Value: 107, Partitions: 3}}},
		{console.Series{Streams: []uint64{3}}, nil},
	} {
		if got, err := mg.answerPastSums(t.Context(), c.of); err != nil || !maps.Equal(got, c.want) {
			t.Errorf("%v: %v, %v; want %v", c.of, got, err, c.want)
		}
	}
}
