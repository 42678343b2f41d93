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

	OwnWarmup bool // warm the server up with the case's own load, instead of the usual batches

	// SameRuns is for a case in FollowUps. Such a case has no load and no entries of its own: it shows another metric
	// of the runs of the case before it.
	SameRuns bool

	Event *event // if set, the case measures latency during this fault or bulk operation, and has no Spec

	Extra bool // the case is in extraCases

	// Variants change the load. Each is a row, and all are measured in turn. Without variants the case is one row.
	Variants  []Variant
	FollowUps []Case // cases to measure next on the same servers, with the same data. Their Entries have the same systems
}

// Variant is one row of a Case that has several.
type Variant struct {
	Name  string
	Vary  func(*Spec)
	Goals []Goal
}

// rows returns the case and its FollowUps, or one case for each variant.
func (c *Case) rows() []*Case {
	if len(c.Variants) == 0 {
		rows := []*Case{c}
		for _, then := range c.FollowUps {
			then.Fill = c.Fill
			before := rows[len(rows)-1]
			if then.SameRuns {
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
		row.Name = c.Name + ", " + v.Name
		row.Variants = nil
		row.Goals = append(v.Goals, c.Goals...)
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
	return slices.ContainsFunc(c.rows(), func(row *Case) bool { return row.Metric.Name == diskWrites.Name || row.Spec.Steady })
}

// Entry names a system that takes part in a Case, and the result that is expected of it.
type Entry struct {
	System string
	Client string  // which client of the system; "" if it has only one
	Known  float64 // the metric as measured on other machines, to notice a badly configured peer; 0: none
}

// Goal is a target for Tidewire's result. With VsSystem or VsVariant, Limit and Stretch are ratios: {VsSystem:
// "jetstream", Limit: 2} asks for twice JetStream's throughput. Otherwise they are absolute values, in the unit of the
// metric.
type Goal struct {
	VsSystem  string  `json:"than,omitempty"`    // compare with this system, and its best client
	VsVariant string  `json:"beside,omitempty"`  // compare with Tidewire in this variant of the case
	Limit     float64 `json:"reach"`             // the lowest allowed value, or the highest if less is better
	Stretch   float64 `json:"stretch,omitempty"` // an even better value to aim for; 0 if there is none

	OtherMetric *Metric `json:"-"` // use this metric instead of that of the row
	// NoGrowth is for a case with several Loads: OtherMetric in the last load, divided by that in the second, must be
	// at most Limit.
	NoGrowth bool `json:"flat,omitempty"`
}

// Metric selects one value of a Run.
type Metric struct {
	Name         string
	Unit         string
	LessIsBetter bool // a lower value is better
	Value        func(*Run) float64
}

var (
	throughput = Metric{
		Name:  "throughput",
		Unit:  "k records/s",
		Value: func(r *Run) float64 { return r.Result.PerSecond() / 1e3 },
	}
	p50 = Metric{
		Name:         "p50",
		Unit:         "us",
		LessIsBetter: true,
		Value:        func(r *Run) float64 { return micro(r.Result.Latency.P50) },
	}
	serverCPU = Metric{
		Name:         "server CPU",
		Unit:         "us/record",
		LessIsBetter: true,
		Value:        func(r *Run) float64 { return r.ServerCPU },
	}
	p99 = Metric{
		Name:         "p99",
		Unit:         "us",
		LessIsBetter: true,
		Value:        func(r *Run) float64 { return micro(r.Result.Latency.P99) },
	}
	diskWrites = Metric{
		Name:         "written to the disk",
		Unit:         "bytes/byte",
		LessIsBetter: true,
		Value:        func(r *Run) float64 { return r.Device },
	}
	busy = Metric{
		Name:         "CPU",
		Unit:         "% of a core",
		LessIsBetter: true,
		Value:        func(r *Run) float64 { return 100 * r.Busy },
	}
	busiest = Metric{
		Name:         "CPU of the busiest node",
		Unit:         "% of a core",
		LessIsBetter: true,
		Value:        func(r *Run) float64 { return 100 * r.Busiest },
	}
	anonymous = Metric{
		Name:         "memory",
		Unit:         "MB",
		LessIsBetter: true,
		Value:        func(r *Run) float64 { return float64(r.Anonymous) / 1e6 },
	}
	largestResident = Metric{
		Name:         "resident memory of the largest node",
		Unit:         "MiB",
		LessIsBetter: true,
		Value:        func(r *Run) float64 { return float64(r.Largest) / (1 << 20) },
	}
	largestAnonymous = Metric{
		Name:         "anonymous memory of the largest node",
		Unit:         "MiB",
		LessIsBetter: true,
		Value:        func(r *Run) float64 { return float64(r.LargestAnonymous) / (1 << 20) },
	}
	stored = Metric{
		Name:         "disk",
		Unit:         "MB",
		LessIsBetter: true,
		Value:        func(r *Run) float64 { return float64(r.Stored) / 1e6 },
	}
	logSize = Metric{
		Name:  "what the log holds",
		Unit:  "MB",
		Value: func(r *Run) float64 { return float64(r.Kept) / 1e6 },
	}
	readRate = Metric{
		Name:  "what each consumer reads",
		Unit:  "MB/s",
		Value: func(r *Run) float64 { return r.Read / 1e6 },
	}
	syncRate = Metric{
		Name:         "syncs",
		Unit:         "1/s",
		LessIsBetter: true,
		Value:        func(r *Run) float64 { return r.Syncs },
	}
	neighbors = Metric{
		Name:  "throughput of the neighbor",
		Unit:  "k records/s",
		Value: func(r *Run) float64 { return r.Neighbor / 1e3 },
	}
	elapsed = Metric{
		Name:         "time",
		Unit:         "ms",
		LessIsBetter: true,
		Value:        func(r *Run) float64 { return r.Result.Took.Seconds() * 1e3 },
	}
)

const (
	inFlight = 20_000 // calls in flight, in cases with batches
	perBatch = 500
)

// publishing returns a load that publishes values of size bytes. calls is the limit in flight on each connection.
func publishing(connections, calls, batch, size int) Spec {
	return Spec{Kind: publish, Connections: connections, InFlight: calls, Batch: batch, Size: size}
}

// oneNodeCases are the cases for one node.
var oneNodeCases = slices.Concat([]Case{
	{
		Name:   "1 in flight, p50",
		Spec:   Spec{Kind: publish, Connections: 1, InFlight: 1, Batch: 1, Size: 128},
		Metric: p50,
		Entries: []Entry{
			{System: "tidewire"},
			{System: "floor"},
			{System: "jetstream", Client: "raw", Known: 99},
			{System: "jetstream-always", Client: "raw", Known: 384},
			{System: "redis-always", Known: 215},
			{System: "rabbitmq"},
		},
		Goals: []Goal{{VsSystem: "floor", Limit: 1.1}, {VsSystem: "redis-always", Limit: 1.3, Stretch: 1.15}},
	},
	{
		Name:   "64 in flight, a record a frame",
		Spec:   Spec{Kind: publish, Connections: 1, InFlight: 64, Batch: 1, Size: 128},
		Metric: throughput,
		Entries: []Entry{
			{System: "tidewire"},
			{System: "jetstream", Client: "raw", Known: 148},
			{System: "jetstream-always", Client: "raw", Known: 4.8},
			{System: "redis-always"},
		},
		Goals: []Goal{{VsSystem: "jetstream", Limit: 0.75, Stretch: 0.9}},
	},
	{
		Name:   "1024 in flight",
		Spec:   Spec{Kind: publish, Connections: 1, InFlight: 1024, Batch: perBatch, Size: 128},
		Metric: throughput,
		Entries: []Entry{
			{System: "tidewire"},
			{System: "jetstream", Client: "raw", Known: 257},
			{System: "jetstream", Client: "async", Known: 169},
			{System: "jetstream", Client: "fast"},
			{System: "jetstream-always", Client: "raw", Known: 4.8},
			{System: "jetstream-always", Client: "atomic"},
			{System: "redis-always"},
			{System: "redis-always", Client: "multi"},
		},
		Goals: []Goal{{VsSystem: "jetstream", Limit: 2, Stretch: 3}},
	},
	{
		Name:   "batching, 1 connection",
		Spec:   Spec{Kind: publish, Connections: 1, InFlight: inFlight, Batch: perBatch, Size: 128},
		Metric: throughput,
		Entries: []Entry{
			{System: "tidewire"},
			{System: "jetstream", Client: "fast", Known: 323},
			{System: "jetstream", Client: "raw", Known: 257},
			{System: "jetstream-always", Client: "atomic"},
			{System: "redis-always", Known: 215},
			{System: "redis-always", Client: "multi"},
			{System: "redis-everysec", Known: 302},
			{System: "redis-everysec", Client: "multi"},
			{System: "rabbitmq"},
			{System: "rabbitmq", Client: "sub-entries"},
		},
		Goals: []Goal{{VsSystem: "jetstream", Limit: 4, Stretch: 6}, {VsSystem: "redis-always", Limit: 6, Stretch: 9}},
		FollowUps: []Case{
			{
				Name:     "server CPU per record, batched",
				SameRuns: true,
				Metric:   serverCPU,
				Goals:    []Goal{{Limit: 0.6, Stretch: 0.4}},
			},
		},
	},
	{
		Name:   "batching, 16 connections",
		Spec:   Spec{Kind: publish, Connections: 16, InFlight: inFlight / 16, Batch: perBatch, Size: 128},
		Metric: throughput,
		Entries: []Entry{
			{System: "tidewire"},
			{System: "jetstream", Client: "raw"},
			{System: "jetstream", Client: "fast"},
			{System: "jetstream-always", Client: "atomic"},
			{System: "redis-always", Known: 483},
			{System: "redis-always", Client: "multi"},
		},
		Goals: []Goal{{VsSystem: "redis-always", Limit: 3, Stretch: 4}},
	},
	{
		Name:   "1 KiB, batching",
		Spec:   Spec{Kind: publish, Connections: 1, InFlight: inFlight, Batch: perBatch, Size: 1024},
		Metric: throughput,
		Entries: []Entry{
			{System: "tidewire"},
			{System: "jetstream", Client: "fast", Known: 224},
			{System: "jetstream-always", Client: "atomic"},
			{System: "redis-always", Known: 48},
			{System: "redis-always", Client: "multi"},
		},
		Goals: []Goal{{VsSystem: "jetstream", Limit: 2, Stretch: 3}},
	},
	{
		Name:   "end to end at 1,000/s, p50",
		Spec:   Spec{Kind: roundTrip, Rate: 1000, Size: 128},
		Metric: p50,
		Entries: []Entry{
			{System: "tidewire"},
			{System: "floor"},
			{System: "jetstream", Client: "ordered", Known: 210},
			{System: "jetstream-always", Client: "ordered", Known: 520},
			{System: "rabbitmq"},
		},
		Goals: []Goal{{VsSystem: "jetstream-always", Limit: 0.75}},
	},
	{
		Name:   "replay, one consumer",
		Spec:   Spec{Kind: replay, Size: 128},
		Fill:   2_000_000,
		Metric: throughput,
		Entries: []Entry{
			{System: "tidewire"},
			{System: "jetstream", Client: "ordered", Known: 353},
			{System: "jetstream", Client: "fetch", Known: 305},
			{System: "rabbitmq"},
		},
		Goals: []Goal{{VsSystem: "jetstream", Limit: 6, Stretch: 10}},
	},
	{
		Name:    "replay, 1 KiB, warm",
		Spec:    Spec{Kind: replay, Size: 1024},
		Fill:    2_000_000,
		Metric:  throughput,
		Entries: []Entry{{System: "tidewire"}, {System: "jetstream", Client: "ordered", Known: 298}},
		Goals:   []Goal{{VsSystem: "jetstream", Limit: 3, Stretch: 5}},
		FollowUps: []Case{
			{
				Name:    "replay, 1 KiB, cold",
				Spec:    Spec{Kind: replay, Size: 1024, Cold: true},
				Metric:  throughput,
				Entries: []Entry{{System: "tidewire"}, {System: "jetstream", Client: "ordered", Known: 240}},
				Goals:   []Goal{{VsSystem: "jetstream", Limit: 3, Stretch: 5}},
			},
			{
				Name:    "restart after kill -9 with 2 GB, warm",
				Spec:    Spec{Size: 1024},
				Restart: true,
				Metric:  elapsed,
				Entries: []Entry{{System: "tidewire"}, {System: "jetstream", Known: 1140}},
				Goals:   []Goal{{Limit: 200, Stretch: 100}},
			},
			{
				Name:    "restart after kill -9 with 2 GB, cold",
				Spec:    Spec{Size: 1024, Cold: true},
				Restart: true,
				Metric:  elapsed,
				Entries: []Entry{{System: "tidewire"}, {System: "jetstream", Known: 3300}},
				Goals:   []Goal{{Limit: 500, Stretch: 300}},
			},
		},
	},
}, steadyOneNode, mirrorCases("", 0))

// length has the durations of the three phases of a measurement.
type length struct {
	serverWarmup time.Duration // a separate load that warms up a fresh server
	warmup       time.Duration // the start of the measured load, which does not count
	measured     time.Duration
}
