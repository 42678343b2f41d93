package main

import (
	"slices"
	"time"
)

// Case is one load that several systems run. It becomes a row of the table.
type Case struct {
	Name    string
	Spec    Spec
	Metric  Metric
	Entries []Entry
	Goals   []Goal

	Fill    uint64 // number of records to publish before the measurement
	Restart bool   // kill the server, and measure the time until its first answers
	Loads   int    // number of loads on one server, one after the other, instead of rounds on fresh servers

	WarmsItself bool // warm up with the load of the case, and not with batches

	SameRuns bool // in Then: the case has no load and no entries of its own, and shows another metric of the runs before it

	Event *event // the case is this event, and has no Spec

	Extra bool // the case is in extraCases

	Variants []Variant // variants of the load. Each is a row, and all are measured in turn. Without variants the case is one row
	Then     []Case    // cases to measure next on the same servers, with the same data. Their Entries have the same systems
}

// Variant is one row of a Case that has several.
type Variant struct {
	Name  string
	Vary  func(*Spec)
	Goals []Goal
}

// rows returns the case and the cases in Then, or one case for each variant.
func (c *Case) rows() []*Case {
	if len(c.Variants) == 0 {
		rows := []*Case{c}
		for _, then := range c.Then {
			then.Fill = c.Fill
			if before := rows[len(rows)-1]; then.SameRuns {
				then.Spec = before.Spec
				for _, e := range before.Entries {
					then.Entries = append(then.Entries, Entry{System: e.System, Client: e.Client})
				}
			}
			rows = append(rows, &then)
		}
		return rows
	}
	var rows []*Case
	for _, v := range c.Variants {
		row := *c
		row.Name, row.Variants, row.Goals = c.Name+", "+v.Name, nil, append(v.Goals, c.Goals...)
		v.Vary(&row.Spec)
		rows = append(rows, &row)
	}
	return rows
}

// cold reports whether a row of the case starts with an empty page cache.
func (c *Case) cold() bool {
	return slices.ContainsFunc(c.rows(), func(row *Case) bool { return row.Spec.Cold })
}

// measuresDisk reports whether a row of the case measures what the disk has written.
func (c *Case) measuresDisk() bool {
	return slices.ContainsFunc(c.rows(), func(row *Case) bool { return row.Metric.Name == device.Name || row.Spec.Steady })
}

// Entry is a system in a Case, and its known performance.
type Entry struct {
	System string
	Client string  // which client of the system; "" if it has only one
	Known  float64 // value of the metric in measurements on other machines; 0 if there is none
}

// Goal is a target for Tidewire. It compares the metric with that of a peer or of another variant, or it is a limit for the metric
// itself.
type Goal struct {
	Than    string  `json:"than,omitempty"`    // compare with this system, and its best client
	Beside  string  `json:"beside,omitempty"`  // compare with Tidewire in this variant of the case
	Reach   float64 `json:"reach"`             // the lowest allowed value, or the highest if less is better
	Stretch float64 `json:"stretch,omitempty"` // an even better value to aim for; 0 if there is none

	Of   *Metric `json:"-"`              // use this metric instead of that of the row
	Flat bool    `json:"flat,omitempty"` // Of must not grow: its value in the last load, divided by that in the second, is at most Reach
}

// Metric selects one value of a Run.
type Metric struct {
	Name string
	Unit string
	Less bool // a lower value is better
	Of   func(*Run) float64
}

