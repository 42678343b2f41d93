package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/bench"
	"github.com/tidewire/tidewire/internal/pacing/backoff"
)

// runner measures cases.
type runner struct {
	dir         string // for the data of the servers; each server has its own directory there, which is removed afterwards
	quick       bool   // idle servers are measured at once, and briefly
	countsSyncs bool   // the kernel can count the syncs of steady cases
	seesStops   bool   // pauses of the whole machine can be measured; see Stops
	sustains    bool   // sustained cases run for sustainedLength, not for length
	rounds      int
	length      length
	fillDivisor uint64       // servers are filled with this fraction of the records only
	showStatus  func(string) // shows what is measured now
	printLine   func(string) // prints what has been measured

	profile string // directory for profiles of the load processes; "": none

	heavyWrites time.Time // when the disk last took heavyBytes or more
}

// cell is the work for one fresh server: one system and client, in one row or in several that share the server.
type cell struct {
	rows  []*Row
	entry int
}

func (c cell) columns() (all []*Column) {
	for _, r := range c.rows {
		all = append(all, &r.Entries[c.entry])
	}
	return all
}

// order returns the order in which n entries are measured in a round. It rotates, and every second round is reversed.
// So no entry is always in the same place, or always after the same other entry.
func order(round, n int) []int {
	all := make([]int, n)
	for i := range all {
		all[i] = (round/2 + i) % n
	}
	if round%2 == 1 {
		slices.Reverse(all)
	}
	return all
}

// roundTime is how long a peer may take for each round, with starting and filling its server. A slower one gets fewer
// rounds.
const roundTime = 10 * time.Second

// slowClientFactor is how many times worse than its system's best client a client must be to get no further round.
const slowClientFactor = 1.25

// needsRound reports whether the cell is measured again, in a run of the given number of rounds. Peers that take too
// long and clients that are clearly not their system's best are skipped. The rows' medians must be up to date.
func (c cell) needsRound(rounds int) bool {
	row := c.rows[0]
	mine := c.columns()[0]
	if len(mine.Runs) == 0 {
		return true
	}
	best, _ := row.best(mine.System)
	runs := time.Duration(len(mine.Runs))
	allowed := roundTime
	if row.Case.Spec.Sustained {
		allowed += sustainedLength.serverWarmup + sustainedLength.measured
	}
	afterNextRound := mine.Took / runs * (runs + 1)
	inTime := strings.HasPrefix(mine.System, "tidewire") || afterNextRound <= time.Duration(rounds)*allowed
	worseByFactor := max(mine.Median/best.Median, best.Median/mine.Median)
	return inTime && worseByFactor < slowClientFactor
}

// measure measures a case and returns its rows. Each round measures every entry that still needs one.
func (in *runner) measure(ctx context.Context, c *Case) (rows []*Row, err error) {
	var cells []cell
	for _, rc := range c.rows() {
		row := &Row{Case: rc, Name: rc.Name, Metric: rc.Metric.Name, Unit: rc.Metric.Unit, LessIsBetter: rc.Metric.LessIsBetter}
		for i, e := range rc.Entries {
			s, err := systemNamed(e.System)
			if err != nil {
				return nil, err
			}
			row.Entries = append(row.Entries, Column{System: e.System, Client: e.Client, Fsync: s.Fsync(), Known: e.Known})
			if len(rows) == 0 || len(c.Variants) > 0 {
				cells = append(cells, cell{rows: []*Row{row}, entry: i})
			} else {
				cells[i].rows = append(cells[i].rows, row)
			}
		}
		rows = append(rows, row)
	}
	rounds := in.rounds
	if c.Loads > 0 {
		rounds = 1
	}
	for round := range rounds {
		for _, at := range order(round, len(cells)) {
			if !cells[at].needsRound(rounds) {
				continue
			}
			in.restDisk(ctx, c)
			began := time.Now()
			if err := in.measureEntry(ctx, cells[at], fmt.Sprintf("round %d of %d", round+1, rounds)); err != nil {
				return nil, err
			}
			cells[at].columns()[0].Took += time.Since(began)
		}
		for _, row := range rows {
			row.computeMedians()
		}
	}
	for _, row := range rows {
		for _, g := range row.Case.Goals {
			if row.canEvaluate(g) {
				row.Goals = append(row.Goals, row.evaluate(g, rows))
			}
		}
	}
	return rows, nil
}

