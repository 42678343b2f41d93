// Command run builds and runs the simulator for `make sim`. Its working directory is the root of the module.
// Arguments after the flags go to the test binaries.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/signal"
	"syscall"
)

// fixedSeeds is how many seeds run, from 1, if no flag selects anything.
const fixedSeeds = 36

// options are the flags of the command.
type options struct {
	seed, seeds     uint64
	tests, packages string
	replay, planted bool
	given           map[string]bool // the names of the flags on the command line
	args            []string
}

func main() {
	o := options{given: map[string]bool{}}
	flag.Uint64Var(&o.seed, "seed", 1, "run this seed and tell its story; with -seeds, the first seed")
	flag.Uint64Var(&o.seeds, "seeds", 1, "run this many seeds; new ones, unless -seed is given")
	flag.StringVar(&o.tests, "run", "", "run the scripted tests that match this `regexp`, once for each seed")
	flag.StringVar(&o.packages, "pkg", "", "run the scripted tests of the packages that match this `regexp`")
	flag.BoolVar(&o.replay, "replay", false, "run each seed twice, and compare the traffic")
	flag.BoolVar(&o.planted, "planted", false, "check that the seeds find faults that are planted in the product")
	flag.Parse()
	flag.Visit(func(f *flag.Flag) { o.given[f.Name] = true })
	o.args = flag.Args()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := o.run(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "sim:", err)
		os.Exit(1)
	}
}

// maxSeeds bounds the list of jobs. That many seeds take weeks.
const maxSeeds = 1_000_000

// run builds the simulator, and runs what the flags select.
func (o options) run(ctx context.Context) error {
	switch {
	case o.seeds < 1 || o.seeds > maxSeeds:
		return fmt.Errorf("SEEDS must be from 1 to %d", maxSeeds)
	case o.planted:
		return findPlanted(ctx)
	case o.given["seeds"] && !o.given["seed"]:
		o.seed = 1_000_000 + rand.Uint64N(1_000_000_000)
	}
	jobs, err := o.jobs()
	if err != nil {
		return err
	}
	if err := build(ctx, buildDir, nil, jobs); err != nil {
		return err
	}
	if o.replay {
		return replayAll(ctx, jobs)
	}
	return runAll(ctx, jobs)
}

// jobs returns the processes that the flags select.
func (o options) jobs() (jobs []job, err error) {
	scripted := o.given["run"] || o.given["pkg"]
	all := len(o.given) == 0
	if scripted && o.replay {
		return nil, errors.New("REPLAY compares seeds, and does not work with RUN or PKG")
	}
	var tests []job
	if scripted || all {
		tests, err = findTests(o.packages, o.tests)
		if err != nil {
			return nil, err
		}
	}
	if all {
		jobs = withSeeds(tests, 1, 1, o.args)
		o.seeds = fixedSeeds
	}
	if !scripted {
		tests = []job{seedJob}
	}
	if o.seeds > 1 {
		fmt.Printf("seeds %d to %d\n", o.seed, o.seed+o.seeds-1)
	} else if !scripted {
		o.args = append(o.args, "-story")
	}
	return append(jobs, withSeeds(tests, o.seed, o.seeds, o.args)...), nil
}

// withSeeds returns each job once for each seed.
func withSeeds(tests []job, first, count uint64, args []string) (jobs []job) {
	for i := range count {
		for _, j := range tests {
			j.seed = first + i
			j.args = args
			jobs = append(jobs, j)
		}
	}
	return jobs
}
