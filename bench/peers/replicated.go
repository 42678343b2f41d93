package main

import "slices"

// threeNodeCases are the cases for a cluster of three nodes with three replicas of each record.
var threeNodeCases = slices.Concat([]Case{
	{
		Name:   "3 replicas, 1 in flight, p50",
		Spec:   replicated(Spec{Kind: publish, Connections: 1, InFlight: 1, Batch: 1, Size: 128}),
		Metric: p50,
		Entries: []Entry{
			{System: "tidewire"},
			{System: "floor"},
			{System: "jetstream", Client: "raw"},
			{System: "jetstream-always", Client: "raw"},
		},
		Goals: []Goal{{VsSystem: "floor", Limit: 1.3}, {VsSystem: "jetstream-always", Limit: 0.65, Stretch: 0.5}},
		FollowUps: []Case{
			{
				Name:     "3 replicas, server CPU per record, 1 in flight",
				SameRuns: true,
				Metric:   serverCPU,
				Goals:    []Goal{{Limit: 600}},
			},
		},
	},
	{
		Name:   "3 replicas, 64 in flight, a record a frame",
		Spec:   replicated(Spec{Kind: publish, Connections: 1, InFlight: 64, Batch: 1, Size: 128}),
		Metric: throughput,
		Entries: []Entry{
			{System: "tidewire"},
			{System: "jetstream", Client: "raw"},
			{System: "jetstream-always", Client: "raw"},
		},
		Goals: []Goal{{VsSystem: "jetstream", Limit: 0.8, Stretch: 1.2}},
	},
	{
		Name:   "3 replicas, 1024 in flight",
		Spec:   replicated(Spec{Kind: publish, Connections: 1, InFlight: 1024, Batch: perBatch, Size: 128}),
		Metric: throughput,
		Entries: []Entry{
			{System: "tidewire"},
			{System: "jetstream", Client: "raw"},
			{System: "jetstream", Client: "fast"},
			{System: "jetstream-always", Client: "raw"},
			{System: "jetstream-always", Client: "atomic"},
		},
		Goals: []Goal{{VsSystem: "jetstream", Limit: 1}},
	},
	{
		Name:   "3 replicas, batching",
		Spec:   replicated(Spec{Kind: publish, Connections: 1, InFlight: inFlight, Batch: perBatch, Size: 128}),
		Metric: throughput,
		Entries: []Entry{
			{System: "tidewire"},
			{System: "jetstream", Client: "fast"},
			{System: "jetstream", Client: "raw"},
			{System: "jetstream", Client: "atomic"},
			{System: "jetstream-always", Client: "fast"},
			{System: "jetstream-always", Client: "raw"},
			{System: "jetstream-always", Client: "atomic"},
		},
		Goals: []Goal{{VsSystem: "jetstream", Limit: 3, Stretch: 5}},
		FollowUps: []Case{
			{
				Name:     "3 replicas, server CPU per record, batched",
				SameRuns: true,
				Metric:   serverCPU,
				Goals:    []Goal{{Limit: 2, Stretch: 1.2}},
			},
		},
	},
	{
		Name:   "3 replicas, 1 KiB, batching",
		Spec:   replicated(Spec{Kind: publish, Connections: 1, InFlight: inFlight, Batch: perBatch, Size: 1024}),
		Metric: throughput,
		Entries: []Entry{
			{System: "tidewire"},
			{System: "jetstream", Client: "fast"},
			{System: "jetstream", Client: "atomic"},
			{System: "jetstream-always", Client: "fast"},
			{System: "jetstream-always", Client: "atomic"},
		},
		Goals: []Goal{{VsSystem: "jetstream", Limit: 1.5, Stretch: 2.3}},
	},
	{
		Name:    "3 replicas, end to end at 1,000/s, p50",
		Spec:    replicated(Spec{Kind: roundTrip, Rate: 1000, Size: 128}),
		Metric:  p50,
		Entries: subscribers(""),
		Goals:   []Goal{{VsSystem: "jetstream-always", Limit: 0.6}},
		FollowUps: []Case{{
			Name:    "3 replicas, end to end at 1,000/s, at the leader, p50",
			Spec:    replicated(Spec{Kind: roundTrip, Rate: 1000, Size: 128}),
			Metric:  p50,
			Entries: subscribers(atLeader),
			Goals:   []Goal{{VsSystem: "jetstream-always", Limit: 0.5}},
		}},
	},
	{
		Name:    "3 replicas, replay, 1 consumer",
		Spec:    replayedBy(1),
		Fill:    500_000,
		Metric:  throughput,
		Entries: replayers,
		Goals:   replayGoals,
		FollowUps: []Case{
			{
				Name:    "3 replicas, replay, 3 consumers",
				Spec:    replayedBy(3),
				Metric:  throughput,
				Entries: replayers,
				Goals:   replayGoals,
			},
			{
				Name:    "3 replicas, replay, 9 consumers",
				Spec:    replayedBy(9),
				Metric:  throughput,
				Entries: replayers,
				Goals:   replayGoals,
			},
		},
	},
	{
		Name:    "3 replicas, 1,000 idle streams",
		Spec:    replicated(Spec{Kind: idle, Streams: 1000}),
		Loads:   1,
		Metric:  busiest,
		Entries: []Entry{{System: "tidewire"}, {System: "jetstream"}},
		Goals:   []Goal{{Limit: 5}},
		FollowUps: []Case{
			{
				Name:     "3 replicas, 1,000 idle streams, resident memory",
				SameRuns: true,
				Metric:   largestResident,
				Goals:    []Goal{{Limit: 100}},
			},
			{
				Name:     "3 replicas, 1,000 idle streams, anonymous memory",
				SameRuns: true,
				Metric:   largestAnonymous,
				Goals:    []Goal{{Limit: 100}},
			},
		},
	},
}, kafkaClientCases("3 replicas, ", replicated), steadyThreeNodes, distantCases, mirrorCases("3 replicas, ", 3))

var (
	replayers   = []Entry{{System: "tidewire"}, {System: "jetstream", Client: "ordered"}}
	replayGoals = []Goal{{VsSystem: "jetstream", Limit: 6, Stretch: 10}} // as on one node
)

// subscribers returns the entries of an end-to-end latency case. client selects Tidewire's client.
func subscribers(client string) []Entry {
	return []Entry{
		{System: "tidewire", Client: client},
		{System: "floor"},
		{System: "jetstream", Client: "ordered"},
		{System: "jetstream-always", Client: "ordered"},
	}
}

// replayedBy returns a load in which several consumers replay a stream with three replicas.
func replayedBy(consumers int) Spec {
	return replicated(Spec{Kind: replay, Size: 128, Connections: consumers})
}

// replicated returns s with three replicas.
func replicated(s Spec) Spec {
	s.Replicas = 3
	return s
}
