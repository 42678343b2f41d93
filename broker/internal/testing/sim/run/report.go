package main

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
)

// progress prints how many jobs have ended, from time to time.
type progress struct {
	total, ended int
	printed      time.Time
}

func (p *progress) add() {
	p.ended++
	if time.Since(p.printed) > 30*time.Second {
		fmt.Printf("%d of %d runs have ended\n", p.ended, p.total)
		p.printed = time.Now()
	}
}

// maxFailures ends a run early in which all jobs fail, as after a wrong flag.
const maxFailures = 10

// runAll runs the jobs, and prints each failure with the command that replays it.
func runAll(ctx context.Context, jobs []job) error {
	jobs[0].live = len(jobs) == 1
	began := time.Now()
	p := progress{total: len(jobs), printed: began}
	var failed []string
	var cpu time.Duration
	var costs []cost
	for r := range runParallel(ctx, jobs) {
		p.add()
		cpu += r.cpu
		costs = append(costs, cost{cpu: r.cpu, command: r.command()})
		if r.err != nil {
			failed = append(failed, r.command())
			fmt.Printf("FAIL (%v): %s\n", r.err, r.command())
			if !r.live {
				fmt.Print(excerpt(r.output))
			}
		}
		if len(failed) == maxFailures {
			fmt.Printf("stopping after %d failures\n", maxFailures)
			break
		}
	}
	printSlowest(costs)
	fmt.Printf("%d of %d runs passed in %.0f s, with %.0f s of CPU time\n",
		p.ended-len(failed), p.total, time.Since(began).Seconds(), cpu.Seconds())
	if len(failed) > 0 {
		return fmt.Errorf("to replay the failures:\n\t%s", strings.Join(failed, "\n\t"))
	}
	return ctx.Err()
}

// cost is the processor time of a run.
type cost struct {
	cpu     time.Duration
	command string
}

// printSlowest prints the slowest tenth of the runs, but at most 30.
func printSlowest(costs []cost) {
	slices.SortFunc(costs, func(a, b cost) int { return cmp.Compare(b.cpu, a.cpu) })
	for _, c := range costs[:min(len(costs)/10, 30)] {
		fmt.Printf("%6.1f s  %s\n", c.cpu.Seconds(), c.command)
	}
}

// excerpt returns the start and the end of a test's output, without the lines that only report progress.
func excerpt(output string) string {
	const keep = 30
	lines := slices.DeleteFunc(slices.Collect(strings.Lines(output)), func(line string) bool {
		return strings.HasPrefix(line, "=== ") || strings.Contains(line, "--- PASS")
	})
	if len(lines) > 2*keep {
		lines = slices.Concat(lines[:keep], []string{"...\n"}, lines[len(lines)-keep:])
	}
	return strings.Join(lines, "")
}

var tracePattern = regexp.MustCompile(`trace [0-9a-f]{16}`)

// replayAll runs each seed twice, the second time with the flags that a developer adds to examine a failure. At least
// 95 % of the seeds must have the same traffic both times.
func replayAll(ctx context.Context, jobs []job) error {
	var twice []job
	for _, j := range jobs {
		verbose := j
		verbose.args = append([]string{"-story", "-log", "info"}, j.args...)
		twice = append(twice, j, verbose)
	}
	p := progress{total: len(twice), printed: time.Now()}
	traces := map[uint64]string{}
	alike := 0
	failed := 0
	for r := range runParallel(ctx, twice) {
		p.add()
		if r.err != nil {
			failed++
			fmt.Printf("FAIL (%v): %s\n", r.err, r.command())
		}
		trace := tracePattern.FindString(r.output)
		if first, ok := traces[r.seed]; !ok {
			traces[r.seed] = trace
		} else if first == trace && trace != "" {
			alike++
		} else {
			fmt.Printf("seed %d does not replay: %s, then %s\n", r.seed, first, trace)
		}
	}
	fmt.Printf("%d of %d seeds replay alike\n", alike, len(jobs))
	if failed > 0 || 100*alike < 95*len(jobs) {
		return fmt.Errorf("%d runs failed, and %d seeds did not replay", failed, len(jobs)-alike)
	}
	return nil
}