var (
	throughput = Metric{"throughput", "k records/s", false, func(r *Run) float64 { return r.Result.PerSecond() / 1e3 }}
	median     = Metric{"p50", "us", true, func(r *Run) float64 { return micro(r.Result.Latency.P50) }}
	serverCPU  = Metric{"server CPU", "us/record", true, func(r *Run) float64 { return r.ServerCPU }}
	p99        = Metric{"p99", "us", true, func(r *Run) float64 { return micro(r.Result.Latency.P99) }}
	device     = Metric{"written to the disk", "bytes/byte", true, func(r *Run) float64 { return r.Device }}
	busy       = Metric{"CPU", "% of a core", true, func(r *Run) float64 { return 100 * r.Busy }}
	busiest    = Metric{"CPU of the busiest node", "% of a core", true, func(r *Run) float64 { return 100 * r.Busiest }}
	anonymous  = Metric{"memory", "MB", true, func(r *Run) float64 { return float64(r.Anonymous) / 1e6 }}
	largest    = Metric{"resident memory of the largest node", "MiB", true, func(r *Run) float64 { return float64(r.Largest) / (1 << 20) }}
	largestOwn = Metric{"anonymous memory of the largest node", "MiB", true, func(r *Run) float64 { return float64(r.LargestAnonymous) / (1 << 20) }}
	stored     = Metric{"disk", "MB", true, func(r *Run) float64 { return float64(r.Stored) / 1e6 }}
	kept       = Metric{"what the log holds", "MB", false, func(r *Run) float64 { return float64(r.Kept) / 1e6 }}
	read       = Metric{"what each consumer reads", "MB/s", false, func(r *Run) float64 { return r.Read / 1e6 }}
	syncRate   = Metric{"syncs", "1/s", true, func(r *Run) float64 { return r.Syncs }}
	neighbors  = Metric{"throughput of the neighbor", "k records/s", false, func(r *Run) float64 { return r.Neighbor / 1e3 }}
	took       = Metric{"time", "ms", true, func(r *Run) float64 { return r.Result.Took.Seconds() * 1e3 }}
)

const (
	inFlight = 20_000 // calls in flight, in cases with batches
	perBatch = 500
)

func publishing(connections, calls, batch, size int) Spec {
	return Spec{Kind: publish, Connections: connections, InFlight: calls, Batch: batch, Size: size}
}

