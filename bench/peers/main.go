// Command peers compares Tidewire with other brokers in one run on one machine. It runs every case on every system in
// turn, in several rounds, and reports the medians as a table, as text, JSON and a web page.
//
//	make bench            the cases for one node and for three, and the events, three rounds
//	make bench QUICK=1    one short round of each
//	make bench NODES=3    only the cases for three nodes, with three replicas of each record
//	make bench EVENTS=all only the latency during faults and bulk work
//	make profile CASE=…   profiles of node and client during a case
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	client "github.com/tidewire/tidewire/client/go"
)

// loadCommand is the argument of the processes that generate the load.
const loadCommand = "load"

func main() {
	runtime.LockOSThread() // the kernel kills a server when the thread that started it ends
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	var err error
	switch {
	case len(os.Args) == 2 && os.Args[1] == loadCommand:
		err = runJob(ctx, os.Stdin, os.Stdout)
	case len(os.Args) == 3 && os.Args[1] == neighborCommand:
		err = runNeighbor(ctx, os.Args[2], os.Stdin, os.Stdout)
	case len(os.Args) > 1 && os.Args[1] == floorCommand:
		err = runFloor(ctx, os.Args[2:])
	case len(os.Args) == 3 && os.Args[1] == stopsCommand:
		err = runWatcher(os.Args[2])
	case len(os.Args) == 2 && os.Args[1] == trialCommand:
		err = runTrial(ctx, os.Stdin, os.Stdout)
	default:
		err = measure(ctx)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

// measure parses the flags, checks that the machine can run the chosen cases, runs them, and prints the report.
func measure(ctx context.Context) error {
	in := &runner{
		length: length{
			serverWarmup: 500 * time.Millisecond,
			warmup:       300 * time.Millisecond,
			measured:     1500 * time.Millisecond,
		},
		fillDivisor: 1,
	}
	flag.IntVar(&in.rounds, "rounds", 3, "number of rounds; each measures every system once")
	quick := flag.Bool("quick", false, "run one short round as a test; do not quote its figures")
	only := flag.String("cases", "", "measure only cases that match this regular expression")
	eventList := flag.String("events", "", "measure only these events, separated by commas, or all; -cases adds cases")
	all := flag.Bool("all", false,
		"also measure the extra cases: record sizes, partitions, concurrent consumers, idle streams, retention")
	nodes := flag.Int("nodes", 0, "measure only the cases for so many nodes, 1 or 3 (default: both; for -profile, 1)")
	profiled := flag.String("profile", "",
		"take profiles of the cases that match this regular expression, and measure nothing")
	out := flag.String("out", "build/bench", "directory for results.txt, results.json and results.html")
	flag.StringVar(&in.dir, "dir", "", "directory for the servers' data, on the disk to measure (default: in -out)")
	flag.StringVar(&tools, "tools", "build", "directory with the programs tidewire and nats-server")
	flag.IntVar(&firstPort, "port", firstPort, "first loopback port for the servers")
	flag.DurationVar(&in.length.measured, "duration", in.length.measured,
		"length of each measurement; unless it is given, steady cases with retention take 30s")
	chosen := flag.String("systems", "all", "measure only these systems, separated by commas")
	flag.Func("tidewire", "`path` of the build of Tidewire to measure (default: in -tools)", setBinary("tidewire"))
	flag.Func("base", "`path` of a second build, which takes turns with the first as "+baseName, setBinary(baseName))
	summarized := flag.Bool("summary", false,
		"print a Markdown table of earlier runs, and measure nothing; the arguments are their results.json")
	flag.Parse()
	if *summarized {
		reports, err := readReports(flag.Args())
		if err != nil {
			return err
		}
		return summary(os.Stdout, reports)
	}
	if flag.NArg() > 0 {
		return fmt.Errorf("unexpected arguments %q: see -help", flag.Args())
	}
	if in.rounds < 1 {
		return fmt.Errorf("-rounds %d is below 1", in.rounds)
	}
	if in.length.measured <= 0 {
		return fmt.Errorf("-duration %v is not above 0", in.length.measured)
	}
	if firstPort < 1 {
		return fmt.Errorf("-port %d is below 1", firstPort)
	}
	if *profiled != "" && *nodes == 0 {
		*nodes = 1
	}
	if *nodes != 0 && *nodes != 1 && *nodes != 3 {
		return fmt.Errorf("-nodes %d is not 1 or 3", *nodes)
	}
	in.quick = *quick
	if in.quick {
		in.rounds = 1
		// No warm-up before the measurement: a slow disk could spend the whole run on it.
		in.length = length{serverWarmup: 100 * time.Millisecond, measured: 400 * time.Millisecond}
		in.fillDivisor = 40
	}
	in.sustains = !in.quick && *profiled == ""
	flag.Visit(func(f *flag.Flag) {
		if f.Name == "duration" { // an explicit duration holds for all cases
			in.sustains = false
		}
	})
	if *profiled != "" && *eventList != "" {
		return errors.New("-profile takes no events")
	}
	cases, err := chooseCases(*only+*profiled, *eventList, *all, in.quick, *nodes)
	if err != nil {
		return err
	}
	cases, err = chooseSystems(cases, *chosen, binaries[baseName] != "")
	if err != nil {
		return err
	}
	if in.dir == "" {
		in.dir = *out
	}
	if err := errors.Join(os.MkdirAll(*out, 0o755), os.MkdirAll(in.dir, 0o755), cleanup(in.dir)); err != nil {
		return err
	}
	in.dir, err = filepath.Abs(in.dir)
	if err != nil {
		return err
	}
	in.showStatus, in.printLine = progress(os.Stderr)
	if *profiled != "" {
		for _, c := range cases {
			for _, row := range c.rows() {
				if row.SameRuns {
					continue
				}
				if err := in.profiles(ctx, row, filepath.Join("build", "profile"), os.Stdout); err != nil {
					return err
				}
			}
		}
		return nil
	}
	if slices.ContainsFunc(cases, (*Case).cold) {
		if err := dropCaches(); err != nil {
			return fmt.Errorf(
				"some cases need root to empty the page cache: %w; run as root, or choose other cases with -cases",
				err)
		}
	}
	if slices.ContainsFunc(cases, (*Case).measuresDisk) {
		written, err := deviceWritten(in.dir)
		switch {
		case err != nil:
			return err
		case written < 0:
			return fmt.Errorf(
				"some cases need a disk that counts its writes, and the disk of %s does not: choose another directory with -dir, or other cases with -cases",
				in.dir)
		}
	}
	missing := leaveOutMissing(cases)
	if slices.ContainsFunc(cases, func(c *Case) bool { return c.Spec.Steady }) {
		counter, err := countSyncs([]int{os.Getpid()}, in.dir) // only to see whether this machine can count them
		counter.close()
		in.countsSyncs = err == nil
		if err != nil {
			missing = append(missing, "Syncs are not counted: "+err.Error())
		}
	}
	err = tryStops(ctx)
	in.seesStops = err == nil
	if err != nil {
		missing = append(missing, "Stops of the machine are not measured: "+err.Error())
	}
	for _, line := range missing {
		in.printLine(line)
	}
	r, err := newReport(in, cases, *quick)
	if err != nil {
		return err
	}
	r.Servers = append(r.Servers, missing...)
	failed := in.measureAll(ctx, cases, r, *out)
	return errors.Join(r.text(os.Stdout), failed)
}

// measureAll adds the results of the cases to r, and writes r to the directory out. It continues after a case that
// fails, and returns the errors of all.
func (in *runner) measureAll(ctx context.Context, cases []*Case, r *Report, out string) (failed error) {
	for i, c := range cases {
		var rows []*Row
		var eventRows []*EventRow
		var err error
		if c.Event != nil {
			eventRows, err = in.measureEvent(ctx, c)
		} else {
			rows, err = in.measure(ctx, c)
		}
		if ctx.Err() != nil {
			return errors.Join(failed, ctx.Err())
		}
		if err != nil {
			failed = errors.Join(failed, err)
			line := fmt.Sprintf("%d of %d FAILS: %v", i+1, len(cases), err)
			r.Servers = append(r.Servers, line)
			in.printLine(line)
		}
		r.Events = append(r.Events, eventRows...)
		for _, row := range rows {
			r.Rows = append(r.Rows, row)
			in.printLine(fmt.Sprintf("%d of %d: %s", i+1, len(cases), row.short()))
		}
		r.Took = time.Since(r.Began)
		if err := r.write(out); err != nil { // after each case, so that a run that ends early keeps its results
			return errors.Join(failed, err)
		}
	}
	return errors.Join(failed, r.eventFailures())
}

// setBinary returns the function for a flag that gives the path of a server.
func setBinary(name string) func(string) error {
	return func(path string) (err error) {
		binaries[name], err = exec.LookPath(path)
		return err
	}
}

// casesLike returns the cases that have a row whose name matches pattern. nodes selects the cases for 1 or 3 nodes, or
// both if it is 0. With an empty pattern, extraCases are included only if all is set.
func casesLike(pattern string, all bool, nodes int) (cases []*Case, err error) {
	like, err := regexp.Compile("(?i)" + pattern)
	if err != nil {
		return nil, err
	}
	var names []string
	sets := map[int][][]Case{
		0: {oneNodeCases, threeNodeCases, extraCases},
		1: {oneNodeCases, extraCases},
		3: {threeNodeCases},
	}[nodes]
	for _, some := range sets {
		extra := &some[0] == &extraCases[0] // this set is extraCases
		for _, c := range some {
			c.Extra = extra
			matches := false
			for _, row := range c.rows() {
				names = append(names, row.Name)
				matches = matches || like.MatchString(row.Name)
			}
			wanted := pattern != "" || all || !extra
			if matches && wanted {
				cases = append(cases, &c)
			}
		}
	}
	if len(cases) == 0 {
		return nil, fmt.Errorf("no case matches %q; the cases are:\n  %s", pattern, strings.Join(names, "\n  "))
	}
	return cases, nil
}

// message returns a record with a value of size bytes.
func message(size int) client.Message {
	return client.Message{Subject: subject, Value: make([]byte, size)}
}
