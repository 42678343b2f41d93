// Command nightly runs the tests that take too long for every change: hundreds of power cuts and kills, every fuzz
// target for minutes, a restart with 2 GiB, and an idle node. It writes a page with the results:
//
//	go run ./test/nightly                         everything, over two hours; as root, on Linux
//	go run ./test/nightly -cuts 50 -fuzz 10s      a shorter run
//	go run ./test/nightly -run cluster -out x.md  only steps whose names match
//
// If a step fails, the others still run, and the exit code is 1.
package main

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"
)

type options struct {
	cuts, kills int
	fuzz        time.Duration // of each target
	connection  time.Duration // of FuzzConnection
	out         string
	only        *regexp.Regexp // names of the steps to run
}

// step is one command of the run, and its result.
type step struct {
	name string
	args []string
	env  []string
	took time.Duration
	cpu  time.Duration // that it used, on all cores
	err  error
	note string // added to the result if it passed
}

func main() {
	var o options
	flag.IntVar(&o.cuts, "cuts", 500, "power cuts")
	flag.IntVar(&o.kills, "kills", 200, "SIGKILLs")
	flag.DurationVar(&o.fuzz, "fuzz", 2*time.Minute, "time for each fuzz target")
	flag.DurationVar(&o.connection, "connection", 40*time.Minute, "time for FuzzConnection, on two cores")
	flag.StringVar(&o.out, "out", "build/nightly.md", "page to write")
	only := flag.String("run", "", "run only the steps whose names match this regular expression")
	flag.Parse()
	var err error
	o.only, err = regexp.Compile(*only)
	if err == nil {
		err = run(o)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "nightly:", err)
		os.Exit(1)
	}
}

