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

	WarmsItself bool // warm the server up with the case's own load, instead of the usual batches

	// SameRuns is for a case in Then. Such a case has no load and no entries of its own: it shows another metric of
	// the runs of the case before it.
	SameRuns bool

	Event *event // if set, the case measures latency during this fault or bulk operation, and has no Spec

	Extra bool // the case is in extraCases

	// Variants: variants of the load. Each is a row, and all are measured in turn. Without variants the case is one row.
	Variants []Variant
	Then     []Case // cases to measure next on the same servers, with the same data. Their Entries have the same systems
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
	return slices.ContainsFunc(c.rows(), func(row *Case) bool { return row.Metric.Name == device.Name || row.Spec.Steady })
}

// Entry names a system that takes part in a Case, and the result that is expected of it.
type Entry struct {
	System string
	Client string  // which client of the system; "" if it has only one
	Known  float64 // value of the metric in measurements on other machines; 0 if there is none
}

// Goal is a target for Tidewire's result. With Than or Beside, Reach and Stretch are ratios: {Than: "jetstream",
// Reach: 2} asks for twice JetStream's throughput. Otherwise they are absolute values, in the unit of the metric.
type Goal struct {
	Than    string  `json:"than,omitempty"`    // compare with this system, and its best client
	Beside  string  `json:"beside,omitempty"`  // compare with Tidewire in this variant of the case
	Reach   float64 `json:"reach"`             // the lowest allowed value, or the highest if less is better
	Stretch float64 `json:"stretch,omitempty"` // an even better value to aim for; 0 if there is none

	Of *Metric `json:"-"` // use this metric instead of that of the row
	// Of must not grow: its value in the last load, divided by that in the second, is at most Reach.
	Flat bool `json:"flat,omitempty"`
}

// Metric selects one value of a Run.
type Metric struct {
	Name string
	Unit string
	Less bool // a lower value is better
	Of   func(*Run) float64
}