// oneNodeCases are the cases for one node.
var oneNodeCases = slices.Concat([]Case{
	{Name: "1 in flight, p50", Spec: publishing(1, 1, 1, 128), Metric: median,
		Entries: []Entry{{System: "tidewire"}, {System: "floor"}, {System: "jetstream", Client: "raw", Known: 99}, {System: "jetstream-always", Client: "raw", Known: 384}, {System: "redis-always", Known: 215}, {System: "rabbitmq"}},
		Goals:   []Goal{{Than: "floor", Reach: 1.1}, {Than: "redis-always", Reach: 1.3, Stretch: 1.15}}},
	{Name: "64 in flight, a record a frame", Spec: publishing(1, 64, 1, 128), Metric: throughput,
		Entries: []Entry{{System: "tidewire"}, {System: "jetstream", Client: "raw", Known: 148}, {System: "jetstream-always", Client: "raw", Known: 4.8}, {System: "redis-always"}},
		Goals:   []Goal{{Than: "jetstream", Reach: 0.75, Stretch: 0.9}}},
	{Name: "1024 in flight", Spec: publishing(1, 1024, perBatch, 128), Metric: throughput,
		Entries: []Entry{{System: "tidewire"}, {System: "jetstream", Client: "raw", Known: 257}, {System: "jetstream", Client: "async", Known: 169}, {System: "jetstream", Client: "fast"}, {System: "jetstream-always", Client: "raw", Known: 4.8}, {System: "jetstream-always", Client: "atomic"}, {System: "redis-always"}, {System: "redis-always", Client: "multi"}},
		Goals:   []Goal{{Than: "jetstream", Reach: 2, Stretch: 3}}},
	{Name: "batching, 1 connection", Spec: publishing(1, inFlight, perBatch, 128), Metric: throughput,
		Entries: []Entry{{System: "tidewire"}, {System: "jetstream", Client: "fast", Known: 323}, {System: "jetstream", Client: "raw", Known: 257}, {System: "jetstream-always", Client: "atomic"}, {System: "redis-always", Known: 215}, {System: "redis-always", Client: "multi"}, {System: "redis-everysec", Known: 302}, {System: "redis-everysec", Client: "multi"}, {System: "rabbitmq"}, {System: "rabbitmq", Client: "sub-entries"}},
		Goals:   []Goal{{Than: "jetstream", Reach: 4, Stretch: 6}, {Than: "redis-always", Reach: 6, Stretch: 9}},
		Then:    []Case{{Name: "server CPU per record, batched", SameRuns: true, Metric: serverCPU, Goals: []Goal{{Reach: 0.6, Stretch: 0.4}}}}},
	{Name: "batching, 16 connections", Spec: publishing(16, inFlight/16, perBatch, 128), Metric: throughput,
		Entries: []Entry{{System: "tidewire"}, {System: "jetstream", Client: "raw"}, {System: "jetstream", Client: "fast"}, {System: "jetstream-always", Client: "atomic"}, {System: "redis-always", Known: 483}, {System: "redis-always", Client: "multi"}},
		Goals:   []Goal{{Than: "redis-always", Reach: 3, Stretch: 4}}},
	{Name: "1 KiB, batching", Spec: publishing(1, inFlight, perBatch, 1024), Metric: throughput,
		Entries: []Entry{{System: "tidewire"}, {System: "jetstream", Client: "fast", Known: 224}, {System: "jetstream-always", Client: "atomic"}, {System: "redis-always", Known: 48}, {System: "redis-always", Client: "multi"}},
		Goals:   []Goal{{Than: "jetstream", Reach: 2, Stretch: 3}}},
	{Name: "end to end at 1,000/s, p50", Spec: Spec{Kind: roundTrip, Rate: 1000, Size: 128}, Metric: median,
		Entries: []Entry{{System: "tidewire"}, {System: "floor"}, {System: "jetstream", Client: "ordered", Known: 210}, {System: "jetstream-always", Client: "ordered", Known: 520}, {System: "rabbitmq"}},
		Goals:   []Goal{{Than: "jetstream-always", Reach: 0.75}}},
	{Name: "replay, one consumer", Spec: Spec{Kind: replay, Size: 128}, Fill: 2_000_000, Metric: throughput,
		Entries: []Entry{{System: "tidewire"}, {System: "jetstream", Client: "ordered", Known: 353}, {System: "jetstream", Client: "fetch", Known: 305}, {System: "rabbitmq"}},
		Goals:   []Goal{{Than: "jetstream", Reach: 6, Stretch: 10}}},
	{Name: "replay, 1 KiB, warm", Spec: Spec{Kind: replay, Size: 1024}, Fill: 2_000_000, Metric: throughput,
		Entries: []Entry{{System: "tidewire"}, {System: "jetstream", Client: "ordered", Known: 298}},
		Goals:   []Goal{{Than: "jetstream", Reach: 3, Stretch: 5}},
		Then: []Case{
			{Name: "replay, 1 KiB, cold", Spec: Spec{Kind: replay, Size: 1024, Cold: true}, Metric: throughput,
				Entries: []Entry{{System: "tidewire"}, {System: "jetstream", Client: "ordered", Known: 240}},
				Goals:   []Goal{{Than: "jetstream", Reach: 3, Stretch: 5}}},
			{Name: "restart after kill -9 with 2 GB, warm", Spec: Spec{Size: 1024}, Restart: true, Metric: took,
				Entries: []Entry{{System: "tidewire"}, {System: "jetstream", Known: 1140}},
				Goals:   []Goal{{Reach: 200, Stretch: 100}}},
			{Name: "restart after kill -9 with 2 GB, cold", Spec: Spec{Size: 1024, Cold: true}, Restart: true, Metric: took,
				Entries: []Entry{{System: "tidewire"}, {System: "jetstream", Known: 3300}},
				Goals:   []Goal{{Reach: 500, Stretch: 300}}},
		}},
}, steadyOneNode, mirrorCases("", 0))

// length says how long loads run: to warm up a fresh server, before each measurement, and during it.
type length struct{ warming, warmup, measured time.Duration }
