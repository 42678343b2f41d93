package main

import (
	"fmt"
	"slices"
	"time"
)

// distantCases have a delay between the nodes, as between zones and between regions. The clients are beside the leader.
var distantCases = slices.Concat(apart(2*time.Millisecond, nil, nil), apart(50*time.Millisecond,
	[]Goal{{Reach: 57_500}, {Of: &p99, Reach: 75_000}}, // 1.15 and 1.5 round trips
	[]Goal{{Reach: 164}}, // 8 MiB in a round trip
))

// apart returns the cases for one round trip time, with further goals for the latency and the throughput.
func apart(roundTrip time.Duration, latencyGoals, throughputGoals []Goal) []Case {
	name := fmt.Sprintf("3 replicas, %d ms apart, ", roundTrip.Milliseconds())
	spec := func(connections, calls, size int, rate float64) Spec {
		s := replicated(publishing(connections, calls, perBatch, size))
		s.Apart, s.Rate = roundTrip, rate
		return s
	}
	acks := func(clients string, connections int) Case {
		return Case{Name: name + "300/s from " + clients + ", p50", Spec: spec(connections, 1000, 128, 300), Metric: median, WarmsItself: true,
			Entries: []Entry{{System: "tidewire"}, {System: "jetstream-always", Client: "raw"}},
			Goals:   append([]Goal{{Than: "jetstream-always", Reach: 1}}, latencyGoals...)}
	}
	latency := acks("1 client", 1)
	latency.Then = []Case{acks("32 clients", 32)}
	return []Case{latency, {Name: name + "1 KiB, batching", Spec: spec(1, inFlight, 1024, 0), Metric: throughput, WarmsItself: true,
		Entries: []Entry{{System: "tidewire"}, {System: "jetstream", Client: "raw"}},
		Goals:   append([]Goal{{Than: "jetstream", Reach: 1}}, throughputGoals...)}}
}
