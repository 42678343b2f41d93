package cluster

import (
	"flag"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/forecast"
)

var simTable = flag.Int("sim.table", 0, "compare the ways to keep disks from filling, with that many runs of four weeks for each load")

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

// simPolicies are the rows of the table.
var simPolicies = []struct {
	name      string
	mode      Mode
	foresight foresight
}{
	{"nothing", ModeOff, noForecast},
	{"the threshold alone", ModeOn, noForecast},
	{"threshold and forecast", ModeOn, realForecast},
	{"threshold and a perfect forecast", ModeOn, perfectForecast},
}

// TestComparison compares the policies on six nodes with disks of 0.7 to 1.3 TB and 48 partitions. They begin empty and have no faults. This
// prints the table of the guide:
//
//	TIDEWIRE_SERIES=DIR go test ./cluster -run TestComparison -v -sim.table 20
func TestComparison(t *testing.T) {
	runs, lasts, scenarios := 1, 4*simDay, simScenarios[4:]
	if *simTable > 0 {
		runs, lasts, scenarios = *simTable, 28*simDay, simScenarios
	}
	series := realSeries(t)
	table := []string{"| load | moves by | runs with a full disk | hours with a full disk | GB moved | moves | runs better, worse than the threshold |", "|---|---|---|---|---|---|---|"}
	var full [2]time.Duration // with the first two policies
	for _, scenario := range scenarios {
		scores := make([][]simScore, len(simPolicies))
		for i, policy := range simPolicies {
			for seed := *simFirst; seed < *simFirst+uint64(runs); seed++ {
				t.Run(fmt.Sprintf("%s/%s/seed=%d", scenario.name, policy.name, seed), func(t *testing.T) {
					w := newWorld(t, seed, 6, 0)
					for _, n := range w.nodes {
						n.capacity *= 0.7 + 0.6*w.rng.Float64()
					}
					for _, partitions := range []int{24, 12, 8, 4} {
						w.addStream(newLoad(w.rng, series, int((lasts+4*simDay)/forecast.Slot)), partitions, 3)
					}
					scenario.shape(w, lasts)
					w.foresight = policy.foresight
					w.setMode(policy.mode)
					w.run(lasts, func() {})
					if scores[i] = append(scores[i], w.score); i < len(full) {
						full[i] += w.score.full
					}
				})
			}
		}
		if t.Failed() {
			return
		}
		for i, policy := range simPolicies {
			table = append(table, fmt.Sprintf("| %s | %s | %s |", scenario.name, policy.name, tableRow(scores[i], scores[1])))
		}
	}
	t.Logf("%d runs of %.0f days; hours, GB and moves are means of a run\n%s", runs, lasts.Hours()/24, strings.Join(table, "\n"))
	if full[1] >= full[0]/2 {
		t.Errorf("disks are full for %v with the threshold, and for %v without", full[1], full[0])
	}
}

// tableRow sums up the runs of a policy, and compares their times with a full disk to those of other runs with the same seeds.
func tableRow(scores, others []simScore) string {
	var failed, better, worse int
	var hours, copied, moves float64
	for i, s := range scores {
		hours, copied, moves = hours+s.full.Hours(), copied+s.copied, moves+float64(s.moves)
		if s.full > 0 {
			failed++
		}
		if i < len(others) && s.full < others[i].full {
			better++
		} else if i < len(others) && s.full > others[i].full {
			worse++
		}
	}
	n := math.Max(float64(len(scores)), 1)
	return fmt.Sprintf("%d | %.2f | %.0f | %.1f | %d, %d", failed, hours/n, copied/n/1e9, moves/n, better, worse)
}