// run runs the chosen steps one after the other, and writes the page with their results.
func run(o options) error {
	dir, err := os.MkdirTemp("", "tidewire-nightly-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	figures := filepath.Join(dir, "figures")
	steps, err := plan(o)
	if err != nil {
		return err
	}
	steps = slices.DeleteFunc(steps, func(s step) bool { return !o.only.MatchString(s.name) })
	if len(steps) == 0 {
		return fmt.Errorf("no step has a name that matches %q", o.only)
	}
	began := time.Now()
	failed := 0
	for i := range steps {
		s := &steps[i]
		s.env = append(s.env, "TIDEWIRE_FIGURES="+figures)
		fmt.Printf("--- %s\n", s.name)
		s.run()
		if errors.Is(s.err, errInterrupted) {
			return s.err
		}
		if s.err != nil {
			failed++
			fmt.Printf("--- %s: %v\n", s.name, s.err)
		}
	}
	command := strings.Join(append([]string{"go run ./test/nightly"}, os.Args[1:]...), " ")
	if err := write(o.out, command, began, steps, figures); err != nil {
		return err
	}
	fmt.Printf("--- %d steps, %d failed, %s: %s\n", len(steps), failed, time.Since(began).Round(time.Second), o.out)
	if failed > 0 {
		return fmt.Errorf("%d of %d steps failed", failed, len(steps))
	}
	return nil
}

// tests returns the steps that are tests of ./test.
func tests(o options) []step {
	test := func(name, run string, env ...string) step {
		return step{
			name: name,
			env:  env,
			args: []string{"go", "test", "-count=1", "-v", "-timeout", "3h", "-tags", "faults,python,long,nightly",
				"-run", run, "./test"},
		}
	}
	return []step{
		test("200 power cuts in a cluster", "^TestClusterPowerCut", "TIDEWIRE_POWER_CUTS=200"),
		test("50 kills in a cluster", "^TestClusterKill$", "TIDEWIRE_KILLS=50"),
		test("failover time in a cluster", "^TestFailover$"),
		test("200 random faults in a cluster", "^TestClusterSchedule$", "TIDEWIRE_FAULTS=200"),
		test("single faults in a cluster",
			"^(TestClusterPause|TestClusterRestart|TestClusterRefuses|TestClusterPartition|TestClusterDeposed|TestClusterDisk|TestClusterDamage)$",
			"TIDEWIRE_PAUSE_SECONDS=30"),
		test("troubles, their findings and their remedies", "^TestTroubles$", "TIDEWIRE_TROUBLES=all"),
		test("no findings under bursts", "^TestHealthyBursts$"),
		test("kills and cut networks under TLS", "^(TestClusterKill|TestClusterPartition|TestClusterDeposed)$",
			"TIDEWIRE_TLS=1"),
		test(fmt.Sprintf("%d power cuts", o.cuts), "^TestPowerCut", fmt.Sprintf("TIDEWIRE_POWER_CUTS=%d", o.cuts)),
		test(fmt.Sprintf("%d kills", o.kills), "^TestKill$", fmt.Sprintf("TIDEWIRE_KILLS=%d", o.kills)),
		test("disk faults", "^(TestFailedWrite|TestFailedSyncUnderLoad|TestDiskFull|TestDamage)"),
		test("a million records", "^(TestMillion|TestRetention)$"),
		test("restart with 2 GiB", "^TestRestart$"),
		test("10,000 partitions", "^TestManyPartitionsFewFiles$", "TIDEWIRE_PARTITIONS=10000", "TIDEWIRE_FILES=20000"),
		test("idle", "^TestIdle$"),
		test("hostile clients",
			"^(TestHostile|TestHostileConnections|TestOutOfFiles|TestManyCursors|TestTopologyUnread|TestSmallCgroup)$"),
		{
			name: "end to end under the race detector",
			args: []string{"go", "test", "-count=1", "-race", "-tags", "long", "-timeout", "1h",
				"-run", "^(TestKill|TestTerm|TestFilters|TestResume|TestSlowReaders|TestMillion)$", "./test"},
		},
	}
}

// plan returns all steps: the tests, and the fuzz targets of all packages.
func plan(o options) ([]step, error) {
	steps := tests(o)
	targets, err := fuzzTargets()
	for _, f := range targets {
		if f.name == "FuzzConnection" {
			continue
		}
		steps = append(steps, step{
			name: fmt.Sprintf("fuzz %s %s", f.name, f.pkg),
			args: []string{"go", "test", "-run", "^$", "-fuzz", "^" + f.name + "$", "-fuzztime", o.fuzz.String(), f.pkg},
		})
	}
	// FuzzConnection gets more time than the others, since a connection has more states than a decoder. Its two workers
	// wait a fifth of the time, so 40 minutes take about an hour of CPU.
	steps = append(steps, step{
		name: "fuzz FuzzConnection",
		args: []string{"go", "test", "-run", "^$", "-fuzz", "^FuzzConnection$",
			"-fuzztime", o.connection.String(), "-parallel", "2", "./broker/internal/frontend/native"},
	})
	return steps, err
}

// run runs the command. If Go's fuzzer failed with an error of its own, run tries once more.
func (s *step) run() {
	began := time.Now()
	out := s.once()
	if s.err != nil && fuzzerTimedOut(out) {
		s.note = "at the second try; in the first, Go's fuzzer reported the end of -fuzztime as an error (golang/go#75804)"
		fmt.Printf("--- %s: again\n", s.name)
		s.once()
	}
	s.took = time.Since(began)
}

// fuzzerTimedOut reports whether go test -fuzz failed without a finding: at the end of -fuzztime the fuzzer may report
// its own deadline as an error. When it finds something, it writes the input to a file and says so.
func fuzzerTimedOut(out []byte) bool {
	return bytes.Contains(out, []byte("--- FAIL: Fuzz")) &&
		bytes.Contains(out, []byte("\n    context deadline exceeded\n")) &&
		!bytes.Contains(out, []byte("Failing input written to"))
}

var errInterrupted = errors.New("interrupted")

// once runs the command, prints its output, and returns it. Ctrl-C ends the command and the processes that it started.
func (s *step) once() []byte {
	var out bytes.Buffer
	cmd := exec.Command(s.args[0], s.args[1:]...)
	cmd.Env = append(os.Environ(), s.env...)
	cmd.Stdout = io.MultiWriter(os.Stdout, &out)
	cmd.Stderr = cmd.Stdout
	interrupt := make(chan os.Signal, 1)
	signal.Notify(interrupt, os.Interrupt, syscall.SIGTERM)
	defer signal.Stop(interrupt)
	s.err = cmd.Start()
	if s.err != nil {
		return nil
	}
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	defer func() { s.cpu += cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime() }()
	select {
	case s.err = <-ended:
	case <-interrupt:
		_ = cmd.Process.Signal(os.Interrupt)
		<-ended
		s.err = errInterrupted
	}
	return out.Bytes()
}
