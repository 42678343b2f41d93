package main

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"

	"github.com/tidewire/tidewire/bench"
	client "github.com/tidewire/tidewire/client/go"
)

// Steady cases publish records with keys at a fixed rate, well below the limit of the systems. They measure latency and
// costs in normal operation, and have a table of their own (steadyTable). A "sustained" one runs long enough for
// retention to delete data (retention.go).
var (
	steadyOneNode = []Case{
		byPartitions("steady 10,000/s", sustained(steady(publish, 4, 10_000)),
			Goal{VsVariant: onePartition, Limit: 3}, Goal{VsVariant: onePartition, OtherMetric: &p99, Limit: 2},
			Goal{OtherMetric: &diskWrites, Limit: 3}),
		byPartitions("steady 10,000/s from 200 producers", steady(publish, 200, 10_000)),
		byPartitions("steady 10,000/s to a consumer group", steady(roundTrip, 4, 10_000)),
		steadyCase("steady 1,000/s on a quiet stream", sustained(quiet()),
			Variant{Name: "alone", Vary: func(*Spec) {}},
			Variant{
				Name:  "beside one at full speed",
				Vary:  func(s *Spec) { s.Neighbor = true },
				Goals: []Goal{{VsVariant: "alone", Limit: 5}},
			}),
	}
	steadyThreeNodes = []Case{
		byPartitions("3 replicas, steady 2,000/s",
			replicated(steady(publish, 4, 2000)), Goal{VsVariant: onePartition, Limit: 5}),
		byPartitions("3 replicas, steady 10,000/s", sustained(replicated(steady(publish, 4, 10_000)))),
		byPartitions("3 replicas, steady 2,000/s to a consumer group", replicated(steady(roundTrip, 4, 2000))),
	}
)

const (
	onePartition   = "1 partition"
	steadyInFlight = 8000 // over all connections
	groupName      = "group"
)

// steady returns a load of 1 KiB records with keys, at rate records a second.
func steady(kind string, connections int, rate float64) Spec {
	s := publishing(connections, steadyInFlight/connections, perBatch, 1<<10)
	s.Kind = kind
	s.Rate = rate
	s.Keys = 6400
	s.Steady = true
	s.Group = kind == roundTrip
	return s
}

// quiet returns a light load on one stream. It also creates a second stream, for a noisy neighbor.
func quiet() Spec {
	s := steady(publish, 1, 1000)
	s.Size = 128
	s.Streams = 2
	return s
}

func steadyCase(name string, spec Spec, variants ...Variant) Case {
	return Case{
		Name:      name,
		Spec:      spec,
		Metric:    p50,
		OwnWarmup: true,
		Variants:  variants,
		Entries: []Entry{
			{System: "tidewire"},
			{System: "jetstream", Client: "raw"},
			{System: "jetstream-always", Client: "raw"},
		},
		Goals: []Goal{{VsSystem: "jetstream-always", Limit: 1}},
	}
}

// byPartitions returns a case with a row for 1 partition and one for 100. The goals are for the second.
func byPartitions(name string, spec Spec, goals ...Goal) Case {
	return steadyCase(name, spec,
		Variant{Name: onePartition, Vary: func(s *Spec) { s.Partitions = 1 }},
		Variant{Name: "100 partitions", Vary: func(s *Spec) { s.Partitions = 100 }, Goals: goals})
}

// groupSystem is a System that has consumer groups.
type groupSystem interface {
	// Join returns a Route without Out. It reads all partitions as the only member of a group, and commits what it reads.
	Join(ctx context.Context, address string, spec Spec) (*bench.Route, error)
}

// openRoute connects the publishers and the reader of an end-to-end load.
func openRoute(ctx context.Context, system System, address string, spec Spec) (*bench.Route, error) {
	if !spec.Group {
		return system.Route(ctx, address, spec)
	}
	g, ok := system.(groupSystem)
	if !ok {
		return nil, errors.New(system.Name() + " has no consumer groups")
	}
	var out publishers
	for range spec.Connections {
		p, err := system.Publisher(ctx, address, spec)
		if err != nil {
			return nil, errors.Join(err, out.Close())
		}
		out = append(out, p)
	}
	in, err := g.Join(ctx, address, spec)
	if err != nil {
		return nil, errors.Join(err, out.Close())
	}
	return &bench.Route{Out: out, Values: in.Values, Close: func() { in.Close(); _ = out.Close() }}, nil
}

// publishers spreads records over connections by key, so that the records of a key stay in order. Callbacks of different
// connections may run at the same time.
type publishers []bench.Publisher

func (all publishers) of(key []byte) bench.Publisher {
	return all[crc32.ChecksumIEEE(key)%uint32(len(all))]
}

func (all publishers) Publish(ctx context.Context, m client.Message) (client.Ack, error) {
	return all.of(m.Key).Publish(ctx, m)
}

func (all publishers) PublishAsync(ctx context.Context, m client.Message, done func(client.Ack, error)) error {
	return all.of(m.Key).PublishAsync(ctx, m, done)
}

func (all publishers) Flush(ctx context.Context) (err error) {
	for _, p := range all {
		err = errors.Join(err, p.Flush(ctx))
	}
	return err
}

func (all publishers) Close() (err error) {
	for _, p := range all {
		err = errors.Join(err, p.Close())
	}
	return err
}

// steadyTable returns a heading and a line of medians for each system in each steady case, or nil without such cases.
func (r *Report) steadyTable() [][]string {
	lines := [][]string{{"steady case", "system", "p50 ms", "p99 ms", "records/s", "syncs/s", "device B/B",
		"CPU % of a core",
		"neighbor k records/s", "segments deleted"}}
	lines[0] = append(lines[0], stopHeadings...)
	for _, row := range r.Rows {
		if !row.Case.Spec.Steady {
			continue
		}
		for _, c := range row.Entries {
			of := func(m Metric) float64 { v, _, _ := c.of(m); return v }
			syncs := "-"
			if r.CountsSyncs {
				syncs = figure(of(syncRate))
			}
			line := []string{row.Name, c.System, figure(of(p50) / 1e3), figure(of(p99) / 1e3),
				figure(of(throughput) * 1e3), syncs, dashed(of(diskWrites)), figure(of(busy)), dashed(of(neighbors)),
				fmt.Sprint(medianOf(c.Runs, func(r *Run) float64 { return float64(r.Deleted) }))}
			lines = append(lines, append(line, stopCells(c.Runs, func(r *Run) *Stops { return r.Stops })...))
		}
	}
	if len(lines) == 1 {
		return nil
	}
	return lines
}
