package main

// threeNodeCases are the cases for a cluster of three nodes with three replicas of each record. They have no known values of other
// systems, so no case gets extra rounds.
var threeNodeCases = []Case{
	{Name: "3 replicas, 1 in flight, p50", Spec: replicated(publishing(1, 1, 1, 128)), Metric: median,
		Entries: []Entry{{System: "tidewire"}, {System: "jetstream", Client: "raw"}, {System: "jetstream-always", Client: "raw"}},
		Goals:   []Goal{{Than: "jetstream-always", Reach: 0.65, Stretch: 0.5}}},
	{Name: "3 replicas, 64 in flight, a record a frame", Spec: replicated(publishing(1, 64, 1, 128)), Metric: throughput,
		Entries: []Entry{{System: "tidewire"}, {System: "jetstream", Client: "raw"}, {System: "jetstream-always", Client: "raw"}},
		Goals:   []Goal{{Than: "jetstream", Reach: 0.8, Stretch: 1.2}}},
	{Name: "3 replicas, 1024 in flight", Spec: replicated(publishing(1, 1024, perBatch, 128)), Metric: throughput,
		Entries: []Entry{{System: "tidewire"}, {System: "jetstream", Client: "raw"}, {System: "jetstream", Client: "fast"},
			{System: "jetstream-always", Client: "raw"}, {System: "jetstream-always", Client: "atomic"}},
		Goals: []Goal{{Than: "jetstream", Reach: 1}}},
	{Name: "3 replicas, batching", Spec: replicated(publishing(1, inFlight, perBatch, 128)), Metric: throughput,
		Entries: []Entry{{System: "tidewire"}, {System: "jetstream", Client: "fast"}, {System: "jetstream", Client: "raw"}, {System: "jetstream", Client: "atomic"},
			{System: "jetstream-always", Client: "fast"}, {System: "jetstream-always", Client: "raw"}, {System: "jetstream-always", Client: "atomic"}},
		Goals: []Goal{{Than: "jetstream", Reach: 3, Stretch: 5}}},
	{Name: "3 replicas, 1 KiB, batching", Spec: replicated(publishing(1, inFlight, perBatch, 1024)), Metric: throughput,
		Entries: []Entry{{System: "tidewire"}, {System: "jetstream", Client: "fast"}, {System: "jetstream", Client: "atomic"},
			{System: "jetstream-always", Client: "fast"}, {System: "jetstream-always", Client: "atomic"}},
		Goals: []Goal{{Than: "jetstream", Reach: 1.5, Stretch: 2.3}}},
	{Name: "3 replicas, end to end at 1,000/s, p50", Spec: replicated(Spec{Kind: roundTrip, Rate: 1000, Size: 128}), Metric: median,
		Entries: []Entry{{System: "tidewire"}, {System: "jetstream", Client: "ordered"}, {System: "jetstream-always", Client: "ordered"}},
		Goals:   []Goal{{Than: "jetstream-always", Reach: 0.6}}},
	{Name: "3 replicas, replay, 1 consumer", Spec: replayedBy(1), Fill: 500_000, Metric: throughput, Entries: replayers, Goals: replayGoals,
		Then: []Case{
			{Name: "3 replicas, replay, 3 consumers", Spec: replayedBy(3), Metric: throughput, Entries: replayers, Goals: replayGoals},
			{Name: "3 replicas, replay, 9 consumers", Spec: replayedBy(9), Metric: throughput, Entries: replayers, Goals: replayGoals},
		}},
	{Name: "3 replicas, server CPU per record, batched", Spec: replicated(publishing(1, inFlight, perBatch, 128)), Metric: serverCPU,
		Entries: []Entry{{System: "tidewire"}, {System: "jetstream", Client: "fast"}, {System: "jetstream-always", Client: "fast"}},
		Goals:   []Goal{{Reach: 2, Stretch: 1.2}}},
	{Name: "3 replicas, 1,000 idle streams", Spec: replicated(Spec{Kind: idle, Streams: 1000}), Loads: 1, Metric: busiest,
		Entries: []Entry{{System: "tidewire"}, {System: "jetstream"}}, Goals: []Goal{{Reach: 15}}},
}

var (
	replayers   = []Entry{{System: "tidewire"}, {System: "jetstream", Client: "ordered"}}
	replayGoals = []Goal{{Than: "jetstream", Reach: 6, Stretch: 10}} // as on one node
)

func replayedBy(consumers int) Spec {
	return replicated(Spec{Kind: replay, Size: 128, Connections: consumers})
}

func replicated(s Spec) Spec {
	s.Replicas = 3
	return s
}