var (
	throughput = Metric{
		Name: "throughput",
		Unit: "k records/s",
		Of:   func(r *Run) float64 { return r.Result.PerSecond() / 1e3 },
	}
	median = Metric{
		Name: "p50",
		Unit: "us",
		Less: true,
		Of:   func(r *Run) float64 { return micro(r.Result.Latency.P50) },
	}
	serverCPU = Metric{
		Name: "server CPU",
		Unit: "us/record",
		Less: true,
		Of:   func(r *Run) float64 { return r.ServerCPU },
	}
	p99 = Metric{
		Name: "p99",
		Unit: "us",
		Less: true,
		Of:   func(r *Run) float64 { return micro(r.Result.Latency.P99) },
	}
	device = Metric{
		Name: "written to the disk",
		Unit: "bytes/byte",
		Less: true,
		Of:   func(r *Run) float64 { return r.Device },
	}
	busy = Metric{
		Name: "CPU",
		Unit: "% of a core",
		Less: true,
		Of:   func(r *Run) float64 { return 100 * r.Busy },
	}
	busiest = Metric{
		Name: "CPU of the busiest node",
		Unit: "% of a core",
		Less: true,
		Of:   func(r *Run) float64 { return 100 * r.Busiest },
	}
	anonymous = Metric{
		Name: "memory",
		Unit: "MB",
		Less: true,
		Of:   func(r *Run) float64 { return float64(r.Anonymous) / 1e6 },
	}
	largest = Metric{
		Name: "resident memory of the largest node",
		Unit: "MiB",
		Less: true,
		Of:   func(r *Run) float64 { return float64(r.Largest) / (1 << 20) },
	}
	largestAnonymous = Metric{
		Name: "anonymous memory of the largest node",
		Unit: "MiB",
		Less: true,
		Of:   func(r *Run) float64 { return float64(r.LargestAnonymous) / (1 << 20) },
	}
	stored = Metric{
		Name: "disk",
		Unit: "MB",
		Less: true,
		Of:   func(r *Run) float64 { return float64(r.Stored) / 1e6 },
	}
	kept = Metric{
		Name: "what the log holds",
		Unit: "MB",
		Of:   func(r *Run) float64 { return float64(r.Kept) / 1e6 },
	}
	read = Metric{
		Name: "what each consumer reads",
		Unit: "MB/s",
		Of:   func(r *Run) float64 { return r.Read / 1e6 },
	}
	syncRate  = Metric{Name: "syncs", Unit: "1/s", Less: true, Of: func(r *Run) float64 { return r.Syncs }}
	neighbors = Metric{
		Name: "throughput of the neighbor",
		Unit: "k records/s",
		Of:   func(r *Run) float64 { return r.Neighbor / 1e3 },
	}
	took = Metric{
		Name: "time",
		Unit: "ms",
		Less: true,
		Of:   func(r *Run) float64 { return r.Result.Took.Seconds() * 1e3 },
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
		Metric: median,
		Entries: []Entry{
			{System: "tidewire"},
			{System: "floor"},
			{System: "jetstream", Client: "raw", Known: 99},
			{System: "jetstream-always", Client: "raw", Known: 384},
			{System: "redis-always", Known: 215},
			{System: "rabbitmq"},
		},
		Goals: []Goal{{Than: "floor", Reach: 1.1}, {Than: "redis-always", Reach: 1.3, Stretch: 1.15}},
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
		Goals: []Goal{{Than: "jetstream", Reach: 0.75, Stretch: 0.9}},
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
		Goals: []Goal{{Than: "jetstream", Reach: 2, Stretch: 3}},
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
		Goals: []Goal{{Than: "jetstream", Reach: 4, Stretch: 6}, {Than: "redis-always", Reach: 6, Stretch: 9}},
		Then: []Case{
			{
				Name:     "server CPU per record, batched",
				SameRuns: true,
				Metric:   serverCPU,
				Goals:    []Goal{{Reach: 0.6, Stretch: 0.4}},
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
		Goals: []Goal{{Than: "redis-always", Reach: 3, Stretch: 4}},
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
		Goals: []Goal{{Than: "jetstream", Reach: 2, Stretch: 3}},
	},
	{
		Name:   "end to end at 1,000/s, p50",
		Spec:   Spec{Kind: roundTrip, Rate: 1000, Size: 128},
		Metric: median,
		Entries: []Entry{
			{System: "tidewire"},
			{System: "floor"},
			{System: "jetstream", Client: "ordered", Known: 210},
			{System: "jetstream-always", Client: "ordered", Known: 520},
			{System: "rabbitmq"},
		},
		Goals: []Goal{{Than: "jetstream-always", Reach: 0.75}},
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
		Goals: []Goal{{Than: "jetstream", Reach: 6, Stretch: 10}},
	},
	{
		Name:    "replay, 1 KiB, warm",
		Spec:    Spec{Kind: replay, Size: 1024},
		Fill:    2_000_000,
		Metric:  throughput,
		Entries: []Entry{{System: "tidewire"}, {System: "jetstream", Client: "ordered", Known: 298}},
		Goals:   []Goal{{Than: "jetstream", Reach: 3, Stretch: 5}},
		Then: []Case{
			{
				Name:    "replay, 1 KiB, cold",
				Spec:    Spec{Kind: replay, Size: 1024, Cold: true},
				Metric:  throughput,
				Entries: []Entry{{System: "tidewire"}, {System: "jetstream", Client: "ordered", Known: 240}},
				Goals:   []Goal{{Than: "jetstream", Reach: 3, Stretch: 5}},
			},
			{
				Name:    "restart after kill -9 with 2 GB, warm",
				Spec:    Spec{Size: 1024},
				Restart: true,
				Metric:  took,
				Entries: []Entry{{System: "tidewire"}, {System: "jetstream", Known: 1140}},
				Goals:   []Goal{{Reach: 200, Stretch: 100}},
			},
			{
				Name:    "restart after kill -9 with 2 GB, cold",
				Spec:    Spec{Size: 1024, Cold: true},
				Restart: true,
				Metric:  took,
				Entries: []Entry{{System: "tidewire"}, {System: "jetstream", Known: 3300}},
				Goals:   []Goal{{Reach: 500, Stretch: 300}},
			},
		},
	},
}, steadyOneNode, mirrorCases("", 0))

// length says how long loads run: to warm up a fresh server, before each measurement, and during it.
type length struct{ warming, warmup, measured time.Duration }
