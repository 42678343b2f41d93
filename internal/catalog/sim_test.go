//go:build !race

package catalog

import (
	"flag"
	"fmt"
	"os"
	"reflect"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/forecast"
)

var (
	simSeeds = flag.Int("sim.seeds", 0, "simulate that many clusters for -sim.days each, in place of a few short runs")
	simFirst = flag.Uint64("sim.seed", 1, "the first seed of -sim.seeds and -sim.table")
	simDays  = flag.Int("sim.days", 60, "how long each run of -sim.seeds lasts; clusters of more than 12 nodes run for a part of that")
)

// simShapes are the clusters of the simulation. The seed chooses one.
var simShapes = []struct{ nodes, zones int }{{3, 0}, {4, 0}, {5, 0}, {6, 3}, {5, 2}, {7, 3}, {4, 4}, {9, 3}, {12, 0}, {8, 5}, {30, 3}, {6, 0}, {100, 5}}

// TestSimulation runs the autopilot in clusters with faults, and checks the invariants of simcheck_test.go. The loads follow the series in the
// directory TIDEWIRE_SERIES if that is set. This replays seed 7 of a long run:
//
//	go test ./internal/catalog -run TestSimulation -sim.seed 7 -sim.seeds 1
//
// For a short run, -run TestSimulation/seed=7$ does that.
func TestSimulation(t *testing.T) {
	first, seeds, lasts, faultsEvery := uint64(1), len(simShapes), 18*time.Hour, 20*time.Minute
	if *simSeeds > 0 {
		first, seeds, lasts, faultsEvery = *simFirst, *simSeeds, time.Duration(*simDays)*simDay, 0
	}
	var series [][]float64 // without them, the loads are generated
	if os.Getenv("TIDEWIRE_SERIES") != "" {
		series = realSeries(t)
	}
	kinds, ran := map[Kind]int{}, 0
	var total time.Duration
	for seed := first; seed < first+uint64(seeds); seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			w, took := simulate(t, seed, series, lasts, faultsEvery)
			for kind, count := range w.score.kinds {
				kinds[kind] += count
			}
			ran, total = ran+1, total+took
		})
	}
	t.Logf("%d runs, %.0f days with faults, actions: %v", ran, total.Hours()/24, kinds)
	if ran >= len(simShapes) && len(kinds) < 7 {
		t.Errorf("some kinds of actions never happen: %v", kinds)
	}
}

func TestSimulationReplays(t *testing.T) {
	a, _ := simulate(t, 3, nil, 8*time.Hour, 20*time.Minute)
	b, _ := simulate(t, 3, nil, 8*time.Hour, 20*time.Minute)
	if a.score.moves == 0 || !reflect.DeepEqual(a.State, b.State) || !reflect.DeepEqual(a.diary, b.diary) {
		t.Errorf("two runs with one seed:\n%v\n%v", a.diary, b.diary)
	}
}

// simulate runs a cluster with faults, and then under steady load until it rests. It returns for how long there were faults. If faultsEvery
// is 0, the seed chooses it.
func simulate(t *testing.T, seed uint64, series [][]float64, lasts, faultsEvery time.Duration) (*simWorld, time.Duration) {
	shape := simShapes[seed%uint64(len(simShapes))]
	w := newWorld(t, seed, shape.nodes, shape.zones)
	if shape.nodes > 12 {
		lasts = lasts * 6 / time.Duration(shape.nodes)
	}
	if faultsEvery == 0 {
		faultsEvery = 30 * time.Minute << w.rng.IntN(5)
	}
	w.forecasts, w.now, w.onMove = w.rng.IntN(3) == 0, 3*simDay, w.injureTarget
	end := w.now + lasts
	for _, n := range w.nodes {
		n.capacity *= []float64{1, 1, 1, 0.6, 2}[w.rng.IntN(5)]
	}
	for i := range 4 {
		replicas := uint8(3)
		if i == 3 {
			replicas = min([]uint8{3, 3, 3, 5, 5, 2, 1}[w.rng.IntN(7)], uint8(shape.nodes))
		}
		w.addStream(newLoad(w.rng, series, int((end+simDay)/forecast.Slot)), 1+shape.nodes*(4-i)/3, replicas)
	}
	w.scale(0.4+0.4*w.rng.Float64(), end)
	w.setMode(ModeOn)
	w.must(command{Op: opSetThrottling, On: true})

	next := w.within(2 * faultsEvery)
	w.run(end, func() {
		if w.now >= next {
			w.injure()
			next = w.within(2 * faultsEvery)
		}
	})
	w.calm()
	for {
		if w.run(w.now+time.Hour, func() {}); w.now > end+30*simDay {
			w.fail("the actions never end")
		}
		// The day is for replicas that have to rest, and the 32 hours for a disk that was often slow.
		if w.now > max(w.checker.acted, w.busyUntil)+33*time.Hour {
			if !w.help() {
				break
			}
			w.hurry(time.Minute)
		}
	}
	w.checkRest()
	return w, lasts
}
