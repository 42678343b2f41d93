//go:build !race

package cluster

import (
	"flag"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/forecast"
)

var simTable = flag.Int("sim.table", 0, "compare doing nothing with the autopilot, with that many runs of four weeks for each load")

// simScenario is a kind of load. shape changes the streams of a world after they have their unit.
type simScenario struct {
	name  string
	shape func(w *simWorld, lasts time.Duration)
}

var simScenarios = []simScenario{
	{"daily cycles", func(w *simWorld, lasts time.Duration) { w.scale(0.75, lasts) }},
	{"slow growth", func(w *simWorld, lasts time.Duration) {
		for _, l := range w.loads { // each stream grows to between once and five times its rate
			grows := 4 * w.rng.Float64()
			l.change(func(slot int, rate float64) float64 {
				return rate * (1 + grows*float64(slot)/float64(lasts/forecast.Slot))
			})
		}
		w.scale(0.75, lasts)
	}},
	{"floods", func(w *simWorld, lasts time.Duration) { w.flood(0.55, 0.2, lasts) }},
	{"floods on fuller disks", func(w *simWorld, lasts time.Duration) { w.flood(0.7, 0.2, lasts) }},
	{"large floods", func(w *simWorld, lasts time.Duration) { w.flood(0.5, 0.4, lasts) }},
}

// flood has the usual load fill a part of the disks at its peak. Every four days, one stream fills another part within one to four hours.
func (w *simWorld) flood(usual, more float64, lasts time.Duration) {
	w.scale(usual, lasts)
	for day := 2; time.Duration(day+1)*simDay <= lasts; day += 4 {
		first, slots := day*slotsADay+w.rng.IntN(slotsADay), 2+w.rng.IntN(7)
		extra := more * simCapacity * float64(len(w.nodes)) / 3 / (float64(slots) * forecast.Slot.Seconds())
		w.loads[w.rng.IntN(len(w.loads))].change(func(slot int, rate float64) float64 {
			if first <= slot && slot < first+slots {
				return rate + extra
			}
			return rate
		})
	}
}

// TestComparison compares doing nothing with the autopilot, on six nodes with disks of 0.7 to 1.3 TB and 48 partitions. They begin empty and have
// no faults. This prints the rows of the guide's table that use no forecast:
//
//	TIDEWIRE_SERIES=DIR go test ./cluster -run TestComparison -v -sim.table 10
func TestComparison(t *testing.T) {
	runs, lasts, scenarios := 1, 4*simDay, simScenarios[4:]
	var series [][]float64
	if *simTable > 0 {
		runs, lasts, scenarios, series = *simTable, 28*simDay, simScenarios, realSeries(t)
	}
	table := []string{"| load | autopilot | runs with a full disk | hours with a full disk | GB moved | moves |", "|---|---|---|---|---|---|"}
	for _, scenario := range scenarios {
		full := make(map[Mode]time.Duration)
		for _, mode := range []Mode{ModeOff, ModeOn} {
			var failed, copied, moves float64
			for seed := *simFirst; seed < *simFirst+uint64(runs); seed++ {
				t.Run(fmt.Sprintf("%s/%s/seed=%d", scenario.name, mode, seed), func(t *testing.T) {
					score := scenario.run(t, seed, series, mode, lasts)
					if full[mode], copied, moves = full[mode]+score.full, copied+score.copied, moves+float64(score.moves); score.full > 0 {
						failed++
					}
				})
			}
			n := float64(runs)
			table = append(table, fmt.Sprintf("| %s | %s | %.0f | %.2f | %.0f | %.1f |", scenario.name, mode, failed, full[mode].Hours()/n, copied/n/1e9, moves/n))
		}
		if full[ModeOn] > full[ModeOff]/2 {
			t.Errorf("%s: disks are full for %v with the autopilot, and for %v without", scenario.name, full[ModeOn], full[ModeOff])
		}
	}
	t.Logf("%d runs of %.0f days; hours, GB and moves are means of a run\n%s", runs, lasts.Hours()/24, strings.Join(table, "\n"))
}

func (s *simScenario) run(t *testing.T, seed uint64, series [][]float64, mode Mode, lasts time.Duration) simScore {
	w := newWorld(t, seed, 6, 0)
	for _, n := range w.nodes {
		n.capacity *= 0.7 + 0.6*w.rng.Float64()
	}
	for _, partitions := range []int{24, 12, 8, 4} {
		w.addStream(newLoad(w.rng, series, int((lasts+4*simDay)/forecast.Slot)), partitions, 3)
	}
	s.shape(w, lasts)
	w.setMode(mode)
	w.run(lasts, func() {})
	return w.score
}
