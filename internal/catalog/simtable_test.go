//go:build !race

package catalog

import (
	"flag"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/forecast"
)

var simTable = flag.Int("sim.table", 0, "compare doing nothing with the autopilot, with that many runs of four weeks for each load")

// simScenario is a kind of load. shape changes the streams of a world after they have their unit.
type simScenario struct {
	name  string
	nodes int
	shape func(w *simWorld, lasts time.Duration)
}

var simScenarios = []simScenario{
	{"daily cycles", 6, func(w *simWorld, lasts time.Duration) { w.scale(0.75, lasts) }},
	{"slow growth", 6, func(w *simWorld, lasts time.Duration) {
		for _, l := range w.loads { // each stream grows to between once and five times its rate
			grows := 4 * w.rng.Float64()
			l.change(func(slot int, rate float64) float64 {
				return rate * (1 + grows*float64(slot)/float64(lasts/forecast.Slot))
			})
		}
		w.scale(0.75, lasts)
	}},
	{"floods", 6, func(w *simWorld, lasts time.Duration) { w.flood(0.55, 0.2, lasts) }},
	{"floods on fuller disks", 6, func(w *simWorld, lasts time.Duration) { w.flood(0.7, 0.2, lasts) }},
	{"large floods", 6, func(w *simWorld, lasts time.Duration) { w.flood(0.5, 0.4, lasts) }},
	{"three nodes, daily cycles", 3, func(w *simWorld, lasts time.Duration) { w.scale(0.97*w.smallest(), lasts) }},
	{"three nodes, large floods", 3, func(w *simWorld, lasts time.Duration) { w.flood(0.5, 0.4, lasts) }},
}

// smallest returns the size of the smallest disk as a part of the mean size.
func (w *simWorld) smallest() float64 {
	least, sum := w.nodes[0].capacity, 0.0
	for _, n := range w.nodes {
		least, sum = min(least, n.capacity), sum+n.capacity
	}
	return least / sum * float64(len(w.nodes))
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

// simPolicy is how a cluster is run.
type simPolicy struct {
	name      string
	mode      Mode
	forecast  bool    // the autopilot throttles
	threshold float64 // limitAbove throttles; 0: it does not
}

var simPolicies = []simPolicy{
	{name: "off", mode: ModeOff},
	{name: "moves", mode: ModeOn},
	{name: "limits at 90%", mode: ModeOn, threshold: 0.9},
	{name: "limits at 95%", mode: ModeOn, threshold: 0.95},
	{name: "limits by forecast", mode: ModeOn, forecast: true},
}

// simSum is the sum of the scores of some runs.
type simSum struct {
	simScore
	filled, limited int // runs
}

func (sum *simSum) add(s simScore) {
	sum.full, sum.copied, sum.held, sum.throttled = sum.full+s.full, sum.copied+s.copied, sum.held+s.held, sum.throttled+s.throttled
	sum.limits += s.limits
	if s.full > 0 {
		sum.filled++
	}
	if s.limits > 0 {
		sum.limited++
	}
}

// TestComparison compares the policies, on six nodes with disks of 0.7 to 1.3 TB and 48 partitions. They begin empty and
// have no faults. This prints the table of docs/benchmarks.md:
//
//	TIDEWIRE_SERIES=DIR go test ./internal/catalog -run TestComparison -v -sim.table 10
func TestComparison(t *testing.T) {
	runs, lasts, scenarios := 1, 4*simDay, simScenarios[4:5]
	var series [][]float64
	if *simTable > 0 {
		runs, lasts, scenarios, series = *simTable, 28*simDay, simScenarios, realSeries(t)
	}
	table := []string{"| load | autopilot | runs with a full disk | hours with a full disk | GB moved | runs with a limit | limits | hours throttled | GB held back |",
		"|---|---|---|---|---|---|---|---|---|"}
	for _, scenario := range scenarios {
		sums := make([]simSum, len(simPolicies))
		for i, policy := range simPolicies {
			sum, n := &sums[i], float64(runs)
			for seed := *simFirst; seed < *simFirst+uint64(runs); seed++ {
				t.Run(fmt.Sprintf("%s/%s/seed=%d", scenario.name, policy.name, seed), func(t *testing.T) {
					sum.add(scenario.run(t, seed, series, policy, lasts))
				})
			}
			table = append(table, fmt.Sprintf("| %s | %s | %d | %.2f | %.0f | %d | %.1f | %.0f | %.0f |", scenario.name, policy.name, sum.filled,
				sum.full.Hours()/n, sum.copied/n/1e9, sum.limited, float64(sum.limits)/n, sum.throttled.Hours()/n, sum.held/n/1e9))
		}
		off, moves, limits := sums[0], sums[1], sums[len(sums)-1]
		if scenario.nodes > 3 && moves.full > off.full/2 || limits.full > moves.full/2 {
			t.Errorf("%s: disks are full for %v without the autopilot, for %v with moves, and for %v with limits", scenario.name, off.full, moves.full, limits.full)
		}
	}
	t.Logf("%d runs of %.0f days; hours, GB and limits are means of a run\n%s", runs, lasts.Hours()/24, strings.Join(table, "\n"))
}

func (s *simScenario) run(t *testing.T, seed uint64, series [][]float64, policy simPolicy, lasts time.Duration) simScore {
	w := newWorld(t, seed, s.nodes, 0)
	for _, n := range w.nodes {
		n.capacity *= 0.7 + 0.6*w.rng.Float64()
	}
	for _, partitions := range []int{24, 12, 8, 4} {
		w.addStream(newLoad(w.rng, series, int((lasts+4*simDay)/forecast.Slot)), partitions, 3)
	}
	s.shape(w, lasts)
	w.setMode(policy.mode)
	w.must(command{Op: opSetThrottling, On: policy.forecast || policy.threshold > 0})
	w.warns = policy.forecast
	w.run(lasts, func() {
		if w.CurrentAutopilot().Throttling && w.fillsFast() {
			w.hurry(time.Minute)
		}
		if policy.threshold > 0 {
			w.limitAbove(policy.threshold)
		}
	})
	return w.score
}