// measureEntry measures an entry on a fresh server.
func (in *runner) measureEntry(ctx context.Context, at cell, when string) error {
	first := at.columns()[0]
	system, err := systemNamed(first.System)
	if err != nil {
		return err
	}
	c := at.rows[0].Case
	in.showStatus(fmt.Sprintf("%s: %s %s, %s", c.Name, first.System, first.Client, when))
	err = in.withServer(ctx, c, system, first.Client, func(s **server, spec Spec) error {
		for i, col := range at.columns() {
			if at.rows[i].Case.SameRuns {
				col.Runs = at.columns()[i-1].Runs
				continue
			}
			if i > 0 {
				c = at.rows[i].Case
				records := spec.Records
				spec = c.Spec
				spec.Client = col.Client
				spec.Records = records
				in.showStatus(fmt.Sprintf("%s: %s %s, %s", c.Name, col.System, col.Client, when))
			}
			for load := range max(1, c.Loads) {
				if c.Loads > 0 {
					in.showStatus(fmt.Sprintf("%s: %s %s, %d of %d", c.Name, col.System, col.Client, load+1, c.Loads))
				}
				measure := in.measureLoad
				if c.Restart {
					measure = in.restart
				} else if spec.Kind == catchUp || spec.Kind == follow {
					measure = in.mirror
				}
				run, err := measure(ctx, s, spec)
				if err != nil {
					return err
				}
				col.Runs = append(col.Runs, run)
			}
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("%s on %s: %w", c.Name, first.System, err)
	}
	return nil
}

// idleSettle is how long a server stays idle before the measurement. idleMeasure is how long it is then measured: long
// enough to include work that the server does only now and then.
const idleSettle, idleMeasure = 45 * time.Second, 20 * time.Second

// measureLoad runs the load for the usual time and returns the result.
func (in *runner) measureLoad(ctx context.Context, s **server, spec Spec) (*Run, error) {
	if spec.Cold {
		if err := dropCaches(); err != nil {
			return nil, err
		}
	}
	if spec.Kind == idle && !in.quick {
		in.showStatus("waiting until the server is idle after creating the streams")
		if !backoff.Sleep(ctx, idleSettle) {
			return nil, ctx.Err()
		}
	}
	if spec.Kind != publish || spec.Records == 0 {
		spec.Warmup = in.lengthOf(spec).warmup
		spec.Duration = in.lengthOf(spec).measured
	}
	if spec.Kind == idle && !in.quick {
		spec.Duration = idleMeasure
	}
	return in.load(ctx, *s, spec)
}

// For some seconds after a large file was written and deleted, single syncs of a virtual disk can take 0.1 s.
const (
	heavyBytes = 512 << 20
	diskRest   = 5 * time.Second
)

// restDisk waits before a case that measures latency, so that it does not pay for the writes of the load before it.
func (in *runner) restDisk(ctx context.Context, c *Case) {
	measuresLatency := c.Metric.Name == p50.Name || c.Metric.Name == p99.Name
	if in.quick || !measuresLatency {
		return
	}
	backoff.Sleep(ctx, time.Until(in.heavyWrites.Add(diskRest)))
}

// removeData removes the directory of a server. If that fails, the next run removes it.
func (in *runner) removeData(dir string) {
	size, _ := diskUsage(dir)
	_ = os.RemoveAll(dir)
	if size >= heavyBytes {
		in.heavyWrites = time.Now()
	}
}

// withServer starts a fresh server, fills it as the case requires, and calls use. use may replace the server with
// another one.
func (in *runner) withServer(
	ctx context.Context, c *Case, system System, client string, use func(s **server, spec Spec) error,
) error {
	dir, err := os.MkdirTemp(in.dir, prefix)
	if err != nil {
		return err
	}
	defer in.removeData(dir)
	nodes, err := newNodes(dir, max(1, c.Spec.Replicas))
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if c.Spec.NodeRoundTrip > 0 {
		if err := delayPeerTraffic(ctx, nodes, c.Spec.NodeRoundTrip); err != nil {
			return err
		}
	}
	if err := delayMirrorTraffic(ctx, nodes, c.Spec.ToSource); err != nil {
		return err
	}
	s, err := startServer(ctx, system, dir, nodes)
	if err != nil {
		return err
	}
	defer func() { s.kill() }()
	spec := c.Spec
	spec.Client = client
	if err := system.Prepare(ctx, s.address, spec); err != nil {
		return err
	}
	spec.Records = max(spec.Records/in.fillDivisor, min(spec.Records, 1))
	if c.Fill > 0 {
		fill := max(1, c.Fill/in.fillDivisor)
		if err := in.fill(ctx, s, spec, fill, 0); err != nil {
			return err
		}
		s.storedRecords = fill
		if spec.Kind != publish && spec.Kind != get {
			spec.Records = fill
		}
	} else if c.OwnWarmup {
		warming := spec
		warming.Duration = in.lengthOf(spec).serverWarmup
		warming.Neighbor = false
		if _, err := in.load(ctx, s, warming); err != nil {
			return err
		}
	} else if spec.Kind == publish || spec.Kind == roundTrip {
		// Warm the server up: a new process is slower, because it uses memory that it has not touched before.
		if err := in.fill(ctx, s, spec, 0, in.length.serverWarmup); err != nil {
			return err
		}
	}
	return use(&s, spec)
}

// fillSpec returns the load that fills a server for the load of spec.
func fillSpec(spec Spec) Spec {
	return publishing(1, min(inFlight, (32<<20)/spec.Size), perBatch, spec.Size)
}

// fill publishes to a server as fast as it can: a number of records, or for a duration.
func (in *runner) fill(ctx context.Context, s *server, spec Spec, records uint64, duration time.Duration) error {
	b := fillSpec(spec)
	b.Records = records
	b.Duration = duration
	b.Partitions = spec.Partitions
	b.Subjects = spec.Subjects
	b.Redundant = spec.Redundant
	b.Replicas = spec.Replicas
	b.Keyed = spec.Kind == get
	switch system := s.system.(type) {
	case *jetStream:
		b.Client = "fast"
		if system.sync == "always" && records == 0 {
			b.InFlight = 1024 // it syncs each message, so it would need several seconds for those that are in flight at the end
		}
	case natsListener:
		b.Client = "raw"
	}
	_, err := in.load(ctx, s, b)
	return err
}

// load runs the load in a separate process.
func (in *runner) load(ctx context.Context, s *server, spec Spec) (*Run, error) {
	j := job{
		System:     s.system.Name(),
		Address:    s.address,
		Pids:       s.pids(),
		Dir:        s.dir,
		Profile:    in.profile,
		Spec:       spec,
		CountSyncs: in.countsSyncs && spec.Steady,
		WatchStops: in.seesStops && spec.Steady,
	}
	run := &Run{}
	return run, exchange(selfCommand(ctx, loadCommand), j, run)
}

// restart kills the server, starts another one on its data, and measures the time until that has delivered a record and
// acknowledged one.
func (in *runner) restart(ctx context.Context, s **server, spec Spec) (*Run, error) {
	old := *s
	old.kill()
	if spec.Cold {
		if err := dropCaches(); err != nil {
			return nil, err
		}
	}
	began := time.Now()
	next, err := startServer(ctx, old.system, old.dir, old.nodes)
	if err != nil {
		return nil, err
	}
	*s = next
	next.storedRecords = old.storedRecords
	one := Spec{Kind: replay, Client: "ordered", Size: spec.Size, Records: 1}
	if _, err := next.system.Replay(ctx, next.address, one); err != nil {
		return nil, err
	}
	p, err := next.system.Publisher(ctx, next.address, Spec{Client: "async", InFlight: 1, Batch: 1})
	if err != nil {
		return nil, err
	}
	defer p.Close()
	ack, err := p.Publish(ctx, message(spec.Size))
	if err != nil {
		return nil, err
	}
	took := time.Since(began)
	if ack.Offset != next.storedRecords {
		return nil, fmt.Errorf("after the restart the server stored record %d, but it had %d records",
			ack.Offset, next.storedRecords)
	}
	next.storedRecords++
	u, err := measureUsage(next.pids(), next.dir)
	if err != nil {
		return nil, err
	}
	cpu, _ := u.since(usage{CPU: make([]time.Duration, len(u.CPU))})
	return &Run{
		Result:    &bench.Result{Workload: "restart", Records: spec.Records, Size: spec.Size, Took: took},
		ServerCPU: micro(cpu) / float64(spec.Records),
		Resident:  u.Resident,
		Anonymous: u.Anonymous,
	}, nil
}

// prefix starts the names of the servers' directories.
const prefix = "tidewire-bench-"

// cleanup removes the directories that a killed run left behind.
func cleanup(dir string) error {
	left, err := filepath.Glob(filepath.Join(dir, prefix+"*"))
	for _, l := range left {
		err = errors.Join(err, os.RemoveAll(l))
	}
	return err
}
