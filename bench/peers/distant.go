package main

import (
	"fmt"
	"slices"
	"time"
)

// distantCases measure three nodes with a simulated network delay between them: 2 ms as between zones, and 50 ms as
// between regions. The clients reach the leader without a delay.
var distantCases = slices.Concat(
	casesWithDelay(2*time.Millisecond, nil, nil),
	casesWithDelay(50*time.Millisecond, regionLatencyGoals, regionThroughputGoals),
)

// Absolute goals for a round trip of 50 ms.
var (
	regionLatencyGoals = []Goal{
		{Limit: 57_500},                    // p50 in microseconds: 1.15 round trips
		{OtherMetric: &p99, Limit: 75_000}, // p99 in microseconds: 1.5 round trips
	}
	regionThroughputGoals = []Goal{
		{Limit: 164}, // thousand records a second: 8 MiB in each round trip
	}
)

// casesWithDelay returns a latency case and a throughput case for one round-trip time. In both, Tidewire must be at
// least as good as JetStream, and also meet the given goals.
func casesWithDelay(roundTrip time.Duration, latencyGoals, throughputGoals []Goal) []Case {
	name := fmt.Sprintf("3 replicas, %d ms apart, ", roundTrip.Milliseconds())
	delayed := func(s Spec) Spec {
		s.Kind = publish
		s.Batch = perBatch
		s.NodeRoundTrip = roundTrip
		return replicated(s)
	}
	latencyCase := func(clients string, connections int) Case {
		return Case{
			Name:      name + "300/s from " + clients + ", p50",
			Spec:      delayed(Spec{Connections: connections, InFlight: 1000, Size: 128, Rate: 300}),
			Metric:    p50,
			OwnWarmup: true,
			Entries:   []Entry{{System: "tidewire"}, {System: "jetstream-always", Client: "raw"}},
			Goals:     append([]Goal{{VsSystem: "jetstream-always", Limit: 1}}, latencyGoals...),
		}
	}
	latency := latencyCase("1 client", 1)
	latency.FollowUps = []Case{latencyCase("32 clients", 32)}
	batching := Case{
		Name:      name + "1 KiB, batching",
		Spec:      delayed(Spec{Connections: 1, InFlight: inFlight, Size: 1024}),
		Metric:    throughput,
		OwnWarmup: true,
		Entries:   []Entry{{System: "tidewire"}, {System: "jetstream", Client: "raw"}},
		Goals:     append([]Goal{{VsSystem: "jetstream", Limit: 1}}, throughputGoals...),
	}
	return []Case{latency, batching}
}
